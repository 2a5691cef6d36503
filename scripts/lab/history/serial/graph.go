package serial

import "slices"

type edgeKind byte

const (
	writeWrite edgeKind = iota // the edge's target transaction appends after its source
	writeRead                  // the edge's target transaction reads what its source appended
	readWrite                  // the edge's source transaction does not read what its target appended
	session                    // one connection sent the edge's source transaction before its target
	realTime                   // the edge's source transaction finished before its target started
)

// reason says why one transaction precedes another.
type reason struct {
	kind edgeKind
	key  string
}

type edge struct {
	from, to int
	reason
}

// graph is a directed graph. Its first vertices are transactions; the others are auxiliary, and form no cycle among themselves.
type graph struct {
	txns int
	out  [][]edge
}

func newGraph(txns int) *graph { return &graph{txns: txns, out: make([][]edge, txns)} }

// auxiliary adds a vertex that is not a transaction.
func (g *graph) auxiliary() int {
	g.out = append(g.out, nil)
	return len(g.out) - 1
}

// add adds an edge, unless it is a self-loop.
func (g *graph) add(from, to int, why reason) {
	if from != to {
		g.out[from] = append(g.out[from], edge{from: from, to: to, reason: why})
	}
}

// maxStarts limits the start vertices tried per component in the search for a short cycle. Each finds some
// cycle.
const maxStarts = 32

// cycles returns a short cycle from each strongly connected component, up to limit. The edges of the cycles
// connect transactions.
func (g *graph) cycles(limit int) (found [][]edge) {
	component, size := g.components()
	var order []int
	members := map[int][]int{}
	for v, c := range component[:g.txns] {
		if size[c] > 1 {
			if members[c] == nil {
				order = append(order, c)
			}
			members[c] = append(members[c], v)
		}
	}
	for _, c := range order[:min(limit, len(order))] {
		var best []edge
		for i := 0; i < len(members[c]); i += 1 + len(members[c])/maxStarts {
			if cycle := g.shortestCycle(members[c][i], component); best == nil || len(cycle) < len(best) {
				best = cycle
			}
		}
		found = append(found, best)
	}
	return found
}

// components returns the strongly connected component of each vertex, and the size of each component, by Tarjan's algorithm.
func (g *graph) components() (component, size []int) {
	const open = -1
	component = slices.Repeat([]int{open}, len(g.out))
	number := make([]int, len(g.out))
	low := make([]int, len(g.out))
	var stack []int
	visited := 0
	var visit func(v int)
	visit = func(v int) {
		visited++
		number[v], low[v] = visited, visited
		base := len(stack)
		stack = append(stack, v)
		for _, e := range g.out[v] {
			if number[e.to] == 0 {
				visit(e.to)
			}
			if component[e.to] == open {
				low[v] = min(low[v], low[e.to])
			}
		}
		if low[v] == number[v] {
			for _, member := range stack[base:] {
				component[member] = len(size)
			}
			size = append(size, len(stack)-base)
			stack = stack[:base]
		}
	}
	for v := range g.out {
		if number[v] == 0 {
			visit(v)
		}
	}
	return component, size
}

// shortestCycle returns the cycle through start with the fewest transactions, by breadth-first search. A path
// through auxiliary vertices becomes one edge, with the reason of its first edge.
func (g *graph) shortestCycle(start int, component []int) []edge {
	via := map[int]edge{}
	for queue := []int{start}; len(queue) > 0; queue = queue[1:] {
		for pending := slices.Clone(g.out[queue[0]]); len(pending) > 0; pending = pending[1:] {
			e := pending[0]
			if _, seen := via[e.to]; seen || component[e.to] != component[start] {
				continue
			}
			via[e.to] = e
			switch {
			case e.to == start:
				cycle := []edge{e}
				for e.from != start {
					e = via[e.from]
					cycle = append(cycle, e)
				}
				slices.Reverse(cycle)
				return cycle
			case e.to < g.txns:
				queue = append(queue, e.to)
			default:
				for _, next := range g.out[e.to] {
					pending = append(pending, edge{from: e.from, to: next.to, reason: e.reason})
				}
			}
		}
	}
	panic("serial: a strongly connected component has no cycle")
}

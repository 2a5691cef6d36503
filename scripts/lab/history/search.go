package history

import (
	"math"

	"github.com/anishathalye/porcupine"
)

// model is the sequential specification of the keys of one partition. Its states are immutable.
type model interface {
	start() any
	// step reports whether op is legal in state, and returns the next state. An operation with an unknown
	// outcome is legal only if it changes the state.
	step(state any, op *Op) (fits bool, next any)
	// equal reports whether two states are the same.
	equal(a, b any) bool
	// expected describes the replies that would be legal, and describe describes a state. Both are for reports.
	expected(state any, op *Op) string
	describe(state any) string
}

// searcher searches for a linearization of the operations of one partition. It adds two rules to the model.
//
// The commands of a pipeline take effect in the order in which they were sent.
//
// An operation with an unknown outcome is linearized either where it changes the state, or after an artificial
// end operation that follows all replies. After the end everything is legal, so operations that never executed,
// or whose effect nobody saw, go there. Otherwise the search would try each of them at every position where it
// makes no difference.
type searcher struct {
	model model
	ops   []*Op
	// pipelines is the number of pipelines with at least two answered operations in this partition. For an
	// operation in such a pipeline, pipeline holds the pipeline's index and position its place in it, counted
	// from 1.
	pipeline, position []int
	pipelines          int
	steps, limit       int
	maxUnknown         int // how many operations with an unknown outcome may take effect; -1 for any number
	compared           int // state comparisons not yet counted as a step
}

// comparisonsPerStep is the number of state comparisons that count as one search step. Comparisons dominate the
// cost when the same operations can lead to many states.
const comparisonsPerStep = 50

// searchState is a state of the search.
type searchState struct {
	state     any
	pipelines string // one byte per pipeline: the number of its operations linearized so far
	unknown   int    // operations counted against maxUnknown so far
	ended     bool
}

// end is the porcupine input that stands for the artificial last operation; see [searcher].
const end = -1

// verdict is the result of a search.
type verdict byte

const (
	linearizable verdict = iota
	notLinearizable
	undecided // the search exceeded its step limit
)

func newSearcher(m model, ops []*Op, limit int) *searcher {
	j := &searcher{
		model:      m,
		ops:        ops,
		limit:      limit,
		maxUnknown: -1,
		pipeline:   make([]int, len(ops)),
		position:   make([]int, len(ops)),
	}
	batches := map[int][]int{}
	for i, op := range ops {
		if op.Batch != 0 && op.Outcome == Answered {
			batches[op.Batch] = append(batches[op.Batch], i)
		}
	}
	for i, op := range ops {
		members := batches[op.Batch]
		if len(members) < 2 || len(members) > math.MaxUint8 || members[0] != i {
			continue
		}
		for n, member := range members {
			j.pipeline[member], j.position[member] = j.pipelines, n+1
		}
		j.pipelines++
	}
	return j
}

// search searches for a linearization. If verbose is set, it also returns the longest partial linearization, as
// indexes into the operations.
func (j *searcher) search(verbose bool) (v verdict, longest []int) {
	history := make([]porcupine.Operation, 0, len(j.ops)+1)
	lastReturn := int64(0)
	for i, op := range j.ops {
		o := porcupine.Operation{ClientId: op.Client, Input: i, Call: int64(op.Call), Return: math.MaxInt64}
		if op.Outcome == Answered {
			o.Return = int64(op.Return)
			lastReturn = max(lastReturn, o.Return)
		}
		history = append(history, o)
	}
	history = append(history, porcupine.Operation{Input: end, Call: lastReturn + 1, Return: math.MaxInt64})
	m := porcupine.Model{
		Init: func() any { return searchState{state: j.model.start(), pipelines: string(make([]byte, j.pipelines))} },
		Step: func(at, input, _ any) (bool, any) { return j.step(at.(searchState), input.(int)) },
		Equal: func(a, b any) bool {
			j.compare(1)
			if j.steps > j.limit {
				return true
			}
			x, y := a.(searchState), b.(searchState)
			sameProgress := x.ended == y.ended && x.unknown == y.unknown && x.pipelines == y.pipelines
			return sameProgress && (x.ended || j.model.equal(x.state, y.state))
		},
	}
	j.steps = 0
	j.compared = 0
	var result porcupine.CheckResult
	if verbose {
		var info porcupine.LinearizationInfo
		result, info = porcupine.CheckOperationsVerbose(m, history, 0)
		for _, order := range info.PartialLinearizations()[0] {
			order = j.trimUnconfirmed(order)
			if len(order) > len(longest) {
				longest = order
			}
		}
	} else {
		result = porcupine.CheckOperationsTimeout(m, history, 0)
	}
	switch {
	case result == porcupine.Ok:
		return linearizable, longest
	case j.steps > j.limit:
		return undecided, longest
	}
	return notLinearizable, longest
}

// linearizableWithFewUnknown reports whether there is a linearization in which at most a few operations with an
// unknown outcome take effect. The full search applies such operations eagerly, so it needs exponential time if
// many of them never executed, as in a long outage. Any linearization found here is also one of the full search.
func linearizableWithFewUnknown(m model, ops []*Op, limit int) bool {
	j := newSearcher(m, ops, limit)
	for j.maxUnknown = range 4 {
		if v, _ := j.search(false); v == linearizable {
			return true
		}
	}
	return false
}

// trimUnconfirmed drops the operations after the last answered one, since no reply confirms them.
func (j *searcher) trimUnconfirmed(order []int) []int {
	for n := len(order); n > 0; n-- {
		if i := order[n-1]; i < len(j.ops) && j.ops[i].Outcome == Answered {
			return order[:n]
		}
	}
	return nil
}

func (j *searcher) step(at searchState, input int) (bool, searchState) {
	j.steps++
	if j.steps > j.limit {
		return false, at // abort the search by making every further step illegal
	}
	if input == end {
		return true, searchState{ended: true}
	}
	if at.ended {
		return true, at
	}
	if j.maxUnknown >= 0 && j.ops[input].Outcome == Unknown {
		at.unknown++
		if at.unknown > j.maxUnknown {
			return false, at
		}
	}
	if n := j.position[input]; n > 0 {
		line := j.pipeline[input]
		if int(at.pipelines[line]) != n-1 {
			return false, at
		}
		lines := []byte(at.pipelines)
		lines[line]++
		at.pipelines = string(lines)
	}
	fits, next := j.model.step(at.state, j.ops[input])
	at.state = next
	if m, ok := j.model.(*refModel); ok {
		j.compare(m.work)
		m.work = 0
	}
	return fits, at
}

// compare charges n state comparisons, or equivalent work, against the search's step limit.
func (j *searcher) compare(n int) {
	j.compared += n
	j.steps += j.compared / comparisonsPerStep
	j.compared %= comparisonsPerStep
}

package console

import (
	"math"
	"slices"

	"phonond/client/admin"
)

// timeline aligns the samples of all nodes, which take them at different times.
type timeline struct {
	nodes      []admin.NodeHistory
	from, step int64 // Unix seconds of the first position, and the seconds between two
	length     int
}

// timelineOf spans the time in which any node has samples, but at most the last seconds.
func timelineOf(nodes []admin.NodeHistory, seconds int64) timeline {
	t := timeline{nodes: nodes}
	first, last := int64(math.MaxInt64), int64(0)
	for _, n := range nodes {
		for _, s := range n.Series {
			if i := slices.IndexFunc(s.Values, func(v int64) bool { return v >= 0 }); i >= 0 && n.Step > 0 {
				t.step = n.Step
				first = min(first, n.From+int64(i)*n.Step)
				last = max(last, n.From+int64(len(s.Values)-1)*n.Step)
			}
		}
	}
	if t.step > 0 {
		t.from = max(first, last-seconds)
		t.length = int((last-t.from)/t.step) + 1
		t.from = last - int64(t.length-1)*t.step
	}
	return t
}

func sum(a, b int64) int64     { return a + b }
func largest(a, b int64) int64 { return max(a, b) }

// line combines the series that keep selects. It is nil if they have no sample, and has -1 where one is missing.
func (t timeline) line(
	keep func(admin.NodeHistory, admin.Measure) bool, combine func(a, b int64) int64,
) (line []int64) {
	for _, n := range t.nodes {
		for _, s := range n.Series {
			if t.step == 0 || !keep(n, s) {
				continue
			}
			// The timeline ends with the newest sample of any node, and the other nodes took theirs up to a step
			// earlier. Rounding up puts all of those in the last position.
			offset := int(math.Ceil(float64(n.From-t.from) / float64(t.step)))
			for i, v := range s.Values {
				at := offset + i
				if v < 0 || at < 0 || at >= t.length {
					continue
				}
				if line == nil {
					line = slices.Repeat([]int64{-1}, t.length)
				}
				if line[at] >= 0 {
					v = combine(line[at], v)
				}
				line[at] = v
			}
		}
	}
	return line
}

// combined returns a metric for the whole cluster.
func (t timeline) combined(what string, combine func(a, b int64) int64) []int64 {
	return t.line(func(_ admin.NodeHistory, s admin.Measure) bool { return s.What == what }, combine)
}

// total combines a metric of the groups' leaders. It has -1 wherever one of the groups lacks a sample. Groups without
// any sample are left out.
func (t timeline) total(what string, groups []admin.Group, combine func(a, b int64) int64) (sums []int64) {
	for _, g := range groups {
		line := t.line(func(_ admin.NodeHistory, s admin.Measure) bool {
			return s.What == what && s.Group == g.Group
		}, largest)
		if sums == nil {
			sums = line
			continue
		}
		for i, v := range line {
			if v < 0 || sums[i] < 0 {
				sums[i] = -1
			} else {
				sums[i] = combine(sums[i], v)
			}
		}
	}
	return sums
}

// latest combines the latest samples of the nodes that respond. ok is false if they have none.
func (t timeline) latest(what string, combine func(a, b int64) int64) (v int64, ok bool) {
	for _, n := range t.nodes {
		for _, s := range n.Series {
			if s.What != what || n.Unreachable || len(s.Values) == 0 {
				continue
			}
			if last := s.Values[len(s.Values)-1]; last >= 0 {
				v = combine(v, last)
				ok = true
			}
		}
	}
	return v, ok
}

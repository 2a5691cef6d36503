package clock

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// reading is what is known of a node's wall clock. zero is the time that this clock showed when the uptime of the asking
// node was 0, counted from 1970. It stays the same until somebody sets the clock.
type reading struct {
	zero   time.Duration
	err    time.Duration            // how far zero may be wrong
	at     time.Duration            // when the node last answered, in uptime
	groups map[string]time.Duration // by how much the time of the groups that the node leads is ahead of its clock
}

// driftDivisor is how many seconds two clocks take at least to differ by one more second, if nobody sets them.
const driftDivisor = 2000

// newReading makes a reading of an answer. The node has read its clock at some moment between the question and the answer.
func newReading(a Report, asked, answered time.Duration) reading {
	wall := time.Duration(a.Wall) * time.Millisecond
	r := reading{zero: wall - (asked+answered)/2, err: (answered-asked)/2 + time.Millisecond, at: answered, groups: map[string]time.Duration{}}
	for name, ms := range a.Groups {
		r.groups[name] = time.Duration(ms-a.Wall) * time.Millisecond
	}
	return r
}

// next returns what is known after another reading r. If this answer took long, and does not contradict what was known,
// the earlier answers say more.
func (last reading) next(r reading) reading {
	err := last.err + (r.at-last.at)/driftDivisor
	if last.err > 0 && err < r.err && (r.zero-last.zero).Abs() <= r.err+err {
		r.zero, r.err = last.zero, err
	}
	return r
}

// Comparison say what time it is, and how far each clock is from that time.
type Comparison struct {
	// Agreed is true if more than half of the clocks agree, and at least two. The clock of a cluster with one node is right.
	Agreed bool
	Clocks []Clock // one for each node of the cluster, sorted
	Groups []Group // sorted by their names

	zero, own time.Duration // of the majority, and of this node's clock
	earliest  time.Duration // of all clocks
}

// Clock is the wall clock of a node, compared with the median of all.
type Clock struct {
	Node  string
	Known bool // false if the node does not answer, or runs a release that does not report its clock
	Ahead time.Duration
	Error time.Duration // how far Ahead may be wrong
	Wrong bool          // it differs by more than Limit and the error
}

// Group is the time of day in a group, compared with the median of all clocks.
type Group struct {
	Name, Leader string
	Ahead        time.Duration
	Wrong        bool // it differs by more than Limit and the error from the time of the majority; false if there is none
}

// compare compares the clocks of all nodes. A clock that was wrong in the last findings stays so until the difference is
// half of what makes it wrong, so that a clock at the limit is not reported again and again.
func compare(self string, nodes []string, heard map[string]reading, last *Comparison) *Comparison {
	var known []reading
	for _, node := range nodes {
		if r, ok := heard[node]; ok {
			known = append(known, r)
		}
	}
	f := &Comparison{own: heard[self].zero}
	if len(known) == 0 {
		return f
	}
	slices.SortFunc(known, byZero)
	f.earliest = known[0].zero
	f.zero = median(narrowed(known))
	near := 0
	for _, r := range known {
		if (r.zero - f.zero).Abs() <= MaxSkew+r.err {
			near++
		}
	}
	f.Agreed = 2*near > len(known) && (near > 1 || len(nodes) == 1)
	for _, node := range nodes {
		c := Clock{Node: node}
		if r, ok := heard[node]; ok {
			c.Known, c.Ahead, c.Error = true, r.zero-f.zero, r.err
			limit := MaxSkew
			if last.wrong(node) {
				limit /= 2
			}
			c.Wrong = c.Ahead.Abs() > limit+c.Error
			for name, ahead := range r.groups {
				ahead += c.Ahead
				f.Groups = append(f.Groups, Group{name, node, ahead, f.Agreed && ahead.Abs() > MaxSkew+c.Error})
			}
		}
		f.Clocks = append(f.Clocks, c)
	}
	slices.SortFunc(f.Groups, func(a, b Group) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Leader, b.Leader))
	})
	return f
}

func byZero(a, b reading) int { return cmp.Compare(a.zero, b.zero) }

// median returns the median of the clocks, which are sorted.
func median(known []reading) time.Duration {
	low, high := known[(len(known)-1)/2].zero, known[len(known)/2].zero
	return low + (high-low)/2
}

// narrowed returns readings that say more about those clocks whose answers took long: each shows as far as possible the same time as the
// others. Otherwise two such clocks, each wrong by seconds, could outvote one that was read well.
func narrowed(known []reading) []reading {
	exact := slices.DeleteFunc(slices.Clone(known), func(r reading) bool { return r.err > MaxSkew })
	if len(exact) == 0 {
		return known
	}
	at, known := median(exact), slices.Clone(known)
	for i, r := range known {
		if r.err > MaxSkew {
			known[i].zero = min(max(at, r.zero-r.err), r.zero+r.err)
		}
	}
	slices.SortFunc(known, byZero)
	return known
}

func (f *Comparison) wrong(node string) bool {
	return slices.ContainsFunc(f.Clocks, func(c Clock) bool { return c.Node == node && c.Wrong })
}

// minValidTime is before any time that a clock shows, and after the time of a new group, which begins in 1970.
const minValidTime = 365 * 24 * time.Hour

// time returns the time of day that an entry carries: see [Clocks.Time]. If no time has a majority, the group's time goes
// on as before, and this node's clock may correct it only if it differs by no more than Limit.
func (f *Comparison) time(uptime time.Duration, last int64) int64 {
	own, here := f.own+uptime, time.Duration(last)*time.Millisecond
	switch {
	case f.Agreed:
		return (f.zero + uptime).Milliseconds()
	case here < minValidTime: // the group has no time yet. One that is too early can be set ahead later; the other way, keys would expire early
		return (f.earliest + uptime).Milliseconds()
	case (own - here).Abs() <= MaxSkew:
		return own.Milliseconds()
	}
	return last
}

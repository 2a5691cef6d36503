package clocksync

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// reading is an estimate of a node's wall clock. Readings are taken at different times, so to be comparable, each is
// stored as an offset from this node's uptime: the clock shows zero plus that uptime. Apart from drift, zero stays
// constant unless the clock is stepped.
type reading struct {
	zero   time.Duration
	err    time.Duration            // error bound of the field zero
	at     time.Duration            // local uptime at the node's last report
	groups map[string]time.Duration // for each group that the node leads: its wall time minus the node's clock
}

// Two clocks are assumed to drift apart by at most one part in driftDivisor.
const driftDivisor = 2000

// newReading converts a report into a reading. The node read its clock at some time between asked and answered.
func newReading(a Report, asked, answered time.Duration) reading {
	wall := time.Duration(a.Wall) * time.Millisecond
	r := reading{
		zero:   wall - (asked+answered)/2,
		err:    (answered-asked)/2 + time.Millisecond,
		at:     answered,
		groups: map[string]time.Duration{},
	}
	for name, ms := range a.Groups {
		r.groups[name] = time.Duration(ms-a.Wall) * time.Millisecond
	}
	return r
}

// next merges a new clock reading r into the previous one. If r is less precise and consistent with it, the
// previous estimate is kept.
func (last reading) next(r reading) reading {
	// The previous estimate loses precision with age, as the clocks drift. last.err is 0 if there is none.
	err := last.err + (r.at-last.at)/driftDivisor
	if last.err > 0 && err < r.err && (r.zero-last.zero).Abs() <= r.err+err {
		r.zero = last.zero
		r.err = err
	}
	return r
}

// Comparison holds the majority's time and each clock's deviation from it.
type Comparison struct {
	// Agreed is true if more than half of the clocks, and at least two, agree. A single-node cluster always
	// agrees.
	Agreed bool
	Clocks []Clock // one clock per node of the cluster, sorted
	Groups []Group // each group's wall time, sorted by group name

	zero, own time.Duration // the Unix time at local uptime 0, by the majority's clocks and by this node's
	earliest  time.Duration // the Unix time at local uptime 0, by the clock that is furthest behind
}

// Clock is the wall clock of a node, compared with the median of all.
type Clock struct {
	Node  string
	Known bool // false if the node does not answer
	Ahead time.Duration
	Error time.Duration // error bound of Ahead
	Wrong bool          // the deviation exceeds MaxSkew plus Error
}

// Group is a group's cluster wall time, compared with the median of all clocks.
type Group struct {
	Name, Leader string
	Ahead        time.Duration
	Wrong        bool // the deviation exceeds MaxSkew plus the error; false if there is no majority
}

// compare compares the clocks of all nodes. For hysteresis, a clock that was wrong in the previous comparison
// stays wrong until its skew falls to half of MaxSkew.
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
			c.Known = true
			c.Ahead = r.zero - f.zero
			c.Error = r.err
			limit := MaxSkew
			if last.wrong(node) {
				limit /= 2
			}
			c.Wrong = c.Ahead.Abs() > limit+c.Error
			for name, ahead := range r.groups {
				ahead += c.Ahead
				f.Groups = append(f.Groups, Group{
					Name:   name,
					Leader: node,
					Ahead:  ahead,
					Wrong:  f.Agreed && ahead.Abs() > MaxSkew+c.Error,
				})
			}
		}
		f.Clocks = append(f.Clocks, c)
	}
	slices.SortFunc(f.Groups, func(a, b Group) int {
		newerFirst := cmp.Compare(heard[b.Leader].at, heard[a.Leader].at)
		return cmp.Or(strings.Compare(a.Name, b.Name), newerFirst, strings.Compare(a.Leader, b.Leader))
	})
	// The last report of a leader that has failed outlives its leadership, and the group's time may have been set since.
	f.Groups = slices.CompactFunc(f.Groups, func(a, b Group) bool { return a.Name == b.Name })
	return f
}

func byZero(a, b reading) int { return cmp.Compare(a.zero, b.zero) }

// median returns the median of clock readings, which must be sorted by their field zero.
func median(known []reading) time.Duration {
	low := known[(len(known)-1)/2].zero
	high := known[len(known)/2].zero
	return low + (high-low)/2
}

// narrowed moves each imprecise reading as close to the median of the precise ones as its error bound allows.
// Otherwise two slow responses, each off by seconds, could outvote one precise reading.
func narrowed(known []reading) []reading {
	exact := slices.DeleteFunc(slices.Clone(known), func(r reading) bool { return r.err > MaxSkew })
	if len(exact) == 0 {
		return known
	}
	at := median(exact)
	known = slices.Clone(known)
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

// minValidTime is earlier than any real clock, and later than the time of a new group, which starts in 1970.
const minValidTime = 365 * 24 * time.Hour

// time implements [Clocks.Time]. Without a majority, the group's time continues unchanged, and this node's
// clock may correct it by at most MaxSkew.
func (f *Comparison) time(uptime time.Duration, last int64) int64 {
	own := f.own + uptime
	here := time.Duration(last) * time.Millisecond
	switch {
	case f.Agreed:
		return (f.zero + uptime).Milliseconds()
	case here < minValidTime:
		// A new group has no wall time: use the earliest clock, since a later one could expire keys early.
		return (f.earliest + uptime).Milliseconds()
	case (own - here).Abs() <= MaxSkew:
		return own.Milliseconds()
	}
	return last
}

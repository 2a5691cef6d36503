package clocksync

import (
	"time"

	"phonond/cluster/internal/group"
)

// Reader reads the clocks of this node.
type Reader struct {
	Wall   func() time.Time
	Groups group.Local
}

// Read returns a reading of this node's wall clock and of the groups that it leads.
func (r *Reader) Read() Report {
	report := Report{Wall: r.Wall().UnixMilli(), Groups: map[string]int64{}}
	for name, at := range r.groupTimes {
		// Adjust the group's time to the moment when report.Wall was read, which may be a while ago.
		report.Groups[name] = report.Wall + at.UnixMilli() - r.Wall().UnixMilli()
	}
	return report
}

// GroupTime returns the wall-clock time that a group's replicas share. ok is false unless this node leads the group
// and that time has been set.
func (r *Reader) GroupTime(group string) (at time.Time, ok bool) {
	g := r.Groups.All()[group]
	if g == nil || !g.IsLeader() {
		return at, false
	}
	ms, ok := g.WallTime()
	return time.UnixMilli(ms), ok
}

// groupTimes yields the replicated wall-clock time of each group that this node leads, if it has been set.
func (r *Reader) groupTimes(yield func(string, time.Time) bool) {
	for name := range r.Groups.All() {
		if at, ok := r.GroupTime(name); ok && !yield(name, at) {
			return
		}
	}
}

package group

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// snapshotSchedule decides when a snapshot is due. All replicas apply the same entries, so with the same
// limits all would write their snapshots at the same moment. Therefore each replica subtracts a
// different part of each limit for its first snapshot. For the first snapshot after a pause without
// writes, the replica subtracts its part from the interval only. All other snapshots are due after
// the full limits.
type snapshotSchedule struct {
	limits Limits
	offset float64 // the part of each limit that is subtracted for the first snapshot, from 0 to 1
	last   int64   // how many entries were applied when the last snapshot was taken

	// The time, and the numbers of entries and bytes, from which the limits count. In a new schedule
	// the time is in the past and both numbers are negative, so that the first snapshot is due
	// earlier.
	since          time.Time
	entries, bytes int64
}

func newSchedule(l Limits, offset float64) *snapshotSchedule {
	return &snapshotSchedule{
		limits: l, offset: offset, since: time.Now().Add(-part(l.SnapshotInterval, offset)),
		entries: -part(l.SnapshotEntries, offset), bytes: -part(l.SnapshotBytes, offset),
	}
}

func part[N ~int64](n N, f float64) N { return N(float64(n) * f) }

// offsetOf returns the offset of a node's schedule. The offsets of all replicas are spread evenly
// between 0 and 1.
func offsetOf(node string, servers []raft.Server) float64 {
	i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == node })
	return float64(max(i, 0)) / float64(max(len(servers), 1))
}

// due reports whether a snapshot is due. The parameters entries and bytes say how much this replica
// has applied since its start. The parameter low is true if the disk is low.
func (s *snapshotSchedule) due(entries, bytes int64, low bool) bool {
	l := s.limits
	if low {
		l.SnapshotBytes /= lowSpaceDivisor
	}
	if entries == s.last {
		// Nothing was written since the last snapshot, so no snapshot is due. However long this pause
		// is, it uses up only the part of the interval that this replica subtracts. If more time has
		// passed, move the start of the interval forward. The rest of the interval passes after the
		// writes begin again.
		if turn := time.Now().Add(-part(l.SnapshotInterval, s.offset)); s.since.Before(turn) {
			s.since = turn
		}
		return false
	}
	return entries-s.entries >= l.SnapshotEntries || bytes-s.bytes >= l.SnapshotBytes || time.Since(s.since) >= l.SnapshotInterval
}

// The method taken is called when a snapshot was taken.
func (s *snapshotSchedule) taken(entries, bytes int64) {
	s.since, s.last, s.entries, s.bytes = time.Now(), entries, entries, bytes
}

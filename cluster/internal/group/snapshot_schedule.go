package group

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// snapshotSchedule decides when a snapshot is due. All replicas apply the same entries, so equal limits would
// make them snapshot simultaneously. To stagger them, each replica lowers the limits for its first snapshot by
// a different fraction. After an idle period it shortens only the interval by that fraction. All other
// snapshots use the full limits.
type snapshotSchedule struct {
	limits Limits
	offset float64 // the fraction by which this replica lowers the limits, from 0 to 1
	last   int64   // number of entries applied at the last snapshot

	// The time and counts from which the snapshot limits are measured. A new schedule starts with a time in the
	// past and negative counts, so that the first snapshot is due early.
	since          time.Time
	entries, bytes int64
}

func newSchedule(l Limits, offset float64) *snapshotSchedule {
	return &snapshotSchedule{
		limits:  l,
		offset:  offset,
		since:   time.Now().Add(-part(l.SnapshotInterval, offset)),
		entries: -part(l.SnapshotEntries, offset),
		bytes:   -part(l.SnapshotBytes, offset),
	}
}

func part[N ~int64](n N, f float64) N { return N(float64(n) * f) }

// offsetOf returns the fraction by which a replica takes its first snapshot early. The replicas' fractions are
// spread evenly between 0 and 1.
func offsetOf(node string, servers []raft.Server) float64 {
	i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == node })
	return float64(max(i, 0)) / float64(max(len(servers), 1))
}

// due reports whether a snapshot is due. entries and bytes are the totals applied since startup, and low is
// true if the disk is low on space.
func (s *snapshotSchedule) due(entries, bytes int64, low bool) bool {
	l := s.limits
	if low {
		l.SnapshotBytes /= lowSpaceDivisor
	}
	if entries == s.last {
		// Nothing was written since the last snapshot. Idle time counts toward SnapshotInterval only up to this
		// replica's fraction of it, so that the replicas do not all take a snapshot when writes resume.
		if turn := time.Now().Add(-part(l.SnapshotInterval, s.offset)); s.since.Before(turn) {
			s.since = turn
		}
		return false
	}
	return entries-s.entries >= l.SnapshotEntries ||
		bytes-s.bytes >= l.SnapshotBytes ||
		time.Since(s.since) >= l.SnapshotInterval
}

// taken records that a snapshot was taken, so that the limits count from now.
func (s *snapshotSchedule) taken(entries, bytes int64) {
	s.since = time.Now()
	s.last = entries
	s.entries = entries
	s.bytes = bytes
}

package applied

import "time"

// clockRef ties the cluster clock in the state machine to local time.
//
// A replica estimates the current cluster clock by adding the local time elapsed since arrived to the stored
// value. An entry is timestamped before it arrives, so the estimate is never ahead of the leader's clock and no
// key expires early. The estimate is too low if the last entries arrived late or were read from disk at
// startup.
type clockRef struct {
	// arrived is when this replica received the last entry that advanced the clock or contained requests. If
	// that is unknown, it is when the entry was applied or its snapshot restored.
	arrived time.Time
	// index is the index of the entry that set arrived. A new leader ignores the clock estimates of replicas
	// that have not applied that entry, because they may be too high.
	//
	// For example, A, B and C lead in turn. B's clock is ten seconds behind A's, because its estimate was too low, and
	// B sets a key's deadline by its own clock. A replica that never heard from B still follows A's clock. If C
	// adopted that estimate, the key would expire ten seconds early. The cluster wall time, which B stored as
	// an offset from its own clock, would also be ten seconds ahead.
	index uint64
}

// NoteArrival records when the entry at index arrived, which has advanced the cluster clock or applied requests. The
// caller must hold Lock.
func (s *State) NoteArrival(index uint64, at time.Time) {
	s.clockRef = clockRef{arrived: at, index: index}
}

// Clock is a consistent reading of a replica's clocks. Times are in ms.
type Clock struct {
	Logged   int64  // the cluster clock in the state
	Estimate int64  // the replica's estimate of the current cluster clock: see [clockRef]
	Offset   int64  // the cluster wall time minus the cluster clock
	Basis    uint64 // the index of the entry that Estimate is based on
	Applied  uint64 // the index of the last applied entry
}

// Clock reads the clocks.
func (s *State) Clock() Clock {
	m := s.RLockPosition()
	defer s.RUnlock()
	return Clock{
		Logged:   m.Clock(),
		Estimate: m.Clock() + time.Since(s.clockRef.arrived).Milliseconds(),
		Offset:   m.Offset(),
		Basis:    s.clockRef.index,
		Applied:  m.Index(),
	}
}

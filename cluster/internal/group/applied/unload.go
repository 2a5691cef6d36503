package applied

import (
	"sync"

	"phonond/fsm"
)

// Unload frees the machine's data, to make room for a snapshot. Until [State.LockLoaded], only [State.RLockPosition]
// returns the machine, so nobody can mistake it for an empty state.
func (s *State) Unload() {
	m := s.Lock()
	defer s.Unlock()
	s.machine = m.WithoutData()
	s.loaded = make(chan struct{})
	s.unloaded.Store(true)
}

// LockLoaded is like Lock, but ends the effect of [State.Unload], if any. Before it unlocks, the caller must call
// [State.Replace], unless the replica has failed and stopped.
func (s *State) LockLoaded() {
	s.mu.Lock()
	if s.loaded != nil {
		close(s.loaded)
		s.loaded = nil
		s.unloaded.Store(false)
	}
}

// Unloaded reports whether RLock would wait for a snapshot to be loaded. It takes no lock.
func (s *State) Unloaded() bool { return s.unloaded.Load() }

// RLockPosition is like RLock, but does not wait for a snapshot. The machine may then have only what
// [fsm.Machine.WithoutData] keeps.
func (s *State) RLockPosition() fsm.Machine {
	s.mu.RLock()
	return s.machine
}

// awaitLoaded releases the lock, which the caller holds, until the machine has its data.
func (s *State) awaitLoaded(held sync.Locker) {
	for s.loaded != nil {
		loaded := s.loaded
		held.Unlock()
		<-loaded
		held.Lock()
	}
}

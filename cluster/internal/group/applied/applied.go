// Package applied holds a replica's applied state: the state machine, the lock that guards it, and the replica's
// estimate of the cluster clock. Package group applies entries to it, and the group's components read it.
//
// A function that takes an [fsm.Machine] from [State.RLock] as an argument relies on its caller to hold the lock.
package applied

import (
	"sync"
	"sync/atomic"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
)

// State is a replica's state machine with its lock. The zero value needs [State.Replace] before any other use.
type State struct {
	mu       sync.RWMutex // guards machine, clockRef and loaded
	machine  fsm.Machine
	clockRef clockRef
	loaded   chan struct{} // not nil while the machine has no data: see [State.Unload]

	// Copies of what requests need without the lock: see [State.Refresh].
	nextDeadline atomic.Int64
	watchBytes   atomic.Int64
	dataBytes    atomic.Int64
	everywhere   atomic.Pointer[fsm.EverywhereKeys]

	unloaded atomic.Bool // whether loaded is not nil
	failed   atomic.Bool
	progress progress
}

// RLock returns the machine for reading. No entry is applied until RUnlock. It waits while the state is unloaded.
func (s *State) RLock() fsm.Machine {
	s.mu.RLock()
	if s.loaded != nil {
		s.awaitLoaded(s.mu.RLocker())
	}
	return s.machine
}

// TryRLock is like RLock, but returns nil while an entry is being applied, or the state is unloaded.
func (s *State) TryRLock() fsm.Machine {
	if !s.mu.TryRLock() {
		return nil
	}
	if s.loaded != nil {
		s.mu.RUnlock()
		return nil
	}
	return s.machine
}

// RUnlock undoes RLock.
func (s *State) RUnlock() { s.mu.RUnlock() }

// Lock returns the machine for exclusive use: to apply an entry, or to take a snapshot or a preview. It waits while the
// state is unloaded.
func (s *State) Lock() fsm.Machine {
	s.mu.Lock()
	if s.loaded != nil {
		s.awaitLoaded(&s.mu)
	}
	return s.machine
}

// Unlock undoes Lock.
func (s *State) Unlock() { s.mu.Unlock() }

// Replace installs a new or restored machine. The caller must hold Lock, and call [State.Refresh].
func (s *State) Replace(m fsm.Machine) {
	s.machine = m
	s.clockRef = clockRef{arrived: time.Now(), index: m.Index()}
}

// Refresh updates what the methods without a lock return, such as [State.NextDeadline], after the machine has changed.
// It reports whether there are new everywhere keys. The caller must hold Lock.
func (s *State) Refresh() (newEverywhereKeys bool) {
	s.nextDeadline.Store(s.machine.NextDeadline())
	s.watchBytes.Store(s.machine.WatchBytes())
	s.dataBytes.Store(s.machine.DataBytes())
	switch keys, old := s.machine.EverywhereKeys(), s.everywhere.Load(); {
	case keys.Empty():
		if old != nil {
			s.everywhere.Store(nil)
		}
	case old == nil || !keys.Equal(old):
		s.everywhere.Store(new(keys))
		return true
	}
	return false
}

// Fail records that the process is about to exit, and reports whether this is the first call.
func (s *State) Fail() (first bool) { return !s.failed.Swap(true) }

// Failed reports whether Fail was called. Nothing may then be applied or served.
func (s *State) Failed() bool { return s.failed.Load() }

// NextDeadline returns the earliest deadline of a key on the cluster clock, or 0. It takes no lock.
func (s *State) NextDeadline() int64 { return s.nextDeadline.Load() }

// WatchBytes returns the memory that the registrations of watched keys take. It takes no lock.
func (s *State) WatchBytes() int64 { return s.watchBytes.Load() }

// DataBytes returns the estimated memory of the rest of the state. It takes no lock.
func (s *State) DataBytes() int64 { return s.dataBytes.Load() }

// Everywhere returns the keys that replicas may read locally, or nil if there are none. It takes no lock.
func (s *State) Everywhere() *fsm.EverywhereKeys { return s.everywhere.Load() }

// Guarded reports whether writes must first be announced to the replicas that read locally. It takes no lock.
func (s *State) Guarded() bool {
	keys := s.Everywhere()
	return keys != nil && keys.Guarded()
}

// Predict returns the hash buckets of the everywhere (locally readable) keys that calls will probably change.
func (s *State) Predict(calls []command.Call) fsm.Buckets {
	c := s.Everywhere()
	if c == nil {
		return nil
	}
	buckets := c.Predict(calls)
	// A call that ends a session also changes the keys that the session holds. Its arguments name only the session, so
	// those keys come from the state.
	for i := range calls {
		if calls[i].Spec.Wakes == command.SessionWaiters && len(calls[i].Args) > 1 {
			m := s.RLock()
			buckets = buckets.Union(m.SessionBuckets(string(calls[i].Args[1])))
			s.RUnlock()
		}
	}
	return buckets
}

// ReadFrom calls f with a state from which to serve calls. Expensive calls get a copy, so that they do not
// block Apply.
func (s *State) ReadFrom(calls []command.Call, f func(m fsm.State)) {
	from, apart := s.RLock().Reader(calls)
	if apart { // from is a copy, which needs no lock
		s.RUnlock()
	} else {
		defer s.RUnlock()
	}
	f(from)
}

// Key is a key qualified by its database number.
type Key struct {
	DB   int
	Name string
}

package applied

import "sync"

// progress tracks the last applied index and the callbacks waiting for a later one.
type progress struct {
	mu      sync.Mutex
	index   uint64
	ended   error // why no further entry will be applied; nil while the replica runs
	waiting []waitIndex
}

type waitIndex struct {
	index uint64
	f     func(error)
}

// WhenApplied calls f once this replica has applied index, or with an error if it never will. Raft's no-op at
// the start of a term does not reach the state machine, so it counts as applied with the next command.
func (s *State) WhenApplied(index uint64, f func(error)) {
	p := &s.progress
	p.mu.Lock()
	err := p.ended
	if err == nil && p.index < index {
		p.waiting = append(p.waiting, waitIndex{index: index, f: f})
		p.mu.Unlock()
		return
	}
	p.mu.Unlock()
	f(err)
}

// End fails all pending and future calls of WhenApplied with err.
func (s *State) End(err error) {
	p := &s.progress
	p.mu.Lock()
	if p.ended == nil {
		p.ended = err
	}
	waiting := p.waiting
	p.waiting = nil
	p.mu.Unlock()
	for _, w := range waiting {
		w.f(err)
	}
}

// NoteApplied advances the applied index and runs the callbacks that were waiting for it. No lock may be held.
func (s *State) NoteApplied(index uint64) {
	p := &s.progress
	p.mu.Lock()
	p.index = index
	var ready []func(error)
	kept := p.waiting[:0]
	for _, w := range p.waiting {
		if w.index <= index {
			ready = append(ready, w.f)
		} else {
			kept = append(kept, w)
		}
	}
	p.waiting = kept
	p.mu.Unlock()
	for _, f := range ready {
		f(nil)
	}
}

package fsm

import (
	"slices"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Fork returns a copy of the state for trying out calls. The copy is in the state in which the next
// entry of this term, with the given stamp and time of day, would find the machine. Changes of the
// copy do not affect m, and m may apply entries while the copy is in use. It costs O(1).
//
// The caller holds off Apply until Fork returns. Only one goroutine may use the copy.
func (m *Machine) Fork(stamp, wall int64) *Machine {
	f := m.clone()
	f.advance(&Entry{Stamp: stamp, Wall: wall}, f.term)
	f.detach()
	f.expireDue(maxExpiries) // as the entry will do, so that versions are the same
	return f
}

// detach prepares a clone for writes that nobody is told of.
func (m *Machine) detach() {
	m.sum, m.cfg.Changed, m.cfg.Swapped, m.cfg.Replaced, m.cfg.SessionChanged, m.cfg.Changes = newDigest(), nil, nil, nil, nil, nil
}

// Copy returns a copy of a fork. It costs O(1).
func (m *Machine) Copy() *Machine {
	c := m.clone()
	c.sum = newDigest()
	return c
}

// Try executes a call on a fork and returns its reply. The fork keeps the changes.
func (m *Machine) Try(c command.Call) resp.Value { return m.try(c, false) }

// TryInScript is Try for a call of a script. Some replies have another order there, as in Redis.
func (m *Machine) TryInScript(c command.Call) resp.Value { return m.try(c, true) }

func (m *Machine) try(c command.Call, scripted bool) resp.Value {
	m.speculative, m.scripted = true, scripted
	cmd := m.cfg.Table.Lookup(c.Args)
	if cmd == nil {
		return resp.ErrInternal
	}
	return m.run(cmd, &c)
}

// many is how many elements a call may read while no entry can be applied.
const many = 1000

// Reader returns the machine to read calls from. If that takes long, it is a copy of the state, and apart is true: then the caller
// need not hold off Apply any longer. It costs O(1).
func (m *Machine) Reader(calls []command.Call) (from *Machine, apart bool) {
	for i := range calls {
		if m.readsMany(&calls[i]) {
			return m.clone(), true
		}
	}
	return m, false
}

func (m *Machine) readsMany(c *command.Call) bool {
	switch {
	case len(c.Args) > many:
		return true
	case c.Spec.Has(command.Fast):
		return false
	case c.Spec.Name == sessionOwns:
		return len(c.Args) > 1 && m.SessionKeys(string(c.Args[1]), many+1, nil) > many
	case c.Spec.Has(command.EveryKey), c.Spec.Has(command.NeedsEveryKey):
		return m.ks[c.DB].keys.len() > many
	}
	n, v := 0, View{m: m, db: c.DB}
	var buf [8][]byte
	keys, _ := c.Spec.Keys(buf[:0], c.Args)
	for _, key := range keys {
		if e := v.find(key); e != nil && !e.isString() {
			n += e.obj().len()
		} else if e != nil && e.lock() != nil {
			n += e.lock().holders.len()
		}
	}
	return n > many
}

// clone returns a copy of the state without its origins, in O(1). Several goroutines may call it at
// once.
func (m *Machine) clone() *Machine {
	m.cloning.Lock()
	defer m.cloning.Unlock()
	deletions := *m.deletions
	m.shared = m.version
	return &Machine{
		cfg: m.cfg, ks: m.ks.clone(), scripts: m.scripts.clone(), sessions: m.sessions.clone(), journal: newJournal(m.journal.last), audits: m.audits,
		epoch: m.epoch, counter: m.counter, version: m.version, clock: m.clock, wall: m.wall, slew: m.slew,
		sweepAt: m.sweepAt, index: m.index, term: m.term, unfinished: slices.Clone(m.unfinished), deletions: &deletions, moves: m.moves, restoring: m.restoring,
		everywhere: m.everywhere, receipts: m.receipts.clone(), draining: m.draining.clone(), shared: m.shared, forked: true,
	}
}

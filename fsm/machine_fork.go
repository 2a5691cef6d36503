package fsm

import (
	"reflect"
	"slices"

	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/glob"
	"phonond/redisproto/resp"
)

func (m *machine) Fork(stamp, wall int64) Fork {
	f := m.clone()
	f.loggedVersion = m.version
	f.advance(&oplog.Entry{Stamp: stamp, Wall: wall}, f.term)
	f.detach()
	f.expire() // as the next entry will
	return f
}

func (m *machine) Preview() Machine {
	p := m.capture()
	p.detach()
	p.sum.sum = m.sum.sum
	p.recent = make([]checkpoint, recentDigests)
	p.speculative = false
	p.cfg.OnPanic = nil
	p.cfg.Events = nil
	// Both machines will append chunks to these buffers. Without spare capacity, the preview gets its own copy first.
	for i := range p.partialRequests {
		p.partialRequests[i].data = slices.Clip(p.partialRequests[i].data)
	}
	return p
}

func (m *machine) LimitCharges(bytes int64) { m.chargesLeft = &bytes }

// dryCopy returns a copy on which calls of the current entry run as they would on m, without any outside effect. Unlike
// a fork, it checks write intents, and makes the same random choices on all replicas.
func (m *machine) dryCopy() *machine {
	c := m.clone()
	c.detach()
	c.cfg.OnPanic, c.speculative = nil, false
	c.intents = m.intents
	c.applyingIndex = m.applyingIndex
	c.entryWall = m.entryWall
	c.released = m.released
	c.chargesLeft = m.chargesLeft
	return c
}

// detach removes a clone's change hooks and gives it its own digest, so that its writes have no outside effect.
func (m *machine) detach() {
	m.sum = newDigest()
	m.cfg.Changed = nil
	m.cfg.Swapped = nil
	m.cfg.Replaced = nil
	m.cfg.SessionChanged = nil
	m.cfg.Changes = nil
}

func (m *machine) Copy() Fork {
	c := m.clone()
	c.sum = newDigest()
	c.reads = m.reads
	c.loggedVersion = m.loggedVersion
	return c
}

func (m *machine) Try(c command.Call) resp.Value { return m.try(c, false) }

func (m *machine) TryInScript(c command.Call) resp.Value { return m.try(c, true) }

func (m *machine) try(c command.Call, scripted bool) resp.Value {
	m.scripted = scripted
	cmd := m.table.lookup(c.Args)
	if cmd == nil {
		return resp.ErrInternal
	}
	m.reads.noteCommand(&cmd.Spec, c.Args)
	m.tx.reset(m, c.DB) // run may return before it does so, and Wrote must not see the previous call
	return m.run(cmd, &c)
}

func (m *machine) Limit(a oplog.Allowance, startBytes int64) {
	m.limits = limits{allowance: a, work: WorkLimit(a), startBytes: max(startBytes, 1)}
}

func (m *machine) Refused() Refusal { return m.refused }

func (m *machine) Wrote(stateVersion uint64) bool {
	// A write to a key raises the version. Other changes, such as to a session, show only in the call's transaction.
	return m.version != stateVersion || !reflect.ValueOf(&m.tx.unversionedChanges).Elem().IsZero()
}

const (
	// longReadElements is the number of elements that a batch of reads may visit while it blocks Apply.
	longReadElements = 1000
	// bytesPerElement is the length of a string that takes about as long to process as an element.
	bytesPerElement = 256
)

func (m *machine) Reader(calls []command.Call) (from State, cloned bool) {
	n := 0
	for i := range calls {
		if n += m.readElements(&calls[i]); n > longReadElements {
			return m.clone(), true
		}
	}
	return m, false
}

// readElements estimates how many elements a read visits. Above longReadElements, the number means only "too many".
func (m *machine) readElements(c *command.Call) int {
	const tooMany = longReadElements + 1
	switch {
	case len(c.Args) > longReadElements:
		return tooMany
	case c.Spec.Has(command.Fast):
		return 0
	case c.Spec.Globs && slices.ContainsFunc(c.Args, func(arg []byte) bool { return !glob.Quick(arg) }):
		return tooMany // even a few names can be long
	case c.Spec.Name == "lcs":
		return tooMany // it takes quadratic time
	case c.Spec.Name == sessionOwns && len(c.Args) > 1:
		return m.SessionKeys(string(c.Args[1]), tooMany, nil)
	case c.Spec.Name == sessionOldest:
		return m.sessions.Len()
	case c.Spec.Name == refRecords:
		r := &m.ks[c.DB].rankings.records
		return r.completions + r.deadLetters + r.timers.Len()
	case c.Spec.Has(command.EveryKey), c.Spec.Has(command.NeedsEveryKey):
		return m.ks[c.DB].keys.Len()
	}
	n, v := 0, view{untracked: m, db: c.DB}
	var buf [8][]byte
	keys, _ := c.Spec.Keys(buf[:0], c.Args)
	for _, key := range keys {
		switch e := v.find(key); {
		case e == nil:
		case !e.IsString():
			n += e.Object().Len()
		case e.lock() != nil:
			n += e.lock().holders.Len()
		default:
			n += e.StrLen() / bytesPerElement
		}
	}
	return n
}

// clone returns an O(1) copy of the state without its proposers. It is safe for concurrent use.
func (m *machine) clone() *machine {
	m.cloning.Lock()
	defer m.cloning.Unlock()
	deletions := *m.deletions
	m.sharedVersion = m.version // the copy shares all existing collections, so they must not be edited in place
	return &machine{
		cfg:             m.cfg,
		table:           m.table,
		ks:              m.ks.clone(),
		scripts:         m.scripts.clone(),
		sessions:        m.sessions.Clone(),
		sessionRankings: m.sessionRankings.clone(),
		journal:         newJournal(m.journal.last),
		audits:          m.audits,
		guardedTypes:    m.guardedTypes,
		seenTables:      m.seenTables,
		recoveredFrom:   m.recoveredFrom,
		lastEventIndex:  m.lastEventIndex,
		epoch:           m.epoch,
		counter:         m.counter,
		version:         m.version,
		clock:           m.clock,
		wall:            m.wall,
		slew:            m.slew,
		level:           m.level,
		sweepAt:         m.sweepAt,
		index:           m.index,
		term:            m.term,
		partialRequests: slices.Clone(m.partialRequests),
		deletions:       &deletions,
		migration:       m.migration,
		restoring:       m.restoring,
		everywhere:      m.everywhere,
		receipts:        m.receipts.clone(),
		watches:         m.watches.clone(),
		draining:        m.draining.Clone(),
		sharedVersion:   m.sharedVersion,
		speculative:     true,
	}
}

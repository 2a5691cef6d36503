package fsm

import (
	"phonond/fsm/errtext"
	"phonond/fsm/internal/dict"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// run executes a command. A panic drops the command's changes and yields an error reply on every replica;
// otherwise all replicas would crash on this entry, again after every restart.
//
// run has two more results, which are valid until the next call. If either is set, the command's changes were dropped.
// m.undeclared holds the buckets of read-everywhere keys that it wrote without a write intent, and m.refused says that it
// exceeded m.limits.
func (m *machine) run(cmd *commandDef, c *command.Call) (reply resp.Value) {
	m.undeclared = nil
	m.refused = NotRefused
	m.meter = meter{limit: m.limits.workFor(cmd), timed: m.limits.timed || m.limits.contended, shared: m.chargesLeft}
	if !cmd.ArityOK(len(c.Args)) {
		return resp.ErrArity(cmd.Name)
	}
	if !m.atomic && m.fenced(cmd, c) { // transactions and scripts were already checked for keys under restore
		return ErrRestoring
	}

	t := &m.tx
	t.reset(m, c.DB)
	t.client = c.Sender()
	t.trackingID = c.TrackingID()
	t.meter = &m.meter
	defer func() {
		switch p := recover(); p.(type) {
		case nil:
		case overLimit:
			reply = t.refuse(m.limits.overworked())
		case tooManyLookups:
			t.finishEdit(false)
			reply = errtext.TooManyLookups
		default:
			t.finishEdit(false)
			m.onPanic(cmd.Name, p)
			reply = resp.ErrInternal
		}
	}()

	if cmd.Write == nil {
		reply = cmd.Read(&t.view, c.Args)
		if why := t.checkLimits(cmd, reply); why != NotRefused {
			return t.refuse(why)
		}
		return reply
	}
	if cmd.Has(command.SessionAware) && t.inForeignSession(c) {
		return errtext.ForeignSession
	}
	reply = cmd.Write(t, c.Args)
	// A failed command is committed too, but with nothing left of its changes except the scripts that it has cached.
	if reply.IsError() && !t.commitsOnError {
		t.keepScripts()
	}
	if why := t.checkLimits(cmd, reply); why != NotRefused {
		return t.refuse(why)
	}
	if m.checksIntents() {
		m.undeclared = t.missingIntents()
		if m.undeclared != nil {
			t.finishEdit(false)
			return errtext.NoIntent // reaches the client only if an earlier call of the request has written
		}
	}
	t.commit()
	return reply
}

// refuse drops the changes of a command that has exceeded its limits, and returns its reply.
func (t *txn) refuse(why Refusal) resp.Value {
	t.finishEdit(false)
	t.untracked.refused = why
	return resp.ErrNoMemory
}

// commit applies the staged changes to the state and adds them to the digest.
func (t *txn) commit() {
	m := t.untracked
	if len(t.edits) > 0 {
		t.finishEdit(len(t.keys) > 0) // roll the edits back if the command stored nothing
	}
	if a, b := t.swapped[0], t.swapped[1]; a != b {
		m.swapDBs(a, b)
	}
	for db, flushed := range t.flushed {
		if flushed {
			m.flushDB(db)
		}
	}
	if t.recordFlush {
		m.noteDeletions(lastFlushDB)
	}
	t.commitKeys()

	if t.drained != nil {
		t.commitDrained()
	}
	if len(t.sessions.list) > 0 {
		t.commitSessions()
	}
	if len(t.receipts)+len(t.droppedReceipts) > 0 || t.evicted != 0 {
		t.commitReceipts()
	}
	if len(t.watches) > 0 || t.unwatched != nil {
		t.commitWatches()
	}
	if t.watchBudget != 0 {
		m.trimWatches(t.watchBudget)
	}
	if t.migration != nil {
		t.commitMigration()
	}
	if t.restoring != nil {
		t.commitRestore()
	}
	if t.everywhere != nil {
		m.everywhere = *t.everywhere
	}
	if t.guardedTypes != nil {
		m.guardedTypes = t.guardedTypes
	}
	if t.seenTables != nil {
		m.seenTables = t.seenTables
	}
	if t.intents != nil {
		m.intents = t.intents
	}
	if t.minToken > 0 && t.minToken > m.LastToken() {
		m.advanceTokens(t.minToken)
	}

	if len(t.lockEvents) > 0 {
		m.journal.add(t.lockEvents)
	}
	if len(t.audits) > 0 {
		m.audit(t.audits)
	}
	m.counter += t.tokens
	if t.settingTime {
		m.setTime()
	}
	m.level = max(m.level, t.level)
	m.events = append(m.events, t.events...)

	if t.scriptsFlushed {
		m.scripts = newScripts(m.hasher())
		m.sum.scriptsFlushed()
	}
	for _, s := range t.scripts {
		m.scripts.add(s.sha, s.text)
		m.sum.scriptLoaded(s.sha)
	}
}

// commitKeys stores and deletes the staged keys, in the order in which the command first wrote them.
func (t *txn) commitKeys() {
	m := t.untracked
	shared := false
	for i := range t.keys {
		c := &t.keys[i]
		d := &m.ks[c.db]
		m.version++
		if c.deleted {
			if c.old != nil {
				m.noteDeletion(c.db, c.key)
				d.drop(c.old)
			}
			m.sum.deleted(c.db, c.key)
			if !t.quiet {
				m.keyChanged(c.db, c.key, c.old, true, t.trackingID)
			}
			continue
		}

		if !t.keepVersions {
			c.record.revision = c.record.revision.at(m.version)
		}
		c.record.Value = c.record.Compact(m.cfg.PackedElements)
		shared = shared || !c.record.IsString() && t.shares(c)
		d.put(c.key, c.old, c.record)
		m.sum.stored(c.db, c.key, &c.record, m.legacyHashesWholeStrings())
		m.keyChanged(c.db, c.key, c.old, false, t.trackingID)
	}
	// After a command such as COPY, two keys share the tree nodes of a collection. Raising sharedVersion keeps later
	// commands from changing those nodes in place: see [edit].
	if shared {
		m.sharedVersion = m.version
	}
}

// keyChanged reports a stored or deleted key to its watchers and to the hooks in [Config]. old is its previous item, or
// nil. by is the [command.Call.TrackingID] of the writing client.
func (m *machine) keyChanged(db int, key string, old *dict.Item[record], gone bool, by string) {
	m.touchWatch(db, key, gone)
	if m.cfg.Changed != nil {
		m.cfg.Changed(db, key, by)
	}
	if m.cfg.Changes != nil && (old != nil || !gone) {
		m.feedChange(m.cfg.Changes, db, key, old)
	}
}

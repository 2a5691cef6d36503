package fsm

import (
	"fmt"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// This file has the last phase of an in-place restore (see machine_restore.go), which replaces live keys by a backup's
// items.
//
// Resources need special care, because the application's database does not go back in time with the cluster. A
// resource's node list is the hash of its reference holders, and the token of that key is the id of its current
// generation. When a generation ends, its payload becomes a completion, which a worker stores in the database. The
// application's guard skips a completion unless its generation is higher than the last one stored. So a restored
// payload must keep its old generation, or it could be stored twice. New updates need a new one, or they could be
// skipped.

// scanStep is the number of keys that one restore command scans. It bounds the delay for other requests.
const scanStep = 8192

// keyCursor is a position among the keys of all databases. At the end, db is [command.Databases].
type keyCursor struct {
	db   int
	hash uint64
}

// scanKeys calls f for some keys of one database, and returns the position after them.
func (m *machine) scanKeys(at keyCursor, f func(db int, key string, e *record)) keyCursor {
	for at.db < command.Databases && m.ks[at.db].keys.Len() == 0 {
		at = keyCursor{db: at.db + 1}
	}
	if at.db == command.Databases {
		return at
	}
	next := m.ks[at.db].keys.Scan(at.hash, scanStep, func(key string, e record) {
		if !m.expired(&e) {
			f(at.db, key, &e)
		}
	})
	if next == 0 {
		return keyCursor{db: at.db + 1}
	}
	return keyCursor{db: at.db, hash: next}
}

// restoreKeeps reports whether an in-place restore leaves a key untouched: it is held, has dead letters, or
// belongs to an aggregator, or to a resource that a session has a reference to. e is the key's record, or nil.
func (v *view) restoreKeeps(db int, key string, e *record) bool {
	if e != nil && v.outlivesRestore(key, e) {
		return true
	}
	// The remaining cases all depend on a node list with a lock record, which would be in the lock index.
	if v.machine().ks[db].locks.empty() {
		return false
	}
	if name, ok := AggregatorOf(key); ok && v.marksAggregator(v.referencesIn(db, resource(name)).timer()) {
		return true
	}
	if name, ok := ResourceOf(key); ok {
		return v.referencesIn(db, resource(name)) != nil
	}
	// The key may be a resource's payload, which is stored under the resource's own name.
	l := v.referencesIn(db, resource(key))
	return l != nil && !v.marksAggregator(l.timer()) // an aggregator does not use the key with its name
}

// referencesIn returns the lock record of a resource's node list in a database, or nil.
func (v *view) referencesIn(db int, r resource) *lock {
	if nodelist := v.findIn(db, r.nodelist()); nodelist != nil {
		return nodelist.lock()
	}
	return nil
}

// outlivesRestore reports whether a key holds grants or unstored records. That includes dead letters. If the backup's
// copy of the same generation replaced one, the guard would skip it once a later generation had been stored.
func (v *view) outlivesRestore(key string, e *record) bool {
	if e.held() {
		return true
	}
	h, isHash := e.Object().(object.Hash)
	return isHash && isCompletionsKey(key) && !v.legacyNoJobs() && deadLetters(h) > 0
}

// restoreCompareCmd previews a restore for one page of keys. It replies with the next cursor (empty at the
// start and the end), the database, the number and memory of the keys that would be deleted, and the held keys.
//
//	RESTORE.COMPARE prefix cursor
func restoreCompareCmd(v *view, args [][]byte) resp.Value {
	var at keyCursor
	if len(args[2]) > 0 {
		if _, err := fmt.Sscan(string(args[2]), &at.db, &at.hash); err != nil || at.db < 0 || at.db >= command.Databases {
			return resp.ErrSyntax
		}
	}
	prefix := string(args[1])
	database := 0
	deleted := 0
	bytes := int64(0)
	held := []string{}
	at = v.machine().scanKeys(at, func(db int, key string, e *record) {
		database = db
		_, nodelist := resourceOfNodelist(key)
		switch covered := RestoreCovers(prefix, key); {
		case v.outlivesRestore(key, e) && (covered || nodelist):
			// Report every resource with live references, whose payload may match the prefix.
			held = append(held, key)
		case covered && !v.restoreKeeps(db, key, e):
			deleted, bytes = deleted+1, bytes+e.footprint(key)
		}
	})
	cursor := ""
	if at.db < command.Databases {
		cursor = fmt.Sprint(at.db, at.hash)
	}
	return resp.Fields(
		"cursor", cursor,
		"database", database,
		"deleted", deleted,
		"bytes", bytes,
		"held", resp.Strs(held...),
	)
}

// restoreApplyCmd performs one step of a prepared restore. It deletes the live keys first, so that they and the
// decoded items are never in memory together.
//
// It replies 1 if it must be called again, and 0 once the restore is complete.
func restoreApplyCmd(t *txn, s *stagedRestore, _ [][]byte) resp.Value {
	if s.Phase < RestorePrepared {
		return errtext.Unprepared
	}
	s.Phase = RestoreApplying
	switch {
	case s.deleted.db < command.Databases:
		s.deleted = t.machine().scanKeys(s.deleted, func(db int, key string, e *record) {
			t.db = db
			if RestoreCovers(s.Prefix, key) && !t.restoreKeeps(db, key, e) {
				t.delete([]byte(key))
			}
		})
	case s.keys.bytes > 0:
		s.keys = t.applyChunks(s, s.keys)
	case s.nodelists.bytes > 0:
		s.nodelists = t.applyChunks(s, s.nodelists)
	default:
		*s = stagedRestore{} // the restore is complete
		return resp.Int(0)
	}
	return resp.Int(1)
}

// applyChunks applies about one block's worth of chunks, and returns the rest.
func (t *txn) applyChunks(s *stagedRestore, chunks chunkList) chunkList {
	items, rest := chunks.cutBlock()
	t.expect(countItems(items))
	for i, err := range backupItems(items, t.hasher()) {
		if err != nil {
			break // cannot happen: the items were decoded when they were staged
		}
		t.db = i.db
		switch {
		case i.more && s.stores(i.db, i.key):
			t.continueValue([]byte(i.key), &i.record)
		case i.more: // a fragment of a key that was skipped
		case t.restoreKey(s, &i):
			s.stored = &dbKey{db: i.db, key: i.key}
		default:
			s.stored = nil
		}
	}
	return rest
}

// stores reports whether key is the one that the restore has just stored, to which further fragments belong.
func (s *stagedRestore) stores(db int, key string) bool {
	return s.stored != nil && *s.stored == dbKey{db: db, key: key}
}

// restoreKey restores one key, and reports whether it stored the key's value. Grants are not restored, because
// their holders have since released or lost them.
func (t *txn) restoreKey(s *stagedRestore, i *backupItem) bool {
	if t.restoreKeeps(i.db, i.key, t.find([]byte(i.key))) {
		return false
	}
	r, nodelist := resourceOfNodelist(i.key)
	l := i.record.lock()
	switch {
	case nodelist && t.marksAggregator(l.timer()):
		// This is an aggregator's node list. It is recreated without the workers of the backup.
		if s.covers([]byte(r)) {
			t.putOwnReference(r)
			t.recoverAggregator(r)
		}
		return false
	case nodelist && l != nil:
		t.restoreReferences(s, r, &i.record)
		return false
	case !s.covers([]byte(i.key)):
		return false
	case l != nil && l.permanent:
		// A permanent semaphore keeps its limit, but none of its holders.
		t.putLock([]byte(i.key), lock{mode: l.mode, permanent: true, limit: l.limit})
		return false
	case l != nil && l.mode != completions:
		return false
	case nodelist:
		// New generation id: the application may already have stored a payload under the old one.
		i.record.token = t.newToken()
	case l != nil:
		// Pending completions are restored without their executor, so that any worker can claim them.
		i.record.setLock(lock{mode: completions}.seal())
		i.sessions = nil
	}
	return t.loadKey(i, false)
}

// restoreReferences handles a resource that sessions referenced when the backup was taken. Its other keys have
// already been restored.
//
// The payload may or may not have been processed since. It therefore becomes a completion of its old
// generation, which an application skips if it has seen that generation. The next reference starts a new
// generation.
func (t *txn) restoreReferences(s *stagedRestore, r resource, nodelist *record) {
	modifications := int64(0)
	if s.covers(r.timesModified()) {
		modifications = t.counter(r.timesModified())
		t.deleteIn(t.db, r.timesModified())
	}
	if s.covers(r.refcount()) {
		t.deleteIn(t.db, r.refcount())
	}
	if !s.covers([]byte(r)) {
		return
	}
	// Payloads are queued in generation order. If one of this or a later generation is already pending or dead, the
	// backed-up generation has ended, and must not be queued again.
	if !t.hasRecordFrom(r, nodelist.token) {
		t.completeRestored(r, nodelist, modifications)
	} else if e := t.find([]byte(r)); e != nil && e.IsString() && !e.held() {
		t.deleteIn(t.db, []byte(r))
	}
}

// hasRecordFrom reports whether a resource has a completion or dead letter of this generation or a later one.
func (v *view) hasRecordFrom(r resource, generation uint64) (found bool) {
	h, _ := get[object.Hash](v, r.completions())
	check := func(n uint64, _ string) bool {
		found = found || n >= generation
		return !found
	}
	v.eachGeneration(h, check)
	if !v.legacyNoJobs() && deadLetters(h) > 0 {
		eachWithSuffix(h, deadSuffix, check)
	}
	return found
}

// completeRestored queues a resource's restored payload as a completion of the generation in the backup's node list.
func (t *txn) completeRestored(r resource, nodelist *record, modifications int64) {
	last := ""
	if h := nodelist.lock().holders.First(); h != nil {
		last = h.Owner
	}
	d := releaseResult{generation: nodelist.token, modifications: modifications}
	if nodelist.lock().timer() != nil {
		d.merged = t.wallNow()
	}
	t.complete(r, last, d)
}

// restoreReferencesCmd loads the hashes of reference holders (node lists) into an empty cluster. The references
// stay valid under a new generation id, as after REF.RELEASE COMPLETE: see [txn.restoreReferences] for why.
func restoreReferencesCmd(t *txn, args [][]byte) resp.Value {
	items, err := splitItems(args[1])
	if err != nil {
		return errtext.BackupItem
	}
	reply := loadBackupCmd(t, args)
	for _, i := range items {
		t.db = i.DB
		r, nodelist := resourceOfNodelist(string(i.Key))
		e := t.find(i.Key)
		if i.More || !nodelist || e == nil || reply.IsError() {
			continue
		}
		if t.hasOwnReference(r) {
			t.recoverAggregator(r)
			continue
		}
		next, modifications := *e, t.counter(r.timesModified())
		if next.lock() != nil && (modifications != 0 || t.find([]byte(r)) != nil) {
			t.deleteIn(t.db, r.timesModified())
			t.completeRestored(r, &next, modifications)
		}
		next.token = t.newToken()
		t.stage(t.db, i.Key, false, next)
	}
	return reply
}

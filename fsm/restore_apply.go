package fsm

import (
	"fmt"
	"slices"

	"phonond/redisproto/resp"
)

// scanStep is how many keys one command of a restore looks at. It bounds how long other requests wait.
const scanStep = 8192

// keyCursor is a position among the keys of all databases. At the end, db is [Databases].
type keyCursor struct {
	db   int
	hash uint64
}

// scanKeys calls f for some keys of one database, and returns the position after them.
func (m *Machine) scanKeys(at keyCursor, f func(db int, key string, e *record)) keyCursor {
	for at.db < Databases && m.ks[at.db].keys.len() == 0 {
		at = keyCursor{db: at.db + 1}
	}
	if at.db == Databases {
		return at
	}
	next := m.ks[at.db].keys.scan(at.hash, scanStep, func(key string, e record) {
		if !m.expired(&e) {
			f(at.db, key, &e)
		}
	})
	if next == 0 {
		return keyCursor{db: at.db + 1}
	}
	return keyCursor{at.db, next}
}

// keeps reports whether a restore in place leaves a key as it is: clients hold it, or it belongs to a resource to which sessions
// have references. e is the key's record, or nil.
func (v *View) keeps(db int, key string, e *record) bool {
	if e != nil && e.held() {
		return true
	}
	if v.m.ks[db].locks.len() == 0 {
		return false
	}
	if name, ok := ResourceOf(key); ok {
		key = name
	}
	nodelist := v.findIn(db, resource(key).nodelist())
	return nodelist != nil && nodelist.lock() != nil
}

// restoreCompareCmd replies with the next cursor, which is empty at the start and at the end, a database, how many of its keys would
// be deleted, their memory, and the keys that are held.
func restoreCompareCmd(v *View, args [][]byte) resp.Value {
	var at keyCursor
	if len(args[2]) > 0 {
		if _, err := fmt.Sscan(string(args[2]), &at.db, &at.hash); err != nil || at.db < 0 || at.db >= Databases {
			return resp.ErrSyntax
		}
	}
	prefix, database, deleted, bytes, held := string(args[1]), 0, 0, int64(0), []string{}
	at = v.m.scanKeys(at, func(db int, key string, e *record) {
		database = db
		_, nodelist := resourceOfNodelist(key)
		switch covered := Restores(prefix, key); {
		case e.held() && (covered || nodelist): // the payload may have the prefix
			held = append(held, key)
		case covered && !v.keeps(db, key, e):
			deleted, bytes = deleted+1, bytes+e.bytes(key)
		}
	})
	cursor := ""
	if at.db < Databases {
		cursor = fmt.Sprint(at.db, at.hash)
	}
	return resp.Fields("cursor", cursor, "database", database, "deleted", deleted, "bytes", bytes, "held", resp.Strs(held...))
}

var errUnprepared = resp.Err("ERR the group has not staged the whole backup")

// restoreApplyCmd first deletes the present keys, so that the group never has both them and the decoded items.
func restoreApplyCmd(t *Tx, s *stagedRestore, _ [][]byte) resp.Value {
	if s.Phase < RestorePrepared {
		return errUnprepared
	}
	s.Phase = RestoreApplying
	switch {
	case s.deleted.db < Databases:
		s.deleted = t.m.scanKeys(s.deleted, func(db int, key string, e *record) {
			if t.db = db; Restores(s.Prefix, key) && !t.keeps(db, key, e) {
				t.delete([]byte(key))
			}
		})
	case len(s.keys) > 0:
		s.keys = t.applyChunks(s, s.keys)
	case len(s.nodelists) > 0:
		s.nodelists = t.applyChunks(s, s.nodelists)
	default:
		*s = stagedRestore{}
		return resp.Int(0)
	}
	return resp.Int(1)
}

// applyChunks applies about one block's worth of chunks, and returns the others.
func (t *Tx) applyChunks(s *stagedRestore, chunks []string) []string {
	items := []byte(chunks[0])
	for chunks = chunks[1:]; len(chunks) > 0 && len(items)+len(chunks[0]) <= BackupBlock; chunks = chunks[1:] {
		items = append(items, chunks[0]...)
	}
	t.expect(countItems(items))
	for i, err := range backupItems(items, t.m.hasher()) {
		if err != nil {
			break // cannot happen: the items were decoded when they were staged
		}
		switch t.db = i.db; {
		case i.more && s.stores(i.db, i.key):
			t.continueValue([]byte(i.key), &i.record)
		case i.more:
		case t.restoreKey(s, &i):
			s.stored = &dbKey{i.db, i.key}
		default:
			s.stored = nil
		}
	}
	return slices.Clone(chunks) // the old array would keep the applied chunks in memory
}

func (s *stagedRestore) stores(db int, key string) bool {
	return s.stored != nil && *s.stored == dbKey{db, key}
}

// restoreKey stores a key of the backup, and reports whether it has. Grants are not restored: their holders have released or lost
// them since.
func (t *Tx) restoreKey(s *stagedRestore, i *backupItem) bool {
	if t.keeps(i.db, i.key, t.find([]byte(i.key))) {
		return false
	}
	r, nodelist := resourceOfNodelist(i.key)
	l := i.record.lock()
	switch {
	case nodelist && l != nil:
		t.restoreReferences(s, r, &i.record)
		return false
	case !s.covers([]byte(i.key)):
		return false
	case l != nil && l.permanent:
		t.putLock([]byte(i.key), lock{mode: l.mode, permanent: true, limit: l.limit})
		return false
	case l != nil && l.mode != completions:
		return false
	case nodelist:
		i.record.token = t.newToken() // the old generation may have been stored
	case l != nil:
		i.record.setLock(lock{mode: completions}.seal())
		i.sessions = nil
	}
	return t.loadKey(i, false)
}

// restoreReferences handles a resource to which sessions had references when the backup was made. Its other keys are restored
// already.
//
// The payload may or may not have been stored since. So it becomes a completion of its old generation, which a program skips if it
// knows that generation, and the next reference begins a new one.
func (t *Tx) restoreReferences(s *stagedRestore, r resource, nodelist *record) {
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
	// Completions are executed in order. One of this generation or a later one shows that this one has ended by itself.
	if pending := t.completions(r); len(pending) == 0 || pending[len(pending)-1].generation < nodelist.token {
		t.completeRestored(r, nodelist, modifications)
	} else if e := t.find([]byte(r)); e != nil && e.isString() && !e.held() {
		t.deleteIn(t.db, []byte(r))
	}
}

func (t *Tx) completeRestored(r resource, nodelist *record, modifications int64) {
	last := ""
	if h := nodelist.lock().holders.first(); h != nil {
		last = h.owner
	}
	t.complete(r, last, dereferenced{generation: nodelist.token, modifications: modifications})
}

// restoreReferencesCmd is for a restore into an empty cluster, where references are restored. They go on in a new generation, as after
// REF.RELEASE with COMPLETE, for the reason that [Tx.restoreReferences] gives.
func restoreReferencesCmd(t *Tx, args [][]byte) resp.Value {
	items, err := splitItems(args[1])
	if err != nil {
		return errBackupItem
	}
	reply := loadBackupCmd(t, args)
	for _, i := range items {
		t.db = i.DB
		r, nodelist := resourceOfNodelist(string(i.Key))
		e := t.find(i.Key)
		if i.More || !nodelist || e == nil || reply.IsError() {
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

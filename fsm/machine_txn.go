package fsm

import (
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
)

// txn is the state as a write command sees it, including its own staged changes. They are committed atomically
// when the command returns, and dropped if it returns an error or panics.
type txn struct {
	view
	client     string // address and name of the client, "" if the call does not carry them
	trackingID string // client-side caching id of the caller: see [command.Call.TrackingID]
	keys       []stagedKey
	index      map[dbKey]int // position of each staged key in keys; nil while there are few
	flushed    [command.Databases]bool
	swapped    [2]int // the two databases that SWAPDB exchanges; equal if there is no swap
	events     []Event
	edits      []object.Collection        // the collections that the command is editing
	editSet    map[object.Collection]bool // the edits slice as a set, built if it is long: see [txn.edited]
	seen       lookups
	lockScript scriptRun // the memory for [lockScript.run]

	unversionedChanges
}

// unversionedChanges are the changes that a command has staged to anything but keys.
type unversionedChanges struct {
	tokens     uint64 // number of fencing tokens that this command has issued
	sessions   stagedSessions
	drained    *drainChange // ended session that starts or finishes releasing its grants; nil if none
	lockEvents []LockEvent
	audits     []audit
	receipts   []*receipt
	evicted    int64          // REF.MERGE receipts up to this cluster clock time may be missing; 0 if none
	migration  *migration     // new migration state; nil if unchanged
	restoring  *stagedRestore // new in-place restore state; nil if unchanged
	everywhere *everywhere    // new read-everywhere prefixes; nil if unchanged
	intents    Buckets        // buckets of read-everywhere keys that the rest of the entry may write
	quiet      bool           // suppress change notifications for deleted keys
	minToken   uint64         // fencing tokens issued after this command must exceed minToken

	guardedTypes guardedTypes // the new list; nil if unchanged
	seenTables   seenTables   // likewise

	watchBudget int64 // the argument of [TrimWatches], or 0
	watches     []stagedWatch
	unwatched   func(key []byte) bool // selects the keys whose WATCH registrations are dropped; nil if none

	droppedReceipts []*receipt
	keepVersions    bool // the stored keys keep their versions: see [machine.expireHolders]

	commitsOnError bool // an error reply does not drop the changes, because they record the refusal

	recordFlush bool // on commit, record the flush of [lastFlushDB] even if it was empty
	settingTime bool // on commit, set the machine's wall time to the entry's
	level       int  // on commit, raise the machine's feature level to this

	scripts        []loadedScript // scripts to add to the cache
	scriptsFlushed bool           // SCRIPT FLUSH: clear the cache before adding scripts
}

type loadedScript struct{ sha, text string }

// stagedKey is a key that a command has stored or deleted.
type stagedKey struct {
	dbKey
	old     *dict.Item[record] // the key's item before the command, even if expired
	deleted bool               // the key is deleted
	record  record
}

type dbKey struct {
	db  int
	key string
}

// fewKeys is the number of keys up to which a linear search beats a map.
const fewKeys = 8

func (t *txn) reset(m *machine, db int) {
	t.view = view{untracked: m, db: db, tx: t}
	t.client = ""
	t.trackingID = ""
	clear(t.keys)
	t.keys = t.keys[:0]
	t.index = nil
	t.swapped = [2]int{}
	t.flushed = [command.Databases]bool{}
	t.events = nil
	t.unversionedChanges = unversionedChanges{}
	clear(t.edits)
	t.edits = t.edits[:0]
	t.editSet = nil
	t.seen.reset()
}

// staged returns the command's pending change of a key, or nil.
func (t *txn) staged(db int, key []byte) *stagedKey {
	if t.index != nil {
		if i, ok := t.index[dbKey{db: db, key: string(key)}]; ok {
			return &t.keys[i]
		}
		return nil
	}
	for i := range t.keys {
		if c := &t.keys[i]; c.db == db && c.key == string(key) {
			return c
		}
	}
	return nil
}

// stage records that the command stores e under a key, or deletes the key if gone is true.
func (t *txn) stage(db int, key []byte, gone bool, e record) {
	// Grants must not depend on wall clocks, so the deadline of a key with a lock record moves to the cluster clock.
	if e.expiry().Absolute() && e.lock() != nil {
		e.setExpiry(expiry.At(t.deadline(&e)))
	}
	if c := t.staged(db, key); c != nil {
		c.deleted = gone
		c.record = e
		return
	}

	old := t.lookup(db, key)
	name := ""
	if old != nil {
		name = old.Key
	} else {
		name = string(key)
	}
	t.keys = append(t.keys, stagedKey{dbKey: dbKey{db: db, key: name}, old: old, deleted: gone, record: e})

	switch {
	case t.index != nil:
		t.index[dbKey{db: db, key: name}] = len(t.keys) - 1
	case len(t.keys) > fewKeys:
		t.index = make(map[dbKey]int, 4*fewKeys)
		for i, c := range t.keys {
			t.index[c.dbKey] = i
		}
	}
}

// putIn stores e under a key in database db, which ends any lock or semaphore on the key. References survive if
// e is a hash.
//
// A new key gets a new fencing token. So does a string that had a lock record, or its former holder could
// release the new value. Other keys keep their token.
func (t *txn) putIn(db int, key []byte, e record) {
	has := extras{expiry: e.expiry()}
	if old := t.findIn(db, key); old != nil {
		e.token = old.token
		if old.lock() != nil && old.IsString() {
			e.token = t.keyToken()
		}
		if e.IsString() {
			has.plain = old.plainLockAfter(e.Value, has.expiry)
		}
		if old.lock() != nil && old.lock().mode == references && e.Kind() == object.KindHash {
			has.lock = old.lock()
		} else {
			t.reportForced(db, key, old)
		}
	} else {
		t.notifyNew(db, key)
		e.token = t.keyToken()
	}
	e.setExtras(has)
	t.stage(db, key, false, e)
}

// replace stores e under a key, and keeps the key's deadline.
func (t *txn) replace(key []byte, e record) {
	if old := t.find(key); old != nil {
		e.more = old.more // carries the old deadline; putIn ignores the other optional fields
	}
	t.putIn(t.db, key, e)
}

// storable returns an argument as a string that a key can keep. That is a copy, except for the large argument of a
// chunked request, whose buffer nothing else uses: see [mainArgument].
func (t *txn) storable(arg []byte) string {
	main := t.untracked.mainArgument
	isMain := len(arg) == len(main) && len(arg) > 0 && &arg[0] == &main[0]
	if isMain {
		return unsafeString(arg)
	}
	return string(arg)
}

// setString stores a string with the given expiry. If the key is a lock and s is a holder's name, that is a renewal.
func (t *txn) setString(key []byte, s string, at expiry.Time) {
	if l, held := t.lockHeldBy(key, s); held {
		t.putLock(key, t.renewedBy(l, s, t.instant().ClockOf(at)))
	} else {
		e := record{Value: object.Text(s)}
		e.setExpiry(at)
		t.putIn(t.db, key, e)
	}
	t.notify(EventString, "set", key)
}

// setObject stores an object under a key, keeps the key's deadline, and emits a keyspace event. An empty object
// deletes the key.
func (t *txn) setObject(key []byte, o object.Object, event string) {
	v := object.ValueOf(o)
	class := eventClassOf(v.Kind())
	if o.Len() == 0 {
		t.notify(class, event, key)
		t.delete(key)
		return
	}
	t.replace(key, record{Value: v})
	t.notify(class, event, key)
}

// replaceObject stores an object under a key without a deadline, and emits a keyspace event. An empty object
// deletes the key.
func (t *txn) replaceObject(key []byte, o object.Object, event string) {
	if o.Len() == 0 {
		t.delete(key)
		return
	}
	e := record{Value: object.ValueOf(o)}
	t.putIn(t.db, key, e)
	t.notify(eventClassOf(e.Kind()), event, key)
}

// setExpiry changes the expiry of an existing key. One that has passed deletes the key.
func (t *txn) setExpiry(key []byte, x expiry.Time) {
	e := t.find(key)
	if e == nil {
		return
	}
	at := t.instant().ClockOf(x)
	if at != 0 && at <= t.now() {
		t.delete(key)
		return
	}
	has := extras{expiry: x, lock: e.lock(), plain: e.plainLockAfter(e.Value, x)}
	// For a lock or semaphore, the new expiry applies to the grants. The key outlives them by the lock delay.
	if has.lock != nil && e.IsString() {
		has.lock = t.expiringAt(has.lock, at)
		has.expiry = expiry.At(has.lock.freeAt())
	}
	changed := *e
	changed.setExtras(has)
	t.stage(t.db, key, false, changed)
	switch {
	case at != 0:
		t.notify(EventGeneric, "expire", key)
	case e.expiry() != 0:
		t.notify(EventGeneric, "persist", key)
	}
}

// delete deletes a key and reports whether it existed.
func (t *txn) delete(key []byte) bool {
	deleted := t.deleteIn(t.db, key)
	if deleted {
		t.notify(EventGeneric, "del", key)
	}
	return deleted
}

// deleteIn deletes a key from database db without a keyspace event, and reports whether it existed.
func (t *txn) deleteIn(db int, key []byte) bool {
	e := t.findIn(db, key)
	if e == nil {
		return false
	}
	t.reportForced(db, key, e)
	t.stage(db, key, true, record{})
	return true
}

// reportForced is called when a command such as DEL or SET removes a held key. It emits a lock event for each
// holder, and increments the lost-grant counter of the holder's session.
func (t *txn) reportForced(db int, key []byte, e *record) {
	if e.lock() == nil || e.lock().mode == completions {
		return
	}
	selected := t.db
	t.db = db
	for h := range e.lock().holders.All {
		if h.Until == 0 || h.Until >= t.now() && e.lock().mode != references { // a node list's timer is not a grant
			t.addLockEvent(lockForced, key, h, "by another command")
			t.countLoss(h.Session())
		}
	}
	t.db = selected
}

// flush deletes every key of database db, except those that a migration has copied here and that the group does not
// serve yet. They still belong to their source group, and a resource among them may be incomplete.
func (t *txn) flush(db int) {
	t.flushed[db] = true
	t.database(db).sessionKeys.sessions(t.countLoss)
	kept := t.keys[:0]
	for _, c := range t.keys {
		if c.db != db {
			kept = append(kept, c)
		}
	}
	t.keys = kept
	t.index = nil
	t.seen.reset()
	if !t.receiving() {
		return
	}
	// The commit empties the database before it stores the staged keys, so staging a key again preserves it.
	for key, e := range t.database(db).keys.Each {
		if !t.owns([]byte(key)) {
			t.stage(db, []byte(key), false, e)
		}
	}
}

// loadScript stages adding a script to the cache.
func (t *txn) loadScript(sha string, text []byte) {
	if !t.hasScript(sha) {
		t.scripts = append(t.scripts, loadedScript{sha: sha, text: string(text)})
	}
}

// flushScripts stages clearing the script cache.
func (t *txn) flushScripts() {
	t.scripts = nil
	t.scriptsFlushed = true
}

// keepScripts drops all staged changes except scripts: as in Redis, EVAL caches a script even if it fails.
func (t *txn) keepScripts() {
	t.finishEdit(false)
	clear(t.keys)
	t.keys = t.keys[:0]
	t.index = nil
	t.flushed = [command.Databases]bool{}
	t.tokens = 0
	t.events = nil
	t.sessions = stagedSessions{}
	t.drained = nil
	t.lockEvents = nil
	t.audits = nil
	t.migration = nil
	t.receipts = nil
	t.droppedReceipts = nil
	t.evicted = 0
	t.watchBudget = 0
	t.watches = nil
	t.unwatched = nil
}

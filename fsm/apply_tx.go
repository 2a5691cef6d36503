package fsm

import (
	"phonond/fsm/errtext"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// view is the state as a read command sees it: one database at the current cluster clock. Expired keys are
// invisible, even if they have not been deleted yet.
type view struct {
	// untracked is the machine. Commands reach it through the methods in machine_readset.go, which record what a
	// fork has read.
	untracked *machine
	db        int
	tx        *txn       // set while a log entry is applied, nil for a read that is not in the log
	local     *localRead // records the keys looked up; set only by [Keys.ReadLocal]
	elapsed   int64      // ms since the last entry: see [view.current]
}

// now returns the cluster clock in ms.
func (v *view) now() int64 { return v.untracked.clock + v.elapsed }

// current returns a view whose clock includes the time since the last entry, for reads that report ages without
// the cost of a log entry. A read that shares an entry with a write keeps the entry's clock, because its reply is
// replicated.
func (v *view) current() *view {
	if v.tx != nil {
		return v
	}
	m := v.machine()
	return &view{untracked: m, db: v.db, elapsed: m.estimatedClock() - m.clock}
}

func (m *machine) estimatedClock() int64 {
	if m.cfg.Now == nil {
		return m.clock
	}
	return max(m.cfg.Now(), m.clock)
}

// wallNow returns the cluster wall time in Unix ms, for TIME and absolute times such as EXPIREAT's. Never use
// it to decide whether a TTL or a grant has expired.
func (v *view) wallNow() int64 { return v.untracked.wall }

// instant returns both clocks as of the last entry.
func (v *view) instant() expiry.Instant { return v.untracked.instant() }

// deadline returns when a key expires on the cluster clock, or 0 for never.
func (v *view) deadline(e *record) int64 { return v.instant().ClockOf(e.expiry()) }

// find returns the record of a key in the selected database, or nil.
func (v *view) find(key []byte) *record { return v.findIn(v.db, key) }

// findIn returns the record of a key in database db, or nil.
func (v *view) findIn(db int, key []byte) *record {
	if v.tx != nil {
		if c := v.tx.staged(db, key); c != nil {
			if c.deleted {
				return nil
			}
			return &c.record
		}
	}
	if n := v.lookup(db, key); n != nil && !v.expired(&n.Val) {
		return &n.Val
	}
	return nil
}

// lookup returns a key's item as of the start of the command, even if expired, or nil. It caches the last
// result, because a command usually writes the key that it has just read.
func (v *view) lookup(db int, key []byte) *dict.Item[record] {
	t := v.tx
	switch {
	case t == nil:
		n := v.untracked.ks[db].keys.Get(key)
		if v.local != nil {
			v.local.record(v.untracked, db, key, n)
		}
		return n
	case t.flushed[db]:
		return nil
	case !t.seen.valid || t.seen.db != db || string(t.seen.key) != string(key):
		t.seen.db = db
		t.seen.key = key
		t.seen.valid = true
		t.seen.item = v.untracked.ks[db].keys.Get(key)
		v.readsKey(db, key, t.seen.item)
	}
	return t.seen.item
}

// get returns the object of type T under a key, or T's zero value if the key does not exist. ok is
// false if the key holds another type.
func get[T object.Object](v *view, key []byte) (obj T, ok bool) {
	e := v.find(key)
	if e == nil {
		return obj, true
	}
	obj, ok = e.Object().(T)
	return obj, ok
}

// with adapts f to a read command handler. f gets the value of the first key, or T's zero value if the key does
// not exist. A key of another type yields WRONGTYPE.
func with[T object.Object](f func(obj T, args [][]byte) resp.Value) readFunc {
	return func(v *view, args [][]byte) resp.Value {
		if obj, ok := get[T](v, args[1]); ok {
			return f(obj, args)
		}
		return resp.ErrWrongType
	}
}

// withTx is like the function [with], but returns a write command handler.
func withTx[T object.Object](f func(t *txn, obj T, args [][]byte) resp.Value) writeFunc {
	return func(t *txn, args [][]byte) resp.Value {
		if obj, ok := get[T](&t.view, args[1]); ok {
			return f(t, obj, args)
		}
		return resp.ErrWrongType
	}
}

// removeElementsCmd returns the handler of HDEL, SREM and similar commands, which remove the named elements. If
// any are removed, the handler emits the given keyspace event.
func removeElementsCmd[T interface {
	editable[T]
	Delete(name []byte) bool
}](event string) writeFunc {
	return withTx(func(t *txn, obj T, args [][]byte) resp.Value {
		obj = edit(t, obj)
		n := 0
		for _, name := range args[2:] {
			if obj.Delete(name) {
				n++
			}
		}
		if n > 0 {
			t.setObject(args[1], obj, event)
		}
		return resp.Int(n)
	})
}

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
	// seen caches the result of the last key lookup.
	seen struct {
		valid bool
		db    int
		key   []byte
		item  *dict.Item[record]
	}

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
	evicted    int64          // REF.MERGE retry records up to this cluster clock time may be evicted; 0 if none
	migration  *migration     // new migration state; nil if unchanged
	restoring  *stagedRestore // new in-place restore state; nil if unchanged
	everywhere *everywhere    // new read-everywhere prefixes; nil if unchanged
	intents    Buckets        // buckets of read-everywhere keys that the rest of the entry may write
	quiet      bool           // suppress change notifications for deleted keys
	minToken   uint64         // fencing tokens issued after this command must exceed minToken

	watches   []stagedWatch
	unwatched func(key []byte) bool // selects the keys whose registrations are dropped; nil if none

	droppedReceipts []*receipt
	keepVersions    bool // the stored keys keep their versions: see [machine.expireHolders]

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
	t.seen.valid = false
	t.seen.item = nil
}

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

func (t *txn) stage(db int, key []byte, gone bool, e record) {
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
	case len(t.keys) <= fewKeys:
		return
	default:
		t.index = make(map[dbKey]int, 4*fewKeys)
		for i, c := range t.keys {
			t.index[c.dbKey] = i
		}
	}
	t.index[dbKey{db: db, key: name}] = len(t.keys) - 1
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
			has.plain = old.plainLockAfter(e.Str(), has.expiry)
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

// storable returns an argument as a string that a key can keep.
func (t *txn) storable(arg []byte) string {
	if main := t.untracked.mainArgument; len(arg) == len(main) && len(arg) > 0 && &arg[0] == &main[0] {
		return unsafeString(arg)
	}
	return string(arg)
}

// setString stores a string with the given expiry. If the key is a lock and s is its owner, that is a renewal.
func (t *txn) setString(key []byte, s string, at expiry.Time) {
	if l, held := t.lockHeldBy(key, s); held {
		t.putLock(key, *l.endAt(t.instant().ClockOf(at)))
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
	has := extras{expiry: x, lock: e.lock(), plain: e.plainLockAfter(e.Str(), x)}
	if has.lock != nil && e.IsString() {
		has.lock = has.lock.endAt(at)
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
	back := t.db
	t.db = db
	for h := range e.lock().holders.All {
		if h.Until == 0 || h.Until >= t.now() && e.lock().mode != references { // a node list's timer is not a grant
			t.addLockEvent(lockForced, key, h, "by another command")
			t.countLoss(h.Session())
		}
	}
	t.db = back
}

// flush deletes every key of database db, except those that a migration has loaded and not opened yet. They still
// belong to their source, and a resource among them may be incomplete.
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
	t.seen.valid = false
	if !t.receiving() {
		return
	}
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
	t.watches = nil
	t.unwatched = nil
}

// commit applies the staged changes to the state and adds them to the digest.
func (t *txn) commit() {
	m, shared := t.untracked, false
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
		m.sum.stored(c.db, c.key, &c.record)
		m.keyChanged(c.db, c.key, c.old, false, t.trackingID)
	}
	if shared {
		m.sharedVersion = m.version
	}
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
	if t.migration != nil {
		t.commitMigration()
	}
	if t.restoring != nil {
		t.commitRestore()
	}
	if t.everywhere != nil {
		m.everywhere = *t.everywhere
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

// keyChanged reports a stored or deleted key to its watchers and to the hooks in [Config]. old is its previous item, or
// nil. by is the [command.Call.Mark] of the writing client.
func (m *machine) keyChanged(db int, key string, old *dict.Item[record], gone bool, by string) {
	m.touchWatch(db, key, gone)
	if m.cfg.Changed != nil {
		m.cfg.Changed(db, key, by)
	}
	if m.cfg.Changes != nil && (old != nil || !gone) {
		m.feedChange(m.cfg.Changes, db, key, old)
	}
}

// run executes a command. A panic drops the command's changes and yields an error reply on every replica;
// otherwise all replicas would crash on this entry, again after every restart. Missing write intents also drop
// the changes, and are listed in m.missing.
func (m *machine) run(cmd *commandDef, c *command.Call) (reply resp.Value) {
	m.missing = nil
	if !cmd.ArityOK(len(c.Args)) {
		return resp.ErrArity(cmd.Name)
	}
	if !m.atomic && m.fenced(cmd, c) { // transactions and scripts were already checked for keys under restore
		return ErrRestoring
	}
	t := &m.tx
	t.reset(m, c.DB)
	t.client, t.trackingID = c.Sender(), c.TrackingID()
	defer func() {
		if p := recover(); p != nil {
			t.finishEdit(false)
			m.onPanic(cmd.Name, p)
			reply = resp.ErrInternal
		}
	}()
	if cmd.Write == nil {
		return cmd.Read(&t.view, c.Args)
	}
	reply = cmd.Write(t, c.Args)
	if reply.IsError() {
		t.keepScripts()
	}
	if m.checksIntents() {
		m.missing = t.missingIntents()
		if m.missing != nil {
			t.finishEdit(false)
			return errtext.NoIntent // reaches the client only if an earlier call of the request has written
		}
	}
	t.commit()
	return reply
}

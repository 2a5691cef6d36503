package fsm

import (
	"bytes"

	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/object"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// ReadSet records what one request reads on a fork, for optimistic concurrency control. The leader runs a script on a
// fork, a private copy of the state as the next entry will find it, and logs only its effects. Other writes may reach
// the log first, so replicas apply the effects only if the keys that were read still have the same versions.
//
// Only keys can be validated in that way. Everything else is unversioned: the token counter, sessions, receipts, the
// journal, and any state that is added later. A command can reach it only through [view.machine], which makes the
// request exclusive.
//
// The replies of an exclusive request hold only for the exact state of its fork. Its effects must therefore go into the
// entry for which the fork was made.
type ReadSet struct {
	keys      []command.KeyVersion
	seen      map[dbKey]struct{} // the keys, as a set
	everyKey  bool               // any change of any key is a conflict
	exclusive bool               // the request has read unversioned state
	pinned    bool               // see [ReadSet.Pin]
	unlogged  bool               // a key had a version that only the fork has assigned

	stateVersion  uint64 // the fork's state version before the request
	loggedVersion uint64 // the last version that a log entry has assigned
}

func (m *machine) Track(r *ReadSet) {
	m.reads = r
	r.stateVersion = m.version
	r.loggedVersion = m.loggedVersion
}

// Exclusive reports whether the request has read unversioned state.
func (r *ReadSet) Exclusive() bool { return r.exclusive }

// Pin records that the outcome of a command depends on the clock, or on a script's absence. A later entry could not
// validate that, and would apply the command with another result than its client was told. Unlike an exclusive request,
// a pinned one can share its fork and its entry with others.
func (r *ReadSet) Pin() { r.pinned = true }

// Pinned reports whether the request is valid only in the entry for which its fork was made, however often it runs.
func (r *ReadSet) Pinned() bool { return r.exclusive || r.pinned }

// ValidLater reports whether the request can still be validated if it misses the entry for which its fork was made.
//
// It cannot if it has read a version that only the fork has assigned, for an earlier request or an expiry. Versions
// come from a counter. If that write never reaches the log, a different one gets the same version, and the check could
// pass for a value that the request has not seen.
func (r *ReadSet) ValidLater() bool {
	if r.everyKey && (r.stateVersion != r.loggedVersion || r.stateVersion == 0) { // a request cannot depend on version 0
		return false
	}
	return !r.Pinned() && !r.unlogged
}

// Guard makes req conditional on the read set.
func (r *ReadSet) Guard(req *oplog.Request) {
	req.Reads = append(r.keys[:len(r.keys):len(r.keys)], req.Reads...)
	if r.everyKey {
		req.StateVersion = r.stateVersion
	}
}

// IsExclusive reports whether a command makes its request exclusive on a fork, whatever it reads. That holds for the
// commands that scripts may not call, except those that run or load scripts. Only such commands reveal the fencing
// token or version of a key, which differ between a fork and a later entry.
func IsExclusive(spec *command.Spec) bool {
	return spec.Flags&(command.NoScript|command.Internal) != 0 && spec.Group != "scripting"
}

// noteCommand records what a command reads by its spec. r may be nil.
func (r *ReadSet) noteCommand(spec *command.Spec, args [][]byte) {
	if r == nil {
		return
	}
	r.exclusive = r.exclusive || IsExclusive(spec)
	r.everyKey = r.everyKey || r.exclusive || spec.Has(command.EveryKey) ||
		spec.Patterns != nil && len(spec.Patterns(args)) > 0
}

// readsKey records that a command has looked up a key, and found n. A write looks its key up too.
func (v *view) readsKey(db int, key []byte, n *dict.Item[record]) {
	r := v.untracked.reads
	if r == nil || r.everyKey {
		return
	}
	if _, ok := r.seen[dbKey{db: db, key: string(key)}]; ok {
		return
	}
	if r.seen == nil {
		r.seen = map[dbKey]struct{}{}
	}
	read := command.KeyVersion{DB: db, Key: bytes.Clone(key)}
	if n != nil && !v.expired(&n.Val) {
		read.Version = n.Val.revision.version()
	}
	r.seen[dbKey{db: db, key: string(key)}] = struct{}{}
	r.keys = append(r.keys, read)
	r.unlogged = r.unlogged || read.Version > r.loggedVersion
}

// readsUnversioned records that a command depends on unversioned state.
func (v *view) readsUnversioned() {
	if r := v.untracked.reads; r != nil {
		r.exclusive = true
		r.everyKey = true
	}
}

// pin calls [ReadSet.Pin] on a fork.
func (v *view) pin() {
	if r := v.untracked.reads; r != nil {
		r.Pin()
	}
}

// machine returns the whole state. On a fork, it makes the request exclusive.
func (v *view) machine() *machine {
	v.readsUnversioned()
	return v.untracked
}

// database returns all keys of a database. On a fork, any write then conflicts with the request.
func (v *view) database(db int) *database {
	if r := v.untracked.reads; r != nil {
		r.everyKey = true
	}
	return &v.untracked.ks[db]
}

// The following methods reach the machine without a record. Each states why that is safe.

// hasher returns the hash function of keys, which never changes.
func (v *view) hasher() dict.Hasher { return v.untracked.hasher() }

// expired reports whether a key has expired. That depends on the clock, but a key that expires before the request's
// entry also changes its version, so validation notices it.
func (v *view) expired(e *record) bool { return v.untracked.expired(e) }

// inScript reports whether a script has made the call, which does not depend on the state.
func (v *view) inScript() bool { return v.untracked.scripted }

// extend appends to a string. It uses the machine only for spare buffers, which do not affect the result.
func (t *txn) extend(s *object.Value, more []byte) object.Value {
	return t.untracked.appendBuffers.extend(&t.view, s, more)
}

// owns reports whether the group serves a key. A key that it ceases to serve stays listed until it is deleted, and a
// caller that gets false must consult [view.machine].
func (v *view) owns(key []byte) bool { return v.untracked.migration.has(v.untracked.cfg.Group, key) }

// receiving reports whether a migration may have loaded keys that the group does not serve yet. The answer matters only
// if there are such keys, and loading one changes the state version.
func (v *view) receiving() bool { return v.untracked.migration.receiving() }

// cachedScripts is for finding a script's text. A SHA1 identifies the text, so a SCRIPT FLUSH while the script runs
// cannot change its result. The reply NOSCRIPT needs [view.pin].
func (v *view) cachedScripts() *scripts { return v.untracked.scripts }

// keyToken returns a new fencing token to store with a key. The entry issues its own when it applies the effect, and
// only exclusive commands reveal it: see [IsExclusive].
func (t *txn) keyToken() uint64 {
	t.tokens++
	return t.untracked.token(t.tokens)
}

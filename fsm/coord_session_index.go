package fsm

import (
	"strings"

	"github.com/tidwall/btree"

	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/holder"
)

// sessionKeys indexes the grants in one database by session. Under the empty session id it lists the resources
// whose pending payloads no process has claimed. It is derived from the keys, so snapshots omit it.
type sessionKeys struct{ tree *btree.BTreeG[sessionKey] }

type sessionKey struct {
	session, key string
	token        uint64
}

func newSessionKeys() sessionKeys {
	before := func(a, b sessionKey) bool {
		if c := strings.Compare(a.session, b.session); c != 0 {
			return c < 0
		}
		if c := strings.Compare(a.key, b.key); c != 0 {
			return c < 0
		}
		return a.token < b.token
	}
	return sessionKeys{btree.NewBTreeGOptions(before, btree.Options{NoLocks: true})}
}

func (o sessionKeys) clone() sessionKeys { return sessionKeys{o.tree.Copy()} }

// each calls f for each grant of a session, in the order of keys and tokens, until f returns false.
func (o sessionKeys) each(session string, f func(key string, token uint64) bool) {
	o.tree.Ascend(sessionKey{session: session}, func(k sessionKey) bool {
		return k.session == session && f(k.key, k.token)
	})
}

// sessions calls f for each session that holds a key. It does not visit their grants.
func (o sessionKeys) sessions(f func(session string)) {
	for last, found := "", true; found; {
		found = false
		// Appending a zero byte gives the lowest id above last, so this seeks to the next session.
		o.tree.Ascend(sessionKey{session: last + "\x00"}, func(k sessionKey) bool {
			last, found = k.session, true
			return false
		})
		if found {
			f(last)
		}
	}
}

// replace updates the index after a key's record has changed from old to e. A nil record means that
// there is no such key.
func (o sessionKeys) replace(key string, old, e *record) {
	var before, after holder.Set
	if old != nil && old.lock() != nil {
		before = old.lock().holders
		if old.lock().abandoned() {
			o.tree.Delete(sessionKey{key: key})
		}
	}
	if e != nil && e.lock() != nil {
		after = e.lock().holders
		if e.lock().abandoned() {
			o.tree.Set(sessionKey{key: key})
		}
	}
	before.Diff(after, func(was, is *holder.Holder) {
		if was != nil && is != nil && was.Session() == is.Session() {
			return
		}
		if was != nil && was.Session() != "" {
			o.tree.Delete(sessionKey{session: was.Session(), key: key, token: was.Token})
		}
		if is != nil && is.Session() != "" {
			o.tree.Set(sessionKey{session: is.Session(), key: key, token: is.Token})
		}
	})
}

// abandoned reports whether the key holds pending payloads (completions) that no process is storing.
func (l *lock) abandoned() bool { return l.mode == completions && l.holders.Len() == 0 }

// firstExpiry returns the time of the cluster clock at which the first grant expires. It returns 0
// if no grant expires, or if the key itself expires at that time or earlier.
func (e *record) firstExpiry() int64 {
	if e.lock() == nil {
		return 0
	}
	first := e.lock().holders.FirstExpiry()
	if first != 0 && e.expiry() != 0 && expiry.At(first) >= e.expiry() {
		return 0
	}
	return first
}

package fsm

import (
	"unique"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
)

// plainLock records which client stored a string with SET NX, SETNX or a lock script, and when. Clients use
// these commands for locking, but also for millions of keys that are not locks, so the struct is small and
// interns the client string. A stored plainLock is immutable.
type plainLock struct {
	client   unique.Handle[string] // address and name of the client that stored the string
	since    int64                 // cluster clock in ms when the string was stored
	renewals int64
}

// plainLockBytes is the memory of a plainLock.
const plainLockBytes = 24

// setLogsClient reports whether a SET call has NX, and is therefore logged with the client's address and name.
func setLogsClient(args [][]byte) bool {
	for _, a := range args[min(len(args), 3):] {
		if cmdarg.Is(a, "NX") {
			return true
		}
	}
	return false
}

// alwaysLogsClient makes every call of a command carry the client's address and name into the log.
func alwaysLogsClient([][]byte) bool { return true }

// setPlainLock stores a string under a key that does not exist, and records which client has sent
// the call.
func (t *txn) setPlainLock(key []byte, s string, at expiry.Time) {
	t.setString(key, s, 0) // the expiry is set below, so that the extras are allocated once
	e := *t.find(key)
	e.setExtras(extras{expiry: at, plain: &plainLock{client: unique.Make(t.client), since: t.now()}})
	t.stage(t.db, key, false, e)
}

// plainLockAfter returns the key's plainLock after a command stores the string s with the given deadline; e is
// the previous record. The string names the lock's owner, so changing it drops the plainLock. Replacing one
// deadline with another counts as a renewal.
func (e *record) plainLockAfter(s object.Value, at expiry.Time) *plainLock {
	if e.plain() == nil || e.Str() != s.Str() {
		return nil
	}
	if e.expiry() == 0 || at == 0 {
		return e.plain() // the first EXPIRE after SETNX is a part of locking, not a renewal
	}
	k := *e.plain()
	k.renewals++
	return &k
}

// plainHolder returns the implicit holder of a string without a lock record. It does not set the holder's expiry.
func (e *record) plainHolder() holder.Holder {
	h := holder.Holder{Owner: e.Str(), Token: e.token, Holds: 1}
	if e.plain() != nil {
		h.SetInternedClient(e.plain().client)
		h.Since = e.plain().since
		h.Renewals = e.plain().renewals
	}
	return h
}

func encodePlainLock(e *codec.Encoder, k *plainLock) {
	e.Text(k.client.Value())
	e.Varint(k.since)
	e.Varint(k.renewals)
}

func decodePlainLock(d *codec.Decoder) *plainLock {
	return &plainLock{client: unique.Make(d.Text()), since: d.Varint(), renewals: d.Varint()}
}

func (d *digest) plainLock(k *plainLock) {
	d.string(k.client.Value())
	d.number(uint64(k.since))
	d.number(uint64(k.renewals))
}

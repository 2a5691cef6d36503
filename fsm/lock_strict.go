package fsm

import (
	"slices"
	"strconv"

	"phonond/redisproto/resp"
)

// Stricter variants that replace LOCK.FORCE, LOCK.RENEW and LOCK.RELEASE in the log from feature level 5: see
// [command.Spec.Strict]. The originals keep their behaviour, because old logs contain them.
const (
	lockRevoke = "lock.revoke"
	lockExtend = "lock.extend"
	lockUnlock = "lock.unlock"
)

func strictForce(bool) string { return lockRevoke }

// strictRenew stops a user without read access from renewing a plain string, which would turn it into a lock
// record and expose its value as the owner.
func strictRenew(mayRead bool) string {
	if mayRead {
		return ""
	}
	return lockExtend
}

// strictRelease stops a user without read access from deleting an ordinary string by guessing its token.
func strictRelease(mayRead bool) string {
	if mayRead {
		return ""
	}
	return lockUnlock
}

// isData reports whether a key holds an ordinary string that is not used as a lock.
func (v *View) isData(key []byte) bool {
	e := v.plainString(key)
	return e != nil && !usedAsLock(string(key), e.str(), e.plain() != nil)
}

// plainString returns the record of a key if it is a string without a lock record, else nil.
func (v *View) plainString(key []byte) *record {
	if e := v.find(key); e != nil && e.isString() && e.lock() == nil {
		return e
	}
	return nil
}

// withoutValue returns a holder as EVENTS shows it: the owner is blanked if it is the value of a plain string.
func (v *View) withoutValue(key []byte, h *holder) *holder {
	if v.plainString(key) == nil {
		return h
	}
	hidden := *h
	hidden.owner = ""
	return &hidden
}

func revokeCmd(t *Tx, args [][]byte) resp.Value {
	if reply, ok := revokeRefuse(&t.View, args); ok {
		return reply
	}
	return t.force(args, t.plainString(args[1]) == nil)
}

func revokeRefuse(v *View, args [][]byte) (resp.Value, bool) {
	if v.isData(args[1]) {
		return errNoLock, true
	}
	return forceRefuse(v, args)
}

func extendCmd(t *Tx, args [][]byte) resp.Value {
	if reply, ok := extendRefuse(&t.View, args); ok {
		return reply
	}
	return renewCmd(t, args)
}

func extendRefuse(v *View, args [][]byte) (resp.Value, bool) {
	if reply, ok := renewRefuse(v, args); ok {
		return reply, true
	}
	return resp.Int(0), v.plainString(args[1]) != nil
}

// withoutData returns the arguments of LOCK.RELEASE without those additional keys that hold ordinary strings.
func (v *View) withoutData(args [][]byte) [][]byte {
	return slices.Concat(args[:3], slices.DeleteFunc(slices.Clone(releaseKeys(args)), v.isData))
}

func unlockCmd(t *Tx, args [][]byte) resp.Value {
	if args = t.withoutData(args); !t.isData(args[1]) {
		return releaseCmd(t, args)
	}
	if len(args) > 3 { // the first lock was lost, but the others are still released
		if reply := releaseCmd(t, slices.Concat(args[:1], args[3:4], args[2:3], args[4:])); reply.IsError() {
			return reply
		}
	}
	return resp.Null
}

func unlockRefuse(v *View, args [][]byte) (resp.Value, bool) {
	if args = v.withoutData(args); v.isData(args[1]) {
		return resp.Null, len(args) == 3
	}
	return releaseRefuse(v, args)
}

// maxOwner is the limit for the name of an owner or a process, in bytes.
const maxOwner = 4096

// longerThan returns an error text if arg exceeds limit bytes, and "" otherwise.
func longerThan(limit int, what string, arg []byte) string {
	if len(arg) <= limit {
		return ""
	}
	return "ERR " + what + " is longer than " + strconv.Itoa(limit) + " bytes"
}

// claimTooLong checks the length of the owner name in LOCK.ACQUIRE, LOCK.MULTI and SEM.ACQUIRE.
func claimTooLong(args [][]byte) string {
	at := 2
	if is(args[0], "LOCK.MULTI") {
		n, ok := parseCount(args[1])
		if !ok || n < 1 || n >= int64(len(args)-2) {
			return "" // the command itself rejects an invalid numkeys
		}
		at += int(n)
	}
	return longerThan(maxOwner, "the owner", args[at])
}

// processTooLong checks the length of the process name in commands that store it. Commands that only look a
// name up must accept the longer names that older releases stored.
func processTooLong(args [][]byte) string { return longerThan(maxOwner, "the process", args[2]) }

func reasonTooLong(args [][]byte) string { return longerThan(maxMeta, "REASON", args[len(args)-1]) }

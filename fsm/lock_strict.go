package fsm

import (
	"strconv"

	"phonond/redisproto/resp"
)

// The internal commands that replace others from feature level 5 on: see [command.Spec.Strict]. The commands that they replace
// keep their effect, because old logs have them.
const (
	lockRevoke = "lock.revoke"
	lockExtend = "lock.extend"
)

func strictForce(bool) string { return lockRevoke }

// strictRenew keeps a user from reading a string by renewing it, which makes it a native lock with the value as its owner.
func strictRenew(mayRead bool) string {
	if mayRead {
		return ""
	}
	return lockExtend
}

// plainString returns the record of a key if it is a string without a lock record, else nil.
func (v *View) plainString(key []byte) *record {
	if e := v.find(key); e != nil && e.isString() && e.lock() == nil {
		return e
	}
	return nil
}

// withoutValue returns the holder of a key as EVENTS shows it: without the owner if that is the value of a plain string.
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
	if e := v.plainString(args[1]); e != nil && !usedAsLock(string(args[1]), e.str(), e.plain() != nil) {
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

// maxOwner is the limit for the name of an owner or a process, in bytes.
const maxOwner = 4096

// longerThan returns the error for an argument above its limit, else "".
func longerThan(limit int, what string, arg []byte) string {
	if len(arg) <= limit {
		return ""
	}
	return "ERR " + what + " is longer than " + strconv.Itoa(limit) + " bytes"
}

// claimTooLong checks the owner of LOCK.ACQUIRE, LOCK.MULTI and SEM.ACQUIRE.
func claimTooLong(args [][]byte) string {
	at := 2
	if is(args[0], "LOCK.MULTI") {
		n, ok := parseCount(args[1])
		if !ok || n < 1 || n >= int64(len(args)-2) {
			return "" // the command refuses that
		}
		at += int(n)
	}
	return longerThan(maxOwner, "the owner", args[at])
}

// processTooLong checks the commands that store the name of a process. The others must still find a longer one of an older release.
func processTooLong(args [][]byte) string { return longerThan(maxOwner, "the process", args[2]) }

func reasonTooLong(args [][]byte) string { return longerThan(maxMeta, "REASON", args[len(args)-1]) }

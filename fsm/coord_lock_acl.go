package fsm

import (
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/holder"
	"phonond/redisproto/resp"
)

// The state machine treats any string as a lock whose owner is its value. Clients must see only strings that were used
// as locks, and their values only with read access to the key. The client's node filters the replies, so that logged
// replies stay unchanged, and nothing leaks whichever node leads.

// usedAsLock reports whether a string without a lock record counts as a lock. ifAbsent is true if it was stored
// by SET NX or similar: see [plainLock].
func usedAsLock(key, value string, ifAbsent bool) bool {
	return len(value) <= maxOwner && (ifAbsent || strings.HasSuffix(key, ".lock"))
}

// FilterLocks redacts a reply to LOCK.INFO, SEM.INFO, LOCK.LIST, LOCK.TOP, LOCK.AUDIT or REF.RECORDS for a client.
// mayRead reports whether the client may read a key. reply is not modified, because the machine may have cached it for
// retries.
func FilterLocks(name string, args [][]byte, reply resp.Value, mayRead func(key string) bool) resp.Value {
	if reply.IsError() || len(reply.Elems) == 0 {
		return reply
	}
	listed := func(l resp.Value) (resp.Value, bool) { return filterLock(l.Field("key").Str, l, mayRead) }
	switch name {
	case "lock.list":
		return resp.List(reply.Elems[0], filterList(reply.Elems[1], listed))
	case "lock.top":
		client := clientOption(args)
		return filterList(reply, func(l resp.Value) (resp.Value, bool) {
			l, ok := listed(l)
			if !ok || client.Text == "" {
				return l, ok
			}
			return client.filterReply(l) // filter again after redaction, or the option could probe hidden values
		})
	case refRecords:
		return filterList(reply, func(row resp.Value) (resp.Value, bool) {
			return row, mayRead(row.Field("resource").Str)
		})
	case "lock.audit": // a stored audit record may hold the value of any string
		return filterList(reply, func(a resp.Value) (resp.Value, bool) {
			if !mayRead(a.Field("key").Str) {
				a = withField(a, "owner", resp.Str(""))
			}
			return a, true
		})
	}
	if l, ok := filterLock(string(args[1]), reply, mayRead); ok {
		return l
	}
	return errtext.NotLock
}

// filterLock redacts a lock description: it hides the value unless the client may read the key. ok is false if
// the key is an ordinary string.
func filterLock(key string, l resp.Value, mayRead func(key string) bool) (_ resp.Value, ok bool) {
	holders := l.Field("holders").Elems
	if len(holders) == 0 || l.Field("native").Int == 1 {
		return l, true
	}
	h := holders[0]
	setIfAbsent := h.Field("held-ms").Int != -1 // only SET NX and similar record when they stored a string
	if !usedAsLock(key, h.Field("owner").Str, setIfAbsent) {
		return l, false
	}
	if !mayRead(key) {
		l = withField(l, "holders", resp.List(withField(h, "owner", resp.Str(""))))
	}
	return l, true
}

func filterList(list resp.Value, filter func(resp.Value) (_ resp.Value, keep bool)) resp.Value {
	kept := make([]resp.Value, 0, len(list.Elems))
	for _, v := range list.Elems {
		if v, keep := filter(v); keep {
			kept = append(kept, v)
		}
	}
	list.Elems = kept
	return list
}

// withField returns a copy of a map reply with one field replaced.
func withField(pairs resp.Value, name string, v resp.Value) resp.Value {
	pairs.Elems = slices.Clone(pairs.Elems)
	for i := 0; i+1 < len(pairs.Elems); i += 2 {
		if pairs.Elems[i].Str == name {
			pairs.Elems[i+1] = v
		}
	}
	return pairs
}

// clientOption returns the option CLIENT or HOLDER of a valid call of LOCK.TOP.
func clientOption(args [][]byte) (f clientFilter) {
	for i := 1; i+1 < len(args); i += 2 {
		if cmdarg.Is(args[i], "CLIENT") || cmdarg.Is(args[i], "HOLDER") {
			f = clientFilter{Text: string(args[i+1]), Exact: cmdarg.Is(args[i], "HOLDER")}
		}
	}
	return f
}

// filterReply reports whether the client is among the holders or waiters in a lock description. An exact filter also
// removes all other clients from the description.
func (f clientFilter) filterReply(l resp.Value) (_ resp.Value, involved bool) {
	// A lock with a lock record ("native") is never redacted, so the leader's match stands. It could not be repeated
	// here anyway, because the description may list only some of the holders.
	if !f.Exact && l.Field("native").Int == 1 {
		return l, true
	}
	for _, field := range []string{"holders", "queue"} {
		own := filterList(l.Field(field), func(c resp.Value) (resp.Value, bool) {
			return c, f.matches(c.Field("owner").Str, c.Field("session").Str, c.Field("client").Str)
		})
		involved = involved || len(own.Elems) > 0
		if f.Exact {
			l = withField(l, field, own)
		}
	}
	return l, involved
}

// Stricter variants that replace LOCK.FORCE, LOCK.RENEW and LOCK.RELEASE in the log: see [command.Spec.Strict].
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

// isOrdinaryString reports whether a key holds an ordinary string that is not used as a lock.
func (v *view) isOrdinaryString(key []byte) bool {
	e := v.plainString(key)
	return e != nil && !usedAsLock(string(key), e.Str(), e.plain() != nil)
}

// plainString returns the record of a key if it is a string without a lock record, else nil.
func (v *view) plainString(key []byte) *record {
	if e := v.find(key); e != nil && e.IsString() && e.lock() == nil {
		return e
	}
	return nil
}

// withoutValue returns a holder for EVENTS, with the owner blanked if it would reveal a plain string's value.
func (v *view) withoutValue(key []byte, h *holder.Holder) *holder.Holder {
	if v.plainString(key) == nil {
		return h
	}
	hidden := *h
	hidden.Owner = ""
	return &hidden
}

// revokeCmd implements LOCK.REVOKE key token [REASON text].
func revokeCmd(t *txn, args [][]byte) resp.Value {
	return t.force(args, t.plainString(args[1]) == nil)
}

// revokeNoOp is the precheck of LOCK.REVOKE key token [REASON text].
func revokeNoOp(v *view, args [][]byte) (resp.Value, bool) {
	if v.isOrdinaryString(args[1]) {
		return errtext.NotLock, true
	}
	return forceNoOp(v, args)
}

// extendNoOp is the precheck of LOCK.EXTEND key token milliseconds.
func extendNoOp(v *view, args [][]byte) (resp.Value, bool) {
	if reply, ok := renewNoOp(v, args); ok {
		return reply, true
	}
	return resp.Int(0), v.plainString(args[1]) != nil
}

// withoutOrdinaryStrings returns the arguments of LOCK.RELEASE, minus any additional keys that hold ordinary strings.
func (v *view) withoutOrdinaryStrings(args [][]byte) [][]byte {
	return slices.Concat(args[:3], slices.DeleteFunc(slices.Clone(releaseKeys(args)), v.isOrdinaryString))
}

// unlockCmd implements LOCK.UNLOCK key token [key ...].
func unlockCmd(t *txn, args [][]byte) resp.Value {
	args = t.withoutOrdinaryStrings(args)
	if !t.isOrdinaryString(args[1]) {
		return releaseCmd(t, args)
	}
	if len(args) > 3 { // the first key is not a lock, but the additional keys are still released
		name, token, others := args[0], args[2], args[3:]
		withoutFirst := slices.Concat([][]byte{name, others[0], token}, others[1:])
		if reply := releaseCmd(t, withoutFirst); reply.IsError() {
			return reply
		}
	}
	return resp.Null
}

func unlockNoOp(v *view, args [][]byte) (resp.Value, bool) {
	args = v.withoutOrdinaryStrings(args)
	if v.isOrdinaryString(args[1]) {
		return resp.Null, len(args) == 3
	}
	return releaseNoOp(v, args)
}

// maxOwner is the maximum length of an owner or process name, in bytes.
const maxOwner = 4096

// longerThan returns an error text if arg exceeds limit bytes, and "" otherwise.
func longerThan(limit int, what string, arg []byte) string {
	if len(arg) <= limit {
		return ""
	}
	return "ERR " + what + " is too long (limit " + strconv.Itoa(limit) + " bytes)"
}

// claimTooLong checks the length of the owner name in LOCK.ACQUIRE, LOCK.MULTI and SEM.ACQUIRE.
func claimTooLong(args [][]byte) string {
	at := 2
	if cmdarg.Is(args[0], "LOCK.MULTI") {
		n, ok := cmdarg.ParseCount(args[1])
		if !ok || n < 1 || n >= int64(len(args)-2) {
			return "" // the command itself rejects an invalid numkeys
		}
		at += int(n)
	}
	return longerThan(maxOwner, "the owner name", args[at])
}

// processTooLong checks the length of the process name in commands that store it. Commands that only look a name up
// must accept longer ones, which stored data may have.
func processTooLong(args [][]byte) string { return longerThan(maxOwner, "the process name", args[2]) }

func reasonTooLong(args [][]byte) string { return longerThan(maxMeta, "REASON", args[len(args)-1]) }

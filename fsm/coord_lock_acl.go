package fsm

import (
	"slices"
	"strings"

	"phonond/redisproto/resp"
)

// The state machine treats any string as a lock whose owner is its value. Clients must see only strings that
// were used as locks, and their values only with read access to the key. The client's node filters the replies,
// so that logged replies stay unchanged, and leaders of older releases leak nothing either.

// usedAsLock reports whether a string without a lock record counts as a lock. ifAbsent is true if it was stored
// by SET NX or similar: see [plainLock].
func usedAsLock(key, value string, ifAbsent bool) bool {
	return len(value) <= maxOwner && (ifAbsent || strings.HasSuffix(key, ".lock"))
}

// errNoLock is the reply to a command that asks for the lock of an ordinary string.
var errNoLock = resp.Err("WRONGTYPE the key holds an ordinary string, not a lock")

// FilterLocks redacts a reply to LOCK.INFO, SEM.INFO, LOCK.LIST, LOCK.TOP or LOCK.AUDIT for a client. mayRead
// reports whether the client may read a key. reply is not modified, because the machine may have cached it for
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
		text := clientOption(args)
		return filterList(reply, func(l resp.Value) (resp.Value, bool) {
			l, ok := listed(l)
			return l, ok && (text == "" || mentions(l, text)) // recheck CLIENT, which could otherwise probe hidden values
		})
	case "lock.audit": // audit records of older releases may contain any string's value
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
	return errNoLock
}

// filterLock redacts a lock description: it hides the value unless the client may read the key. ok is false if
// the key is an ordinary string.
func filterLock(key string, l resp.Value, mayRead func(key string) bool) (_ resp.Value, ok bool) {
	holders := l.Field("holders").Elems
	if len(holders) == 0 || l.Field("native").Int == 1 {
		return l, true
	}
	h := holders[0]
	if !usedAsLock(key, h.Field("owner").Str, h.Field("held-ms").Int != -1) {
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

// clientOption returns the text after CLIENT in a valid call of LOCK.TOP.
func clientOption(args [][]byte) (text string) {
	for i := 1; i+1 < len(args); i += 2 {
		if is(args[i], "CLIENT") {
			text = string(args[i+1])
		}
	}
	return text
}

// replyInvolvesClient is like [involvesClient] for a lock description in a reply.
func mentions(l resp.Value, text string) bool {
	return slices.ContainsFunc(slices.Concat(l.Field("holders").Elems, l.Field("queue").Elems), func(c resp.Value) bool {
		return strings.Contains(c.Field("owner").Str, text) || strings.Contains(c.Field("client").Str, text) || strings.Contains(c.Field("session").Str, text)
	})
}

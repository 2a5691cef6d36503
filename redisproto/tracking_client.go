package redisproto

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// tracker is a client's CLIENT TRACKING state. An invalidation lists changed keys, or is null to invalidate all
// keys.
//
// Invalidations are held while the backend executes the client's commands. Otherwise one could overtake the
// reply with the old value, which the client would then cache.
type tracker struct {
	id      int64 // the client's
	account *account
	box     *mailbox
	table   *trackingTable
	options atomic.Pointer[trackOptions]
	broken  atomic.Bool // the REDIRECT target has disconnected
	// caching is set by CLIENT CACHING for the next command or transaction.
	caching atomic.Bool

	mu     sync.Mutex
	busy   bool     // invalidations wait until pending replies are sent; only the client's goroutine changes this
	missed []string // keys whose invalidations are being held back
	bytes  int      // total size of the keys in missed
	all    bool     // an invalidation of all keys is being held back
}

// trackOptions are the options of CLIENT TRACKING ON. They are immutable.
type trackOptions struct {
	redirect      int64 // id of the client that receives the invalidations; 0 for this one
	bcast         bool  // invalidate by prefix instead of by keys read
	optIn, optOut bool
	noLoop        bool
	trackingID    string   // identifies the client's own changes; "" without noLoop
	prefixes      []string // the BCAST prefixes, sorted
}

// maxMissed limits the bytes of held invalidations per client. Beyond it, all keys are invalidated.
const maxMissed = 64 << 10

// hold makes invalidations wait until release is called.
func (t *tracker) hold() {
	if !t.busy {
		t.mu.Lock()
		t.busy = true
		t.mu.Unlock()
	}
}

// note records the keys of a command before the backend executes it. caching is set if its transaction contains
// CLIENT CACHING.
func (t *tracker) note(spec *command.Spec, args [][]byte, caching bool) {
	t.hold()
	o := t.options.Load()
	optedOut := (o.optIn && !caching && !t.caching.Load()) || (o.optOut && t.caching.Load())
	reads := spec.Has(command.ReadOnly) || spec.RunsScript()
	if o.bcast || optedOut || !reads {
		return
	}
	if keys, _ := spec.Keys(nil, args); len(keys) > 0 {
		t.table.remember(t.id, keys)
	}
}

// endCaching is called after each command outside MULTI. CLIENT CACHING applies to the next command or transaction, not
// counting other CLIENT subcommands.
func (t *tracker) endCaching(args [][]byte) {
	if t.caching.Load() && !bytes.EqualFold(args[0], []byte("client")) {
		t.caching.Store(false)
	}
}

// isOwnChange reports whether c was made by this client under NOLOOP.
func (t *tracker) isOwnChange(c command.KeyChange) bool {
	return c.By != "" && c.By == t.options.Load().trackingID
}

// invalidate sends an invalidation for keys (nil for all), or holds it until the pending replies are sent.
func (t *tracker) invalidate(keys []string) {
	t.mu.Lock()
	if !t.busy {
		t.mu.Unlock()
		t.send(keys)
		return
	}
	defer t.mu.Unlock()
	for _, key := range keys {
		t.bytes += len(key) + argOverhead
	}
	t.all = t.all || keys == nil || t.bytes > maxMissed
	if t.all {
		t.missed = nil
	} else {
		t.missed = append(t.missed, keys...)
	}
}

// release sends the held invalidations. All replies must have been sent.
func (t *tracker) release() {
	if !t.busy {
		return
	}
	t.mu.Lock()
	keys, all := t.missed, t.all
	t.busy = false
	t.missed = nil
	t.bytes = 0
	t.all = false
	t.mu.Unlock()
	if all || len(keys) > 0 { // keys is nil if all is set
		t.send(keys)
	}
}

// invalidateChannel is the channel of RESP2 invalidations. Any subscription suffices to receive them.
const invalidateChannel = "__redis__:invalidate"

// send sends an invalidation for keys (nil for all) to the client or its REDIRECT target. It drops the invalidation if
// the receiver could mistake it for a reply.
func (t *tracker) send(keys []string) {
	to, redirect := t.box, t.options.Load().redirect
	if redirect != 0 {
		target := t.table.clients.get(redirect)
		if target == nil {
			t.broken.Store(true)
			if t.box.wire.Proto() > 2 {
				t.box.send(newFrame(resp.Str("tracking-redir-broken"), resp.Int64(redirect)))
			}
			return
		}
		to = &target.box
	}
	if to.wire.Proto() == 2 && (redirect == 0 || to.subs.total() == 0) {
		return
	}
	invalidate := func(what resp.Value) {
		f := newFrame(resp.Str("message"), resp.Str(invalidateChannel), what)
		f.resp3 = newFrame(resp.Str("invalidate"), what).resp3
		to.send(f)
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	switch {
	case keys == nil:
		invalidate(resp.Null)
	case t.options.Load().bcast:
		invalidate(resp.Strs(keys...))
	default: // as in Redis, each key gets its own message: Redisson reads only the first key of a list
		for _, key := range keys {
			invalidate(resp.Strs(key))
		}
	}
}

// flags returns the tracking flags for CLIENT LIST.
func (t *tracker) flags() string {
	flags := "t"
	if t.broken.Load() {
		flags += "R"
	}
	if t.options.Load().bcast {
		flags += "B"
	}
	return flags
}

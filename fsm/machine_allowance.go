package fsm

import (
	"slices"
	"strings"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/packed"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// A few bytes of input can make a command allocate megabytes, on every replica and again at every replay. So a logged
// call has limits (ADR 62). They count logical bytes, on which all replicas agree. A call that exceeds one is rolled
// back, and either gets OOM or is postponed: it gets no reply, and its node sends it again in a new request.

// These are multiples of [Config.ReadReplyBytes], so that the simulation lowers them too.
const (
	// unackedFactor gives the size of a proposer's cached replies, 8 MiB, above which its large calls are postponed.
	unackedFactor = 32
	// entryWorkFactor gives the [meter.cost] of an entry's calls, 16 MiB, above which its further large calls are
	// postponed. That bounds how long a pipeline delays other clients.
	entryWorkFactor = 64
	// smallDivisor gives what a request may allocate and reply, 4 KiB, without counting as large. Each call adds
	// [smallReply].
	smallDivisor = 64
)

const (
	// smallReply is the memory of a reply such as OK or a number.
	smallReply = resp.ValueBytes + 8
	// minWork is the working memory of a command on a full node. It holds the largest replies of a transaction.
	minWork = 64 << 20
	// maxWriteReply keeps a cached reply below the length at which a snapshot's reader takes a string for corrupt.
	maxWriteReply = 448 << 20
	// maxTransactionCost bounds the [meter.cost] of a transaction's calls, which keep the group from all other work. That
	// is about two million elements of new collections. One call may exceed it, if only small ones follow.
	maxTransactionCost = 256 << 20
	// freeScriptBytes is the size up to which the script cache grows on a full node, so that locks can be released.
	freeScriptBytes = 1 << 20
)

// Refusal is why a call was rolled back for its memory.
type Refusal byte

// The refusals.
const (
	NotRefused Refusal = iota
	Postponed          // it may fit later
	NoMemory           // it does not fit alone
	tooCostly          // its transaction has exceeded maxTransactionCost
)

// limits bound a call, or all calls of a transaction together. The zero value has none.
type limits struct {
	allowance oplog.Allowance
	// work bounds the memory of a call's charges, and of its reply. It is 0 if there is no bound.
	work int64
	// contended means that work is what a small request may use, because others have taken their turn first.
	contended bool
	// timed means that lookups count against work too, as they do if it is contended.
	timed bool
	// onlyReads exempts writes, because [applying.checkTransaction] has admitted them.
	onlyReads bool
	// startBytes is the size of the data before a transaction. It is 0 for a single call.
	startBytes int64
}

// WorkLimit returns the memory that one command may allocate under an allowance, or 0 if there is no limit. A command
// gets only half of the room, because it leaves about as much garbage as it is charged for.
func WorkLimit(a oplog.Allowance) int64 {
	if !a.Limited() {
		return 0
	}
	return max(a.Room+a.Reserve, 0)/2 + minWork
}

// limitsFor returns the limits of a proposer's request with the given number of calls.
func (a *applying) limitsFor(o *proposer, calls int) limits {
	l := limits{allowance: a.allowance, work: WorkLimit(a.allowance)}
	// The replies that are cached for all nodes use up the same memory, until they are acknowledged.
	if cached := a.cachedBytes(); l.work != 0 && cached > l.work/4 {
		l.allowance.Limit -= cached
		l.work, l.contended = max(l.work-cached, a.smallRequest(calls)), true
	}
	if a.backlogged(o) || a.entrySpent() {
		l.work, l.contended = a.smallRequest(calls), true
	}
	return l
}

// entrySpent reports whether the entry's calls have done so much that further large ones must wait.
func (a *applying) entrySpent() bool {
	return !a.legacyPostponesNothing() && a.worked > entryWorkFactor*a.cfg.ReadReplyBytes
}

// backlogged reports whether a proposer must acknowledge replies before it gets further large ones.
func (m *machine) backlogged(o *proposer) bool {
	return !m.legacyPostponesNothing() && o != nil && o.bytes > unackedFactor*m.cfg.ReadReplyBytes
}

func (m *machine) smallRequest(calls int) int64 {
	return m.cfg.ReadReplyBytes/smallDivisor + int64(calls)*smallReply
}

func (m *machine) ReplyLimit(proposer uint64, calls int) int64 {
	if !m.backlogged(m.proposers[proposer]) {
		return 0
	}
	return m.smallRequest(calls)
}

// spend deducts what a call of the request has used.
func (l *limits) spend(bytes int64) {
	if l.work != 0 {
		l.work = max(l.work-bytes, 1)
	}
}

// callLimits returns the limits of one call of a request. A read is aborted early if its reply is going to be
// discarded: in a pipeline once it exceeds readBudget, and in a transaction once that is used up.
func (a *applying) callLimits(l limits, cmd *commandDef, kind oplog.RequestKind, readBudget int64) limits {
	const memoryPerByte = 4 // an element takes at most this much more in memory than [resp.Value.Size] counts
	switch {
	case cmd.Write != nil && l.onlyReads:
		return limits{}
	case cmd.Write == nil && !a.legacyPostponesNothing() && (kind == oplog.Run || readBudget < 0):
		return l.atMost(max(memoryPerByte*readBudget, 1))
	}
	return l
}

// atMost returns the limits of a read that is worth only the given [meter.effort].
func (l limits) atMost(effort int64) limits {
	if l.work == 0 || effort < l.work {
		l.work = effort
	}
	l.timed = true
	return l
}

// workFor returns the bound on the memory of a command. Internal commands have none: their senders bound them.
func (l *limits) workFor(cmd *commandDef) int64 {
	if cmd.Has(command.Internal) || !l.contended && trims(cmd) {
		return 0
	}
	return l.work
}

// trims reports whether a command only removes elements, with less temporary data than its key has. A full node must
// run it, however large the key is.
func trims(cmd *commandDef) bool {
	switch cmd.Name {
	case "ltrim", "lrem", "zremrangebyrank", "zremrangebyscore", "zremrangebylex":
		return true
	}
	return false
}

// overworked returns the refusal of a call that has exceeded [limits.work].
func (l *limits) overworked() Refusal {
	if l.contended {
		return Postponed
	}
	return NoMemory
}

// checkLimits decides whether a command that has run may keep its reply and commit its changes.
func (t *txn) checkLimits(cmd *commandDef, reply resp.Value) Refusal {
	m := t.untracked
	l := &m.limits
	if cmd.Write != nil || l.contended {
		switch size, work := ReplyMemory(reply), l.workFor(cmd); {
		case size > maxWriteReply && !m.legacyPostponesNothing():
			return NoMemory
		case work != 0 && size > work:
			return l.overworked()
		}
	}
	if !l.allowance.Limited() || alwaysFits(cmd) {
		return NotRefused
	}

	limit, room, free := l.allowance.Limit, l.allowance.Room, int64(0)
	if !cmd.Has(command.DenyOOM) { // such a command runs on a full node, but can add data too, as XREADGROUP does
		limit += l.allowance.Reserve
		room += l.allowance.Reserve
		free = heapsize.Extras + heapsize.Deadline // a TTL, by which users make room
	}
	growth := t.growth()
	if growth <= free {
		return NotRefused
	}
	before := m.DataBytes()
	after := before + growth
	if l.startBytes != 0 {
		before = l.startBytes
	}
	switch {
	case after <= max(limit, before):
		return NotRefused
	case after-before <= room: // other requests have taken the room since it was measured
		return Postponed
	}
	return NoMemory
}

// alwaysFits reports whether the allowance ignores a command: an internal one, or one of phonond's own that releases,
// renews or completes something. What they add is bounded by their arguments, and the leader admits them by its heap.
func alwaysFits(cmd *commandDef) bool {
	return cmd.Write == nil || cmd.Has(command.Internal) || cmd.Since == "" && !cmd.Has(command.DenyOOM)
}

// growth returns by how many bytes the staged keys and scripts enlarge the state.
func (t *txn) growth() (bytes int64) {
	for i := range t.keys {
		k := &t.keys[i]
		if t.flushed[k.db] { // a flush stages only the keys that it leaves in place
			continue
		}
		if !k.deleted {
			bytes += k.record.weight(k.key)
		}
		if k.old != nil {
			bytes -= keyWeight(k.old)
		}
	}
	for _, s := range t.scripts {
		if size := scriptBytes(s.sha, s.text); t.untracked.scripts.bySHA.Bytes()+size > freeScriptBytes {
			bytes += size
		}
	}
	return bytes
}

// checkTransaction decides whether a transaction fits as a whole. Its calls commit one by one, so unless it is
// certain to fit, it first runs on a copy of the state.
func (a *applying) checkTransaction(calls []command.Call, l limits) Refusal {
	if !l.contended && !a.mayOutgrow(calls) {
		return NotRefused
	}
	c := a.dryCopy()
	c.limits = l
	c.limits.startBytes = max(a.DataBytes(), 1)
	cost, examined := int64(0), a.examined
	for i := range calls {
		cmd := a.table.lookup(calls[i].Args)
		if cmd.Write == nil && !l.contended { // reads have a budget of their own in a transaction
			continue
		}
		if cmd.Globs && a.searchedEnough(examined) { // the real run drops it too
			continue
		}
		reply := c.run(cmd, &calls[i])
		a.examined += c.meter.examined
		a.worked += c.meter.cost(cmd)
		switch {
		case c.refused != NotRefused:
			return c.refused
		case cost > maxTransactionCost && c.meter.effort() > largeCall:
			return tooCostly
		}
		cost += c.meter.cost(cmd)
		c.limits.spend(ReplyMemory(reply))
		if l.contended {
			c.limits.spend(c.meter.cost(cmd))
		}
	}
	return NotRefused
}

// largeCall is the [meter.effort] above which a call may not follow once its transaction has exceeded [maxTransactionCost].
const largeCall = 64 << 10

// The most that a command for which [isProportional] holds can add: a fixed amount, as for a HyperLogLog that becomes
// dense, and a multiple of each argument with its overhead.
const (
	proportionalCallBytes = 16 << 10
	proportionalArgBytes  = 256
	proportionalFactor    = 4
)

// mayOutgrow reports whether calls could exceed the entry's allowance, judging only by their arguments.
func (a *applying) mayOutgrow(calls []command.Call) bool {
	if !a.allowance.Limited() {
		return false
	}
	most := int64(0)
	for _, c := range calls {
		cmd := a.table.lookup(c.Args)
		if cmd.Write == nil {
			continue
		}
		if !isProportional(cmd, c.Args) {
			return true
		}
		most += proportionalCallBytes
		for _, arg := range c.Args {
			most += proportionalArgBytes + proportionalFactor*int64(len(arg))
		}
	}
	return most > 0 && a.DataBytes()+most > a.allowance.Limit
}

// isProportional reports whether a write allocates only in proportion to its arguments, and replies only with little
// or with what it removes. A false result costs only time.
func isProportional(cmd *commandDef, args [][]byte) bool {
	switch cmd.Name {
	case "set":
		return len(args) < 4 || !slices.ContainsFunc(args[3:], func(arg []byte) bool { return cmdarg.Is(arg, "GET") })
	case "setex", "psetex", "mset", "msetnx", "del", "ltrim", "zremrangebyscore", "zremrangebyrank":
		return true
	case "getex", "xclaim", "xautoclaim": // they reply with data that stays
		return false
	}
	return cmd.Has(command.Fast) || cmd.Has(command.Internal)
}

// detachFromPack copies the strings of a short reply from a collection. They may point into a pack that a later call
// replaces, and the cached reply would keep all of that alive.
func detachFromPack(cmd *commandDef, reply *resp.Value) {
	switch cmd.Group {
	case "hash", "list", "set", "sorted-set", "geo":
		if ReplyMemory(*reply) < packed.MaxBytes/2 {
			cloneStrings(reply)
		}
	}
}

func cloneStrings(v *resp.Value) {
	if v.Kind == resp.Bulk {
		v.Str = strings.Clone(v.Str)
	}
	for i := range v.Elems {
		cloneStrings(&v.Elems[i])
	}
}

// ReplyMemory estimates the memory of replies. It leaves out the texts of errors, which differ between releases.
func ReplyMemory(replies ...resp.Value) (bytes int64) {
	for i := range replies {
		v := &replies[i]
		bytes += resp.ValueBytes + ReplyMemory(v.Elems...)
		if !v.IsError() {
			bytes += int64(len(v.Str))
		}
	}
	return bytes
}

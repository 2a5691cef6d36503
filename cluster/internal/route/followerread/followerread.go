// Package followerread serves reads from the replicas in this node's region instead of the leader. The Redis
// server calls it for bounded-staleness reads on READONLY connections (docs/use/reads.md), and for linearizable
// reads of everywhere keys (package everywhere). It never serves writes.
//
// A replica cannot tell how stale it is, so the node periodically fetches the leader's log position. Once the
// local replica reaches that position, its state is at most as old as that request.
package followerread

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Reads serves the local reads of all clients of a node.
type Reads struct {
	MaxAge   time.Duration // see [Node]
	Uptime   func() time.Duration
	Position command.Call // the call that returns a group's log position

	node     view
	router   router
	peers    caller
	commands commandTable
	replies  *replybudget.Budget
	// background runs f in a goroutine, with a context that is canceled when the node stops.
	background func(f func(ctx context.Context))

	mu      sync.Mutex
	groups  map[string]*groupProgress
	move    lastMigration
	failing map[string]neighborHealth // neighbors whose last read failed

	invalidatedAt atomic.Int64 // uptime at the last call of Invalidate; leader positions fetched earlier are ignored

	answered atomic.Int64 // bounded-staleness calls served
	ages     atomic.Int64 // total staleness of the calls counted in answered, in ns
	latest   atomic.Int64 // linearizable reads served locally, for keys under a read-everywhere prefix
}

// view is what a node knows without asking another. [Node] implements it.
type view interface {
	enabled() bool
	replica(group string) Replica
	neighbors(group string) []string
	readEverywhere(c *command.Call) bool
	latestMigration() (number uint64, underWay bool)
}

// router is the part of [route.Router] that local reads use.
type router interface {
	AsReads(calls []command.Call) []command.Call
	Stamp(calls []command.Call) []command.Call
	Owner(c command.Call) (group string, ok bool)
	Read(ctx context.Context, group string, calls []command.Call, claim replybudget.Claim) ([]resp.Value, error)
}

// caller makes RPCs to other nodes.
type caller interface {
	Call(ctx context.Context, node, method string, request []byte) (reply []byte, err error)
}

// commandTable finds the specification of a command, or nil if it is unknown.
type commandTable interface {
	Lookup(args [][]byte) *command.Spec
}

// Replica is the subset of group.Group that this package uses.
type Replica interface {
	IsLeader() bool
	ReadAt(epoch, least uint64, calls []command.Call, claim replybudget.Claim) (replies []resp.Value, index uint64)
	ReadEverywhere(
		least uint64, calls []command.Call, claim replybudget.Claim,
	) (replies []resp.Value, epoch, index uint64, ok bool)
	HasApplied(epoch, index uint64) bool
	// KnowsMigration reports whether the replica has seen the given migration or a later one.
	KnowsMigration(number uint64) bool
}

// position is a place in a group's log. The epoch rises when the group is recovered, and indexes are comparable only
// within one epoch. A state that has reached the position includes all writes acknowledged before the time asked.
type position struct {
	asked        time.Duration // uptime at which this position was requested from the leader
	epoch, index uint64
}

// groupProgress tracks the staleness of the local replica of a group.
type groupProgress struct {
	reached    position // the leader's latest log position that the replica has reached
	next       position // a later log position of the leader, which the replica may not have reached yet
	refreshing bool
}

// lastMigration is the last observed state of the latest migration.
type lastMigration struct {
	number   uint64
	underWay bool
	seen     time.Duration // the last uptime at which the migration may have been running
}

// requiredMigration returns the migration that a replica must have seen before it serves reads, or 0. A replica
// that has not would report incoming keys as missing. Replicas may be MaxAge stale, so the requirement lasts
// that long after the migration ends.
func (r *Reads) requiredMigration() uint64 {
	number, underWay := r.node.latestMigration()
	now := r.Uptime()
	r.mu.Lock()
	defer r.mu.Unlock()
	if m := &r.move; underWay || m.underWay || m.number != number {
		*m = lastMigration{number: number, underWay: underWay, seen: now}
	}
	if now-r.move.seen > r.MaxAge {
		return 0
	}
	return number
}

// Invalidate rejects all log positions fetched so far. The node calls it before it acts on the start or end of
// a restore or migration, because a lagging replica may still be in the middle of one that has ended. It also
// calls it when it learns of a recovery, because a read in progress may be served by a replaced replica.
func (r *Reads) Invalidate() { r.invalidatedAt.Store(int64(r.Uptime())) }

// Answered returns the number of bounded-staleness calls served, and their total staleness.
func (r *Reads) Answered() (calls int64, ages time.Duration) {
	return r.answered.Load(), time.Duration(r.ages.Load())
}

// AnsweredLatest returns the number of linearizable reads that were served locally, without the leader.
func (r *Reads) AnsweredLatest() int64 { return r.latest.Load() }

// Client tracks what one client has observed, for read-your-writes and monotonic reads. It is not safe for
// concurrent use.
type Client struct {
	reads *Reads
	since time.Duration // when the client last got a reply from the leader, whose log position is unknown
	// seen holds, by group, the newest position that the client has read at. Its field asked is nonzero only if the
	// leader has reported a position to this client after since. The index then covers all of the client's writes.
	seen map[string]position
}

// Begin returns the state of a client that has just sent READONLY, and may already have seen replies from any
// group.
func (r *Reads) Begin() *Client {
	return &Client{reads: r, since: r.Uptime(), seen: map[string]position{}}
}

// SawLatest records that the client got a reply from the leader. Its later local reads must not be older.
func (c *Client) SawLatest() {
	c.since = c.reads.Uptime()
	for name, p := range c.seen {
		c.seen[name] = position{epoch: p.epoch, index: p.index}
	}
}

// Read serves calls locally. If ok is false, the caller must route them to the leader. If together is set, all
// calls read the same state. Unless allowStale is set, only keys under a read-everywhere prefix are served.
//
// The replies are charged to the hold of ctx. Unless together is set, Read may stop early, like [route.Router.Do].
func (c *Client) Read(
	ctx context.Context, calls []command.Call, together, allowStale bool,
) (replies []resp.Value, ok bool) {
	if !allowStale && !c.reads.Covers(calls) {
		return nil, false
	}
	return c.reads.forEachGroup(ctx, calls, together, func(group string, b batch) ([]resp.Value, bool) {
		return c.read(ctx, group, b, allowStale)
	})
}

// ReadLatest serves linearizable local reads of keys under a read-everywhere prefix, without per-client state.
func (r *Reads) ReadLatest(ctx context.Context, calls []command.Call, together bool) (replies []resp.Value, ok bool) {
	if !r.Covers(calls) {
		return nil, false
	}
	return r.forEachGroup(ctx, calls, together, func(group string, b batch) ([]resp.Value, bool) {
		replies, _, ok := r.readLatest(ctx, group, position{}, b)
		return replies, ok
	})
}

// Covers reports whether calls access only keys under a read-everywhere prefix, which any replica may serve.
func (r *Reads) Covers(calls []command.Call) bool {
	for i := range calls {
		if !r.node.readEverywhere(&calls[i]) {
			return false
		}
	}
	return true
}

// batch is a run of calls whose keys one group owns, with the memory that their replies may use.
type batch struct {
	calls []command.Call
	claim replybudget.Claim
}

// groupReader serves a batch. If ok is false, it must go to the leader. The replies for which there is no room are zero
// or missing.
type groupReader func(group string, b batch) (replies []resp.Value, ok bool)

// forEachGroup calls read for each run of calls owned by one group, and returns all replies.
func (r *Reads) forEachGroup(
	ctx context.Context, calls []command.Call, together bool, read groupReader,
) (replies []resp.Value, ok bool) {
	barrier := r.invalidatedAt.Load()
	if len(calls) == 0 || !r.node.enabled() {
		return nil, false
	}
	calls = r.router.Stamp(r.router.AsReads(calls))
	if slices.ContainsFunc(calls, func(c command.Call) bool { return !readableLocally(c.Spec) }) {
		return nil, false
	}

	hold, total := replybudget.From(ctx), len(calls)
	for len(calls) > 0 {
		// whole is false if the call's keys span groups.
		owner, whole := r.router.Owner(calls[0])
		if !whole {
			return nil, false
		}
		n := 1
		for ; n < len(calls); n++ {
			if other, whole := r.router.Owner(calls[n]); !whole || other != owner {
				break
			}
		}
		if together && n < len(calls) {
			return nil, false
		}
		b := batch{calls: calls[:n], claim: replybudget.Claim{Hold: hold}}
		if !together {
			b.claim = hold.Next(1)
		}
		more, ok := read(owner, b)
		stopped := answered(more) < n
		if !ok || stopped && together {
			return nil, false
		}
		replies = append(replies, more...)
		if stopped || hold.Full() {
			replies = append(replies, make([]resp.Value, total-len(replies))...)
			break
		}
		calls = calls[n:]
	}

	if r.invalidatedAt.Load() != barrier || !r.node.enabled() { // a restore may have started during the read
		return nil, false
	}
	return replies, true
}

// answered returns the number of replies before the first zero one.
func answered(replies []resp.Value) int {
	if i := slices.IndexFunc(replies, func(v resp.Value) bool { return v.Kind == resp.None }); i >= 0 {
		return i
	}
	return len(replies)
}

// readableLocally reports whether a follower may serve a command. Time-dependent commands and phonond's own,
// such as LOCK.INFO, must go to the leader.
func readableLocally(s *command.Spec) bool {
	plainRead := s.Has(command.ReadOnly) && !s.Has(command.Blocking) && !s.RunsScript()
	inRedis := s.Since != "" && !s.Has(command.Internal)
	return plainRead && inRedis && !s.Has(command.Clock)
}

// read serves calls for one group. It tries a linearizable read in this region if the keys allow that, then a read with
// bounded staleness, and finally the leader. Unlike an ordinary read, that last one also fetches the leader's position,
// which tells when the client can return to the replica.
func (c *Client) read(
	ctx context.Context, name string, b batch, allowStale bool,
) (replies []resp.Value, ok bool) {
	r, seen := c.reads, c.seen[name]
	var p position
	if !allowStale || r.Covers(b.calls) { // without allowStale, Read has already checked that all keys are read-everywhere
		if replies, p, ok = r.readLatest(ctx, name, seen, b); ok {
			c.saw(name, p)
			return replies, true
		}
	}
	if !allowStale {
		return nil, false
	}

	g := r.node.replica(name)
	switch {
	case g == nil:
		replies, p, ok = r.readFromNeighbor(ctx, readRequest{group: name, seen: seen, batch: b})
	case g.IsLeader():
		return nil, false
	default:
		replies, p, ok = r.readLocal(name, g, seen, b)
	}

	age := r.Uptime() - p.asked // the process may have been paused during the read
	if ok && age <= r.MaxAge && c.accepts(seen, p) {
		served := int64(answered(replies))
		r.answered.Add(served)
		r.ages.Add(served * int64(age))
		c.saw(name, position{epoch: p.epoch, index: p.index})
		return replies, true
	}
	b.claim.Hold.Refund(resp.Memory(replies))
	if replies, p, ok = r.readFromLeader(ctx, name, b); ok {
		c.saw(name, p)
	}
	return replies, ok
}

// readLatest serves linearizable local reads of read-everywhere keys, from a state no older than position seen.
func (r *Reads) readLatest(
	ctx context.Context, name string, seen position, b batch,
) (replies []resp.Value, p position, ok bool) {
	if g := r.node.replica(name); g == nil {
		replies, p, ok = r.readFromNeighbor(ctx, readRequest{group: name, seen: seen, latest: true, batch: b})
	} else {
		replies, p, ok = readLatestLocal(g, seen, b)
	}
	p.asked = 0 // this position was not reported by the leader: see [Client.saw]
	if ok {
		r.latest.Add(int64(answered(replies)))
	} else {
		b.claim.Hold.Refund(resp.Memory(replies))
	}
	return replies, p, ok
}

func readLatestLocal(g Replica, seen position, b batch) (replies []resp.Value, p position, ok bool) {
	replies, p.epoch, p.index, ok = g.ReadEverywhere(seen.index, b.calls, b.claim)
	return replies, p, ok && p.epoch >= seen.epoch
}

// accepts reports whether a client that has observed log position seen may read at position p. The client must never go
// back in the log, and must see its own writes. The indexes of those writes are unknown, so there are two ways to prove
// that p includes them. Either p was requested from the leader after the last write was answered, or seen was, and p is
// at least as far. In both cases, the request must be later than the last [Reads.Invalidate].
//
// Equal timestamps do not order events, so their comparisons are strict.
func (c *Client) accepts(seen, p position) bool {
	barrier := time.Duration(c.reads.invalidatedAt.Load())
	recent := p.asked > max(c.since, barrier)
	switch {
	case seen.epoch > p.epoch: // the replica predates a recovery of the group
		return false
	case seen.epoch < p.epoch: // the client's first read of the group, or the first since a recovery
		return recent
	}
	return p.index >= seen.index && (recent || seen.asked > barrier)
}

// saw records a log position that the client has observed. p.asked is zero unless the leader reported it.
func (c *Client) saw(name string, p position) {
	s := c.seen[name]
	if s.epoch == p.epoch {
		p = position{asked: max(s.asked, p.asked), epoch: p.epoch, index: max(s.index, p.index)}
	}
	c.seen[name] = p
}

// readLocal reads from the local replica, unless its state is too stale or older than seen. The returned
// position gives the age of the replies.
func (r *Reads) readLocal(
	name string, g Replica, seen position, b batch,
) (replies []resp.Value, p position, ok bool) {
	p = r.progress(name, g)
	age := r.Uptime() - p.asked
	if p.asked == 0 || age > r.MaxAge/2 {
		r.refresh(name)
	}
	tooStale := p.asked == 0 || age > r.MaxAge
	if tooStale || seen.epoch > p.epoch || !g.KnowsMigration(r.requiredMigration()) {
		return nil, p, false
	}

	least := p.index
	if seen.epoch == p.epoch {
		least = max(least, seen.index)
	}
	replies, p.index = g.ReadAt(p.epoch, least, b.calls, b.claim)
	return replies, p, p.index > 0 // ReadAt returns the index 0 if it cannot serve the calls
}

// readFromLeader executes calls on the leader and fetches its log position in the same request. The position is the
// first reply, a list of the epoch and the index.
func (r *Reads) readFromLeader(ctx context.Context, name string, b batch) (replies []resp.Value, p position, ok bool) {
	p.asked = r.Uptime()
	if b.claim.Large > 0 {
		b.claim.Large++
	}
	replies, err := r.router.Read(ctx, name, append([]command.Call{r.Position}, b.calls...), b.claim)
	if err != nil || len(replies) == 0 || len(replies[0].Elems) != 2 {
		return nil, p, false
	}
	p.epoch = uint64(replies[0].Elems[0].Int)
	p.index = uint64(replies[0].Elems[1].Int)
	r.learn(name, p)
	return replies[1:], p, len(replies) > 1 // only the leader's own path waits for the leader's memory
}

// progress returns the latest leader position that the local replica has reached, if any.
func (r *Reads) progress(name string, g Replica) position {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.groupProgress(name)
	if k.next.asked > k.reached.asked && g.HasApplied(k.next.epoch, k.next.index) {
		k.reached = k.next
	}
	return k.reached
}

// groupProgress returns the progress of a group, creating it if needed. The caller holds r.mu.
func (r *Reads) groupProgress(name string) *groupProgress {
	k := r.groups[name]
	if k == nil {
		k = &groupProgress{}
		if r.groups == nil {
			r.groups = map[string]*groupProgress{}
		}
		r.groups[name] = k
	}
	return k
}

// learn records a log position fetched from the leader.
func (r *Reads) learn(name string, p position) {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.groupProgress(name)
	// Under write load the replica always trails the leader's newest position, so keep waiting for the earlier
	// one until the replica reaches it or it gets too old.
	if k.next.asked <= k.reached.asked || k.next.epoch != p.epoch || p.asked-k.next.asked > r.MaxAge/2 {
		k.next = p
	}
}

// refresh fetches the leader's log position in the background, unless a fetch is running or the replica has yet
// to reach a recently fetched position.
func (r *Reads) refresh(name string) {
	r.mu.Lock()
	k := r.groupProgress(name)
	begin := !k.refreshing && (k.next.asked <= k.reached.asked || r.Uptime()-k.next.asked > r.MaxAge/4)
	k.refreshing = k.refreshing || begin
	r.mu.Unlock()
	if !begin {
		return
	}
	r.background(func(ctx context.Context) {
		r.readFromLeader(ctx, name, batch{})
		r.mu.Lock()
		defer r.mu.Unlock()
		k.refreshing = false
	})
}

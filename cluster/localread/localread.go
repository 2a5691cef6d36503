// Package localread answers reads from the replicas of this node: for clients that accept replies of a bounded age, see READONLY and
// docs/reads.md, and for keys that are read in every region, see package cluster/localread/everywhere.
//
// A replica does not know by itself how old its state is. So the node asks the leader now and then how far the group has come. When
// the replica here has come as far, its state is as old as that question.
package localread

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Reads answers reads for all clients of a node. The fields are what it needs of the node.
type Reads struct {
	Node
	// Replica returns the replica of a group on this node, nil if there is none.
	Replica func(group string) Replica
	// AsReads replaces calls that store nothing, although their commands can, by those that only read.
	AsReads func(calls []command.Call) []command.Call
	// Owner returns the group that has all keys of a call, if there is one.
	Owner func(c command.Call) (group string, ok bool)
	// Run has calls that only read answered by the leader of a group, from one state.
	Run func(ctx context.Context, group string, calls []command.Call) ([]resp.Value, error)
	// Everywhere reports whether all keys of a call are read in every region, as far as this node knows.
	Everywhere func(c *command.Call) bool
	// Move returns the number of the latest move of keys to other groups, and whether it is under way. The number is 0 if there was none.
	Move func() (number uint64, underWay bool)
	// Position is the call for how far a group has come. Able reports whether all nodes know it.
	Position command.Call
	Enabled  func() bool
	Spec     func(args [][]byte) *command.Spec // nil for unknown commands
	// Neighbors returns the other nodes of this region that have a replica of a group. Ask has one of them call [Reads.serve].
	Neighbors func(group string) []string
	Call      func(ctx context.Context, node string, readRequest []byte) (answer []byte, err error)
	// Go runs f on a goroutine of the node, with a context that ends with the node.
	Go func(f func(ctx context.Context))

	mu      sync.Mutex
	groups  map[string]*groupProgress
	move    lastMigration
	failing map[string]neighborHealth // of nodes that have not answered their last question

	invalidatedAt atomic.Int64 // the uptime of the last call of Invalidate

	answered atomic.Int64 // how many calls were answered here
	ages     atomic.Int64 // how old the replies were together, in ns
	latest   atomic.Int64 // how many other calls were answered here, for keys that are read in every region
}

// Replica is what this package needs of a replica: see package group.
type Replica interface {
	IsLeader() bool
	ReadAt(epoch, least uint64, calls []command.Call) (replies []resp.Value, index uint64)
	ReadEverywhere(least uint64, calls []command.Call) (replies []resp.Value, epoch, index uint64, ok bool)
	HasApplied(epoch, index uint64) bool
	// KnowsMigration reports whether the replica has heard of a move of keys, or of a later one.
	KnowsMigration(number uint64) bool
}

// position is how far a group had come at a time.
type position struct {
	asked        time.Duration // when the question for it began
	epoch, index uint64
}

// groupProgress is what the node knows of a group.
type groupProgress struct {
	reached    position // the latest point that the replica here has reached
	next       position // a later one that it may not have reached
	refreshing bool
}

// lastMigration is what the node knew of the latest move of keys when it last looked.
type lastMigration struct {
	number   uint64
	underWay bool
	seen     time.Duration // when it was under way at the latest, in uptime
}

// requiredMigration returns the number of the move that a replica must know before it answers, 0 if there is none. Without that, it would take
// keys that are to come for deleted. It may answer from a state of MaxAge ago, so it must know the move for as long after the end.
func (r *Reads) requiredMigration() uint64 {
	number, underWay := r.Move()
	now := r.Uptime()
	r.mu.Lock()
	defer r.mu.Unlock()
	if m := &r.move; underWay || m.underWay || m.number != number {
		*m = lastMigration{number, underWay, now}
	}
	if now-r.move.seen > r.MaxAge {
		return 0
	}
	return number
}

// Invalidate refuses all states that the groups have had until now. The node calls it before it acts on the beginning or end of a restore
// or a move: a replica that lags may be in the middle of one that has ended.
func (r *Reads) Invalidate() { r.invalidatedAt.Store(int64(r.Uptime())) }

// Answered returns how many calls were answered here, and how old the replies were together.
func (r *Reads) Answered() (calls int64, ages time.Duration) {
	return r.answered.Load(), time.Duration(r.ages.Load())
}

// AnsweredLatest returns how many calls for keys that are read in every region were answered here.
func (r *Reads) AnsweredLatest() int64 { return r.latest.Load() }

// Client is what one client has seen. Only one goroutine at a time may use it.
type Client struct {
	reads *Reads
	since time.Duration       // when the client last got a reply that came neither from a replica here nor with a point
	seen  map[string]position // the latest points that came with replies, by group; with a time only if the leader gave one after since
}

// Begin returns the state of a client that has just sent READONLY, and may have got replies of any group before.
func (r *Reads) Begin() *Client {
	return &Client{r, r.Uptime(), map[string]position{}}
}

// SawLatest is called when the client gets a reply that did not come from Read: later replies must not be older.
func (c *Client) SawLatest() {
	c.since = c.reads.Uptime()
	for name, p := range c.seen {
		c.seen[name] = position{epoch: p.epoch, index: p.index}
	}
}

// Read answers calls. ok is false if it cannot: then they have to be answered like those of other clients. If together is true, all
// calls are answered from one state. Unless old is true, it answers only those for keys that are read in every region.
func (c *Client) Read(ctx context.Context, calls []command.Call, together, allowStale bool) (replies []resp.Value, ok bool) {
	if !allowStale && !c.reads.Covers(calls) {
		return nil, false
	}
	return c.reads.forEachGroup(calls, together, func(group string, calls []command.Call) ([]resp.Value, bool) {
		return c.read(ctx, group, calls, allowStale)
	})
}

// ReadLatest answers calls for keys that are read in every region. The results are those of [Client.Read].
func (r *Reads) ReadLatest(ctx context.Context, calls []command.Call, together bool) (replies []resp.Value, ok bool) {
	if !r.Covers(calls) {
		return nil, false
	}
	return r.forEachGroup(calls, together, func(group string, calls []command.Call) ([]resp.Value, bool) {
		replies, _, ok := r.readLatest(ctx, group, position{}, calls)
		return replies, ok
	})
}

// Covers reports whether calls are only for keys that are read in every region.
func (r *Reads) Covers(calls []command.Call) bool {
	for i := range calls {
		if !r.Everywhere(&calls[i]) {
			return false
		}
	}
	return true
}

// forEachGroup calls read for each group that has keys of the calls, and returns all replies.
func (r *Reads) forEachGroup(calls []command.Call, together bool, read func(group string, calls []command.Call) ([]resp.Value, bool)) (replies []resp.Value, ok bool) {
	barrier := r.invalidatedAt.Load()
	if len(calls) == 0 || !r.Enabled() {
		return nil, false
	}
	calls = r.AsReads(calls)
	if slices.ContainsFunc(calls, func(c command.Call) bool { return !readableLocally(c.Spec) }) {
		return nil, false
	}
	for len(calls) > 0 {
		owner, whole := r.Owner(calls[0])
		if !whole {
			return nil, false
		}
		n := 1
		for ; n < len(calls); n++ {
			if other, whole := r.Owner(calls[n]); !whole || other != owner {
				break
			}
		}
		if together && n < len(calls) {
			return nil, false
		}
		more, ok := read(owner, calls[:n])
		if !ok {
			return nil, false
		}
		replies, calls = append(replies, more...), calls[n:]
	}
	if r.invalidatedAt.Load() != barrier || !r.Enabled() { // a restore may have begun during the read
		return nil, false
	}
	return replies, true
}

// readableLocally reports whether a replica may answer a command. It may not answer those that depend on the time, and phonond's own commands, such
// as that for the holder of a lock.
func readableLocally(s *command.Spec) bool {
	return s.Has(command.ReadOnly) && !s.Has(command.Clock) && !s.Has(command.Internal) && !s.Has(command.Blocking) && !s.RunsScript() && s.Since != ""
}

// read answers calls for one group.
func (c *Client) read(ctx context.Context, name string, calls []command.Call, allowStale bool) (replies []resp.Value, ok bool) {
	r, seen := c.reads, c.seen[name]
	var p position
	if !allowStale || r.Covers(calls) { // without old, Read has looked
		if replies, p, ok = r.readLatest(ctx, name, seen, calls); ok {
			c.saw(name, p)
			return replies, true
		}
	}
	if !allowStale {
		return nil, false
	}
	g := r.Replica(name)
	switch {
	case g == nil:
		replies, p, ok = r.readFromNeighbor(ctx, readRequest{group: name, seen: seen, calls: calls})
	case g.IsLeader():
		return nil, false
	default:
		replies, p, ok = r.readLocal(name, g, seen, calls)
	}
	if age := r.Uptime() - p.asked; ok && age <= r.MaxAge && c.accepts(seen, p) { // the process may have been paused while it read
		r.answered.Add(int64(len(calls)))
		r.ages.Add(int64(len(calls)) * int64(age))
		c.saw(name, position{epoch: p.epoch, index: p.index})
		return replies, true
	}
	if replies, p, ok = r.readFromLeader(ctx, name, calls...); ok {
		c.saw(name, p)
	}
	return replies, ok
}

// readLatest answers calls for keys that are read in every region, from a state that is not older than the point seen.
func (r *Reads) readLatest(ctx context.Context, name string, seen position, calls []command.Call) (replies []resp.Value, p position, ok bool) {
	if g := r.Replica(name); g == nil {
		replies, p, ok = r.readFromNeighbor(ctx, readRequest{name, seen, true, calls})
	} else {
		replies, p, ok = readLatestLocal(g, seen, calls)
	}
	if p.asked = 0; ok {
		r.latest.Add(int64(len(calls)))
	}
	return replies, p, ok
}

func readLatestLocal(g Replica, seen position, calls []command.Call) (replies []resp.Value, p position, ok bool) {
	replies, p.epoch, p.index, ok = g.ReadEverywhere(seen.index, calls)
	return replies, p, ok && p.epoch >= seen.epoch
}

// accepts reports whether a client that has seen the point seen may get replies from a state that was at the point p: it has to see its
// own writes, and must not go back in time.
//
// Equal times do not order two events, so the comparisons are strict.
func (c *Client) accepts(seen, p position) bool {
	barrier := time.Duration(c.reads.invalidatedAt.Load())
	recent := p.asked > max(c.since, barrier)
	switch {
	case seen.epoch > p.epoch: // the group was recovered, and the replica does not know that yet
		return false
	case seen.epoch < p.epoch: // the client has seen nothing of the group, or it was recovered since
		return recent
	}
	return p.index >= seen.index && (recent || seen.asked > barrier)
}

// saw notes a point that the client has seen. It has no time if it came from a replica here.
func (c *Client) saw(name string, p position) {
	s := c.seen[name]
	if s.epoch == p.epoch {
		p = position{max(s.asked, p.asked), p.epoch, max(s.index, p.index)}
	}
	c.seen[name] = p
}

// readLocal reads from the replica on this node. It returns the point at which its state was, which has the age of the replies. It does not
// read a state that is older than the point seen.
func (r *Reads) readLocal(name string, g Replica, seen position, calls []command.Call) (replies []resp.Value, p position, ok bool) {
	p = r.progress(name, g)
	age := r.Uptime() - p.asked
	if p.asked == 0 || age > r.MaxAge/2 {
		r.refresh(name)
	}
	if p.asked == 0 || age > r.MaxAge || seen.epoch > p.epoch || !g.KnowsMigration(r.requiredMigration()) {
		return nil, p, false
	}
	least := p.index
	if seen.epoch == p.epoch {
		least = max(least, seen.index)
	}
	replies, p.index = g.ReadAt(p.epoch, least, calls)
	return replies, p, p.index > 0
}

// readFromLeader has calls answered by the leader of a group, which also says how far the group has come.
func (r *Reads) readFromLeader(ctx context.Context, name string, calls ...command.Call) (replies []resp.Value, p position, ok bool) {
	p.asked = r.Uptime()
	replies, err := r.Run(ctx, name, append([]command.Call{r.Position}, calls...))
	if err != nil || len(replies) != len(calls)+1 || len(replies[0].Elems) != 2 {
		return nil, p, false
	}
	p.epoch, p.index = uint64(replies[0].Elems[0].Int), uint64(replies[0].Elems[1].Int)
	r.learn(name, p)
	return replies[1:], p, true
}

// progress returns the latest point that the replica here has reached, if any.
func (r *Reads) progress(name string, g Replica) position {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.groupProgress(name)
	if k.next.asked > k.reached.asked && g.HasApplied(k.next.epoch, k.next.index) {
		k.reached = k.next
	}
	return k.reached
}

// groupProgress returns what the node knows of a group. The caller holds the lock.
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

// learn notes how far a group had come at the leader.
func (r *Reads) learn(name string, p position) {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.groupProgress(name)
	// While writes go on, the replica is always a little behind the newest point. So a point is kept until the replica has reached it,
	// unless that takes too long.
	if k.next.asked <= k.reached.asked || k.next.epoch != p.epoch || p.asked-k.next.asked > r.MaxAge/2 {
		k.next = p
	}
}

// refresh asks the leader how far a group has come, unless that is being asked.
func (r *Reads) refresh(name string) {
	r.mu.Lock()
	k := r.groupProgress(name)
	begin := !k.refreshing && (k.next.asked <= k.reached.asked || r.Uptime()-k.next.asked > r.MaxAge/4)
	k.refreshing = k.refreshing || begin
	r.mu.Unlock()
	if !begin {
		return
	}
	r.Go(func(ctx context.Context) {
		r.readFromLeader(ctx, name)
		r.mu.Lock()
		defer r.mu.Unlock()
		k.refreshing = false
	})
}

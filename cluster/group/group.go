// Package group runs one replica of a Raft group together with its state machine. Every replica applies entries
// and takes snapshots. The leader also batches proposals, serves linearizable reads, runs scripts, queues
// blocked calls, expires sessions and advances the cluster clock. Requests enter through [Group.Submit]. The
// package never decides which group owns a key, and never forwards or retries a request: that is package
// route's job. The system group and the region groups differ only in their command tables. The workarounds for
// hashicorp/raft are in package raftshim.
//
// # Blocking calls
//
// There are two kinds of [fsm.BlockingCall]. Pop calls, such as BLPOP, wait for an element. Queued calls, such
// as LOCK.ACQUIRE with WAIT, wait their turn for a lock.
//
//  1. A call that cannot be served immediately becomes a waiter, which the leader keeps in memory in one
//     queue per key (wait_table.go, wait_queues.go). A waiter costs no log entry and no goroutine, and
//     followers do not know about it.
//  2. When the leader builds an entry, it adds the calls of the first waiters on the keys that the entry
//     writes or releases (wait_select.go). They precede the new requests, any of which may serve them.
//  3. After each request that pushes an element or releases a lock, the state machine serves that key's
//     oldest waiter before it runs the next request, so no other client can jump the queue.
//  4. Once the entry is applied, the served waiters get their replies. The others stay queued.
//  5. An entry may contain too few waiters: RENAME does not reveal the length of the list, and a waiter
//     may arrive while the entry is in flight. If a key is still ready afterwards, the leader proposes
//     another entry for its waiters: see serveReadyKeys.
//
// A client that times out while its call is in an entry in flight gets the outcome of that entry. If it got
// nil, the entry could still pop an element for it, and the element would be lost. Any other timeout is a read, and
// waits for a ReadIndex round: see package answer.
//
// A deposed leader drops its waiters. Their nodes resend the calls to the next leader, with the same request
// IDs and the time already waited. The state machine deduplicates by request ID, so a call that was already
// served gets the same reply again.
package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/group/answer"
	"phonond/cluster/group/raftshim"
	"phonond/cluster/groupapi"
	"phonond/cluster/storage"
	"phonond/cluster/tasks"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// errNotProposed means that a blocking call was left out of an entry, because it needs none.
var errNotProposed = errors.New("blocking call not proposed")

// proposal is an encoded request that waits to be proposed, or is in flight.
type proposal struct {
	// Request is the request as [oplog.Request.Append] encodes it. It must be valid, because it is
	// copied into the log unchanged.
	Request []byte
	// Calls are the decoded commands of a write. They determine which waiters the entry may serve, and whether
	// the request may grow the state.
	Calls []command.Call
	// Clock is true if the reply to one of the calls depends on the time.
	Clock bool
	// Done is called exactly once. It must not block, because its goroutine serves other requests too.
	Done func(answer.Answer)

	intent *intent // the notice to replicas to stop reading the request's keys locally; nil if none is needed
	// once forbids an automatic retry: if the request's writes were not announced, Done gets a noIntentError.
	once     bool
	complete *proposal // on the last chunk of a large request: the full request
	waiter   *waiter   // set for a blocked call, so that [Group.waitersFor] puts it into an entry at most once
}

// Group is one replica of a Raft group.
type Group struct {
	cfg  Config
	log  *slog.Logger
	raft *raftshim.Raft

	mu       sync.RWMutex // guards machine and clockRef; Apply, Snapshot and Restore hold it for writing
	machine  fsm.Machine
	clockRef clockRef
	failed   atomic.Bool // the process is about to exit; nothing is applied or served

	budget          budget
	queue           queue
	roundTrips      roundTrips
	readRounds      readRounds
	progress        progress
	waiters         waiterTable
	expirer         sessionExpirer
	locks           lockTracker
	watch           atomic.Pointer[watcher] // the callbacks registered by [Group.Watch]
	slowScripts     atomic.Int64            // scripts still running after the proposer stopped waiting for them
	runningScripts  runningScripts
	lead            atomic.Pointer[leadership] // nil unless this replica is leader and serves requests
	ledTerm         atomic.Uint64              // the last term in which this replica was leader
	leaderChange    tasks.Broadcast
	changeBatch     changeBatch
	reportedSpaces  reportedSpaces
	logEnds         logEnds
	beginningTerm   atomic.Bool // the first entry of a term is in flight
	changeBlocker   atomic.Pointer[string]
	changingMembers atomic.Bool // a membership change is in flight
	// membershipLock is held during a membership change and during a leadership transfer.
	membershipLock chan struct{}
	// transferring is true during a leadership transfer.
	transferring atomic.Bool
	// sawOtherLeader is true if another node has been leader since this replica started.
	sawOtherLeader atomic.Bool
	lease          lease
	holder         leaseholder
	// sawLeader is true once this replica has seen a leader. The election timeout then changes from
	// Timing.InitialElection to the value of the field election, in ns.
	sawLeader atomic.Bool
	election  atomic.Int64

	nextDeadline atomic.Int64 // the earliest deadline of a key on the cluster clock, 0 for none
	armedFor     atomic.Int64 // the key deadline for which the proposer's timer is set
	uniqueTimes  uniqueTimes
	stats        counters

	reloading sync.Mutex // held while raft's configuration is changed

	stop      context.CancelFunc
	stopped   context.Context
	loops     sync.WaitGroup // the group's own goroutines
	proposals sync.WaitGroup // goroutines that await the outcome of an entry
}

// Open starts the replica. If Open cannot read the storage, it returns an error and leaves the
// storage unchanged.
func Open(cfg Config) (*Group, error) {
	cfg.Limits = cfg.Limits.withDefaults()
	g := &Group{
		cfg: cfg, log: cfg.Log.With("group", cfg.Name),
		clockRef: clockRef{arrived: time.Now()}, queue: newQueue(cfg.Limits), budget: budget{limit: cfg.Limits.QueueBytes}, membershipLock: make(chan struct{}, 1),
		expirer: newExpirer(), locks: newLockTracker(), readRounds: readRounds{pacer: pacer{minSpacing: minRoundSpacing}, lastConfirmed: map[string]uint64{}},
	}
	g.cfg.Replica = cmp.Or(g.cfg.Replica, g.cfg.Node)
	if g.cfg.CheckFeatureLevel == nil {
		g.cfg.CheckFeatureLevel = func(int) (known resp.Value) { return known }
	}
	if g.queue.canChunk = g.cfg.CanChunk; g.queue.canChunk == nil {
		g.queue.canChunk = func() bool { return true }
	}
	if g.cfg.MemoryFull == nil {
		g.cfg.MemoryFull = func() bool { return false }
	}
	if g.cfg.Space == nil {
		g.cfg.Space = storage.UnlimitedSpace
	}
	g.cfg.Machine.Changed = g.changed
	g.cfg.Machine.Swapped = g.waiters.swapped
	g.cfg.Machine.Replaced = g.changeBatch.replaced
	g.cfg.Machine.SessionChanged = g.sessionChanged
	g.cfg.Machine.Queue = g.waiters.inQueue
	g.cfg.Machine.Contended = g.waiters.contended
	g.cfg.Machine.Now = g.leaderClock
	g.cfg.Machine.Hottest = g.hottest
	g.machine = fsm.New(g.cfg.Machine)
	g.stopped, g.stop = context.WithCancel(context.Background())
	if cfg.OpenContext != nil {
		defer context.AfterFunc(cfg.OpenContext, g.stop)()
	}
	g.election.Store(int64(cfg.Timing.Election))
	if cfg.Uptime == nil {
		started := time.Now()
		g.cfg.Uptime = func() time.Duration { return time.Since(started) }
	}
	g.holder.init()
	g.raft = raftshim.New(raftshim.Config{
		Storage: cfg.Storage, Stream: cfg.Stream, Servers: cfg.Servers, RPCTimeout: cfg.Timing.RPC, DiskStall: cfg.Timing.DiskStall,
		Space: g.cfg.Space, PeerSpace: g.voterSpace, Essential: opensTerm, CheckPosition: cfg.CheckPosition,
		Uptime: g.cfg.Uptime, PriorGrant: cfg.PriorLeaseGrant, Pipeline: cfg.Limits.Pipeline, Fatal: g.fatal, Log: g.log,
		LogWritten: func(began time.Time) { observe(cfg.Timers.LogWrite, began) },
	})
	if err := g.raft.Start(g.stopped, g.raftConfig(), (*raftFSM)(g)); err != nil {
		g.stop()
		g.raft.Close()
		return nil, fmt.Errorf("group %s: %w", cfg.Name, err)
	}
	g.logEnds.begin(g.raft.LastIndex())
	g.loops.Go(g.watchLeader)
	g.loops.Go(g.propose)
	g.loops.Go(g.snapshots)
	g.loops.Go(g.watchSpace)
	g.loops.Go(g.expireSessions)
	g.loops.Go(g.maintainLease)
	g.loops.Go(g.renewLease)
	g.loops.Go(g.watchForFailover)
	return g, nil
}

func (g *Group) raftConfig() *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(g.cfg.Replica)
	conf.ShutdownOnRemove = false                        // keep raft running until this package stops it, after its users have stopped
	conf.HeartbeatTimeout = g.cfg.Timing.InitialElection // watchLeader switches to the regular timeout once there is a leader
	conf.ElectionTimeout = g.cfg.Timing.InitialElection
	conf.LeaderLeaseTimeout = min(g.cfg.Timing.Lease, g.cfg.Timing.Election)
	// Disable raft's snapshot trigger, which counts only entries. snapshot.go replaces it.
	conf.SnapshotThreshold, conf.SnapshotInterval = math.MaxInt64, time.Hour
	conf.NoLegacyTelemetry = true
	return conf
}

// reload changes raft's configuration.
func (g *Group) reload(change func(*raft.ReloadableConfig)) {
	g.reloading.Lock()
	defer g.reloading.Unlock()
	conf := g.raft.ReloadableConfig() // start from the current values, because ReloadConfig sets every field
	change(&conf)
	if err := g.raft.ReloadConfig(conf); err != nil {
		g.log.Error("raft rejected a configuration reload; this is a bug in phonond", "error", err)
	}
}

// Name returns the group's name.
func (g *Group) Name() string { return g.cfg.Name }

// Replica returns the name of this replica.
func (g *Group) Replica() string { return g.cfg.Replica }

// fatal reports an unrecoverable error to Config.Fatal, unless the replica has already failed.
func (g *Group) fatal(err error) {
	if g.fail() {
		g.cfg.Fatal(fmt.Errorf("group %s: %w", g.cfg.Name, err))
	}
}

// fail stops the replica from applying entries and serving requests. It returns false if the replica had
// already failed.
func (g *Group) fail() bool {
	first := !g.failed.Swap(true)
	// If beginTerm sets g.lead after this line, it finds g.failed set and clears g.lead itself.
	g.lead.Store(nil)
	g.expirer.end(nil)
	g.failWaiters()
	g.progress.end(groupapi.ErrStopped)
	return first
}

// Drain rejects new requests and waits for those in flight.
func (g *Group) Drain() {
	g.stop()
	g.queue.close(groupapi.ErrStopped)
	g.failWaiters()
	g.loops.Wait() // once the group's goroutines have exited, nothing more is proposed
	// Wait for the entries in flight before raft shuts down, because their futures would never complete
	// afterwards (hashicorp/raft#498).
	g.proposals.Wait()
}

// Close stops the replica and closes its storage. The replica remains a member of the group.
//
// On the leader, call [Group.TransferLeadership] first, or the group is leaderless until the next election.
// Also close the peer connections first, because Close waits for raft's goroutines, which may be blocked on
// them.
func (g *Group) Close() error { return errors.Join(g.halt(), g.raft.Close()) }

// Isolate disconnects the replica from its group, so that it acknowledges no entries and grants no votes. Only
// Close or Recover may be called afterwards.
func (g *Group) Isolate() { g.raft.Disconnect() }

// halt stops everything but the storage.
func (g *Group) halt() error {
	g.Drain()
	defer g.progress.end(groupapi.ErrStopped)
	return g.raft.Stop()
}

// Read executes read-only calls, in order, on this replica's current state. The caller must ensure that the
// state is recent enough: see [Group.readIndex].
func (g *Group) Read(calls []command.Call) []resp.Value {
	if c := calls[0]; c.Spec.Has(command.Tail) {
		g.awaitEvents(c)
	}
	replies := make([]resp.Value, len(calls))
	g.readFrom(calls, func(m fsm.State) {
		for i, c := range calls {
			replies[i] = m.Read(c)
		}
	})
	return replies
}

// readFrom calls f with a state from which to serve calls. Expensive calls get a copy, so that they do not
// block Apply.
func (g *Group) readFrom(calls []command.Call, f func(m fsm.State)) {
	g.mu.RLock()
	from, apart := g.machine.Reader(calls)
	if apart {
		g.mu.RUnlock()
	} else {
		defer g.mu.RUnlock()
	}
	f(from)
}

// ReadAt executes read-only calls on this replica's state, and returns that state's log index. It returns 0 if
// the state is from another epoch, is older than the given index, does not own the keys, or is restoring them.
func (g *Group) ReadAt(epoch, least uint64, calls []command.Call) (replies []resp.Value, index uint64) {
	g.readFrom(calls, func(m fsm.State) {
		if m.Epoch() != epoch || m.Index() < least || m.Misrouted(calls) != nil || m.Fenced(calls...) {
			return
		}
		for _, c := range calls {
			replies = append(replies, m.Read(c))
		}
		index = m.Index()
	})
	return replies, index
}

// HasApplied reports whether this replica is in the given epoch and has applied index.
func (g *Group) HasApplied(epoch, index uint64) (reached bool) {
	g.View(func(m fsm.State) { reached = m.Epoch() == epoch && m.Index() >= index })
	return reached
}

// KnowsMigration reports whether this replica has seen the key migration with the given number, or a later one.
func (g *Group) KnowsMigration(number uint64) (knows bool) {
	g.View(func(m fsm.State) { knows = m.Migration().Number >= number })
	return knows
}

// View calls f with the current state. f blocks Apply, so it must be fast. It must not retain references into
// the state, except to parts documented as immutable.
func (g *Group) View(f func(m fsm.State)) {
	g.withMachine(func(m fsm.Machine) { f(m) })
}

// withMachine is View for this package, which may use all of the machine's read methods.
func (g *Group) withMachine(f func(m fsm.Machine)) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	f(g.machine)
}

// Watch calls changed for every key that changes until stop is called. It calls replaced when a snapshot
// replaces the state, in which case any key may have changed. Both callbacks block Apply and must be fast.
// There can be only one watcher at a time.
func (g *Group) Watch(changed func(db int, key string), replaced func()) (stop func()) {
	g.watch.Store(&watcher{changed, replaced})
	return func() { g.watch.Store(nil) }
}

type watcher struct {
	changed  func(db int, key string)
	replaced func()
}

// changed is the state machine's callback for each key that an entry stores or deletes.
func (g *Group) changed(db int, key string, by string) {
	defer func() {
		// Recover here, or the state machine would blame the command and roll it back on this replica only.
		if p := recover(); p != nil {
			g.cfg.Fatal(fmt.Errorf("group %s: panic while reporting a key change (a bug in phonond): %v\n%s", g.cfg.Name, p, debug.Stack()))
		}
	}()
	g.waiters.changed(db, key)
	g.changeBatch.changed(key, by)
	if w := g.watch.Load(); w != nil {
		w.changed(db, key)
	}
}

// noOpReplies returns the replies to calls if none of them would change the state. ok is false otherwise, or if
// there are no calls.
func (g *Group) noOpReplies(calls []command.Call) (replies []resp.Value, ok bool) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for i, c := range calls {
		reply, ok := g.machine.NoOp(c)
		if !ok {
			return nil, false
		}
		if replies == nil {
			replies = make([]resp.Value, len(calls))
		}
		replies[i] = reply
	}
	return g.exactTimes(calls, replies, false), replies != nil
}

// Clock returns the value of the cluster clock in the state, in ms.
func (g *Group) Clock() int64 {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.machine.Clock()
}

// Digest returns the index of the last applied entry, and the rolling digest after this entry.
func (g *Group) Digest() (index, digest uint64) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.machine.Index(), g.machine.Digest()
}

// signal wakes the receiver of ch, which has capacity 1, without blocking.
func signal(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// pause sleeps for d. It returns false if the group stops.
func (g *Group) pause(d time.Duration) bool {
	if d > 0 {
		t := time.NewTimer(d)
		defer t.Stop()
		select {
		case <-t.C:
		case <-g.stopped.Done():
		}
	}
	return g.stopped.Err() == nil
}

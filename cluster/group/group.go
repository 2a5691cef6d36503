// Package group runs one replica of a Raft group with its state machine. Every replica takes
// snapshots. The leader also proposes requests in batches, makes reads linearizable and keeps the
// cluster clock. A replica stops the process after a failed disk write, or when its state differs
// from the leader's. The system group and a region's group differ only in the commands that they
// know. Package cluster owns the groups of a node; package route decides which group gets a
// command.
//
// # How a blocked call is served
//
// A blocking call may make its client wait. There are two kinds, see [fsm.BlockingCall]. Pop calls
// such as BLPOP wait for an element. Queued calls such as LOCK.ACQUIRE with WAIT wait, for example,
// until another client releases a lock.
//
//  1. The client's node sends the call to the leader of the group, see [Group.submitWait]. If the call
//     cannot be served at once, it becomes a waiter: the leader keeps the call in memory, in one queue
//     for each of its keys (waiters.go, waitqueues.go). A waiter costs no entry and no goroutine.
//     Followers do not know the waiters.
//  2. When the leader makes an entry, it finds out which keys the entry writes or releases. It puts
//     the calls of the first waiters for these keys into the same entry (choice.go). In the entry,
//     these calls stand before the new requests, because each new request may serve some of them.
//  3. The state machine executes the entry, one request after the other. When a request has brought
//     an element or released a lock, the state machine first executes the call of the oldest waiter
//     for that key, and then the next request (fsm/wait.go). So no other client can come first.
//  4. When the entry is applied, the waiters that it has served get their replies. The other waiters
//     stay in their queues.
//  5. Sometimes an entry could serve more waiters than it contains. For example, RENAME does not say
//     how many elements the list has, so the entry may contain too few waiters. Or a waiter arrives
//     while the entry that brings an element is already in flight. So if the waiters of a key can
//     still be served after an entry, the leader makes another entry with their calls: see
//     serveReadyKeys.
//
// When the time-out of a client is over, an entry in flight may contain the client's call. Then the
// client gets the outcome of that entry. If the client got nil instead, the entry could still take
// an element for the client, and the element would be lost. The client gets nil only if no entry in
// flight contains its call.
//
// A leader that loses the leadership forgets its waiters. The nodes of the waiting clients send the
// calls to the next leader. They use the same request ids, and say how long each client has waited.
// The state machine remembers replies by request id. So if a call was already served, its client
// gets the same reply again.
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

	"phonond/cluster/group/raftshim"
	"phonond/cluster/storage"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The errors of requests. Where a description says that a request was not applied, this is certain.
var (
	// ErrNotLeader is returned when this replica is not the group's leader, or lost the leadership
	// before the request was in the log. The request was not applied. Blocking calls are an
	// exception: an entry in flight may still serve the call after this error.
	ErrNotLeader = errors.New("not the leader")
	// ErrUncertain is returned when the leadership was lost while the request was in the log. The
	// next leader may or may not apply the request. The sender can safely send it again with the same
	// request id, and the reply then shows the outcome.
	ErrUncertain = errors.New("the leader was lost, the outcome is unknown")
	// ErrBusy is returned when too many requests wait to be proposed, or when the request's origin
	// has too many unacknowledged requests. The request was not applied.
	ErrBusy = errors.New("too many requests are waiting")
	// ErrUnknownProposer is returned when the group does not know the origin of the request. The origin
	// is the run of the node that sent the request: see [fsm.Request]. This attempt was not applied.
	ErrUnknownProposer = errors.New("the request's origin is not known to the group")
	// ErrConflict is returned when a key has changed since it was read for the request. The request
	// was not applied.
	ErrConflict = errors.New("a key that was read has changed")
	// errNotServed is the outcome of a blocking call that was in an entry but was not served, because
	// its keys held nothing for it.
	errNotServed = errors.New("the keys hold nothing for this call")
	// ErrStopped is returned when the group is stopped. Whether the request was applied is unknown.
	ErrStopped = errors.New("the group is stopped")
)

// noReply is the reply that accompanies an error.
var noReply resp.Value

// proposal is an encoded request that waits to be proposed, or is in flight.
type proposal struct {
	// Request is the request as [fsm.Request.Append] encodes it. It must be valid, because it is
	// copied into the log unchanged.
	Request []byte
	// Calls are the decoded commands of a request that writes. They show which waiters the same entry
	// may serve, and whether the request may make the state grow.
	Calls []command.Call
	// Clock is true if the reply to one of the calls depends on the time.
	Clock bool
	// Done is called exactly once, with one reply for each call of the request or with one of the
	// errors of this package. It must not block, because it runs on a goroutine that serves other
	// requests too.
	Done func(replies []resp.Value, err error)

	intent *intent // nil unless the request changes covered keys
	// once is true if the request must not be proposed again as it is. Then Done gets a noIntentError.
	once     bool
	complete *proposal // for the last piece of a large request
	waiter   *waiter   // whose call has waited for intents: see [Group.proposeWaiterAfter]
}

// Group is one replica of a Raft group.
type Group struct {
	cfg  Config
	log  *slog.Logger
	raft *raftshim.Raft

	mu       sync.RWMutex // guards machine and clockRef; Apply, Snapshot and Restore hold it for writing
	machine  *fsm.Machine
	clockRef clockRef
	failed   atomic.Bool // the process is about to end: nothing is applied or answered any more

	queue           queue
	roundTrips      roundTrips
	readRounds      readRounds
	progress        progress
	waiters         waiterTable
	expirer         sessionExpirer
	locks           lockTracker
	watch           atomic.Pointer[watcher] // see [Group.Watch]
	slowScripts     atomic.Int64            // scripts that still run after the proposer stopped waiting for them
	runningScripts  runningScripts
	lead            atomic.Pointer[leadership] // nil unless this replica is leader and serves requests
	ledTerm         atomic.Uint64              // the last term in which this replica was leader
	leader          *leaderWatch
	changeBatch     changeBatch
	reportedSpaces  reportedSpaces
	logEnds         logEnds
	inFlight        chan struct{} // one token for each entry in flight
	beginningTerm   atomic.Bool   // the first entry of a term is in flight
	changeBlocker   atomic.Pointer[string]
	changingMembers atomic.Bool // a change of the members is in flight
	// membershipLock has a token during a change of the members and during a transfer of the leadership.
	membershipLock chan struct{}
	// transferring is true while the leadership is being handed over.
	transferring atomic.Bool
	// sawOtherLeader is true if another node has been leader since this replica started.
	sawOtherLeader atomic.Bool
	lease          lease
	holder         leaseholder
	// sawLeader is true if this replica has seen a leader since it started. Until then the election timeout is that of
	// [Timing.InitialElection], then that in election, in ns.
	sawLeader atomic.Bool
	election  atomic.Int64

	nextDeadline atomic.Int64 // the earliest deadline of a key on the cluster clock, 0 for none
	armedFor     atomic.Int64 // the deadline for which the proposer's timer is set
	uniqueTimes  uniqueTimes
	stats        counters
	census       census

	reloading sync.Mutex // held while raft's configuration is changed

	stop      context.CancelFunc
	stopped   context.Context
	loops     sync.WaitGroup // the group's own goroutines
	proposals sync.WaitGroup // entries whose outcome is awaited
}

// Open starts the replica. If Open cannot read the storage, it returns an error and leaves the
// storage unchanged.
func Open(cfg Config) (*Group, error) {
	g := &Group{
		cfg: cfg, log: cfg.Log.With("group", cfg.Name),
		clockRef: clockRef{arrived: time.Now()}, queue: newQueue(cfg.Limits.QueueBytes), inFlight: make(chan struct{}, maxInFlight), leader: newLeaderWatch(), membershipLock: make(chan struct{}, 1),
		expirer: newExpirer(), locks: newLockTracker(), readRounds: readRounds{lastConfirmed: map[string]uint64{}},
		census: census{wanted: make(chan struct{}, 1)},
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
		Uptime: g.cfg.Uptime, PriorGrant: cfg.PriorLeaseGrant, Fatal: g.fatal, Log: g.log,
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
	g.loops.Go(g.takeCensus)
	return g, nil
}

func (g *Group) raftConfig() *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(g.cfg.Replica)
	conf.ShutdownOnRemove = false                        // only [Group.Close] stops raft, after everything that depends on raft
	conf.HeartbeatTimeout = g.cfg.Timing.InitialElection // until watchLeader has seen a leader
	conf.ElectionTimeout = g.cfg.Timing.InitialElection
	conf.LeaderLeaseTimeout = min(g.cfg.Timing.Lease, g.cfg.Timing.Election)
	// Turn off raft's own rule for snapshots, because it counts only entries. The rule in
	// snapshots.go replaces it.
	conf.SnapshotThreshold, conf.SnapshotInterval = math.MaxInt64, time.Hour
	conf.NoLegacyTelemetry = true
	return conf
}

// reload changes raft's configuration.
func (g *Group) reload(change func(*raft.ReloadableConfig)) {
	g.reloading.Lock()
	defer g.reloading.Unlock()
	conf := g.raft.ReloadableConfig() // the present values, because ReloadConfig sets every field
	change(&conf)
	if err := g.raft.ReloadConfig(conf); err != nil {
		g.log.Error("raft rejected its configuration, which is a bug in phonond", "error", err)
	}
}

// Name returns the group's name.
func (g *Group) Name() string { return g.cfg.Name }

// Replica returns the name of this replica.
func (g *Group) Replica() string { return g.cfg.Replica }

// fatal passes an error that has to end the process to Config.Fatal. It does nothing if the replica
// has failed before.
func (g *Group) fatal(err error) {
	if g.fail() {
		g.cfg.Fatal(fmt.Errorf("group %s: %w", g.cfg.Name, err))
	}
}

// fail makes the replica stop applying entries and answering requests. It returns false if the
// replica had failed before.
func (g *Group) fail() bool {
	first := !g.failed.Swap(true)
	// If beginTerm sets g.lead after this line, it finds g.failed set and clears g.lead itself.
	g.lead.Store(nil)
	g.expirer.end(nil)
	g.failWaiters()
	g.progress.end(ErrStopped)
	return first
}

// Drain refuses new requests and waits for those in flight.
func (g *Group) Drain() {
	g.stop()
	g.queue.close(ErrStopped)
	g.failWaiters()
	g.loops.Wait() // from here on nothing is proposed
	// Wait for the entries in flight before raft is shut down. After a shutdown, raft would never
	// complete their futures (hashicorp/raft#498).
	g.proposals.Wait()
}

// Close stops the replica and closes the storage. The replica stays a member of the group.
//
// If the replica is leader, call [Group.TransferLeadership] first. Otherwise the group has no leader until
// the other replicas notice. Also close the connections between nodes first, because Close waits
// for raft's goroutines, and these wait for answers on the connections.
func (g *Group) Close() error { return errors.Join(g.halt(), g.raft.Close()) }

// Isolate ends the replica's part in the group: it acknowledges no more entries and gives no votes. Only Close and Succeed may
// follow.
func (g *Group) Isolate() { g.raft.Disconnect() }

// halt stops everything but the storage.
func (g *Group) halt() error {
	g.Drain()
	defer g.progress.end(ErrStopped)
	return g.raft.Stop()
}

// Read answers calls that only read, in order, from the present state of this replica. The caller
// has to make sure that this state is recent enough: see [Group.readIndex].
func (g *Group) Read(calls []command.Call) []resp.Value {
	if c := calls[0]; c.Spec.Has(command.Tail) {
		g.awaitEvents(c)
	}
	replies := make([]resp.Value, len(calls))
	g.readFrom(calls, func(m *fsm.Machine) {
		for i, c := range calls {
			replies[i] = m.Read(c)
		}
	})
	return replies
}

// readFrom calls f with the state from which it answers calls. If that takes long, entries are applied meanwhile.
func (g *Group) readFrom(calls []command.Call, f func(m *fsm.Machine)) {
	g.mu.RLock()
	from, apart := g.machine.Reader(calls)
	if apart {
		g.mu.RUnlock()
	} else {
		defer g.mu.RUnlock()
	}
	f(from)
}

// ReadAt answers calls that only read, from the present state of this replica. It returns the index of that state, or 0 if the state
// has another epoch, is older than the entry least, or lacks keys of the calls or is restoring them.
func (g *Group) ReadAt(epoch, least uint64, calls []command.Call) (replies []resp.Value, index uint64) {
	g.readFrom(calls, func(m *fsm.Machine) {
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

// HasApplied reports whether this replica has applied an entry of an epoch.
func (g *Group) HasApplied(epoch, index uint64) (reached bool) {
	g.View(func(m *fsm.Machine) { reached = m.Epoch() == epoch && m.Index() >= index })
	return reached
}

// KnowsMigration reports whether this replica has heard of a move of keys, or of a later one.
func (g *Group) KnowsMigration(number uint64) (knows bool) {
	g.View(func(m *fsm.Machine) { knows = m.Migration().Number >= number })
	return knows
}

// View calls f with the present state. No entry is applied until f returns, so f must be quick. The
// function must not keep references to the state, except to parts that are documented as immutable.
func (g *Group) View(f func(m *fsm.Machine)) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	f(g.machine)
}

// Watch calls changed for each key that changes from now on, until stop is called. If a snapshot replaces the state of this replica, any
// key may have changed, and Watch calls replaced. Both functions must be quick, because they hold up the log. Only one caller at a time
// can watch.
func (g *Group) Watch(changed func(db int, key string), replaced func()) (stop func()) {
	g.watch.Store(&watcher{changed, replaced})
	return func() { g.watch.Store(nil) }
}

type watcher struct {
	changed  func(db int, key string)
	replaced func()
}

// changed is called while an entry is applied that has stored or deleted a key.
func (g *Group) changed(db int, key string, by string) {
	defer func() {
		// The state machine would take a panic for one of the command, and undo it on this replica alone.
		if p := recover(); p != nil {
			g.cfg.Fatal(fmt.Errorf("group %s: a change could not be passed on, which is a defect: %v\n%s", g.cfg.Name, p, debug.Stack()))
		}
	}()
	g.waiters.changed(db, key)
	g.changeBatch.changed(key, by)
	if w := g.watch.Load(); w != nil {
		w.changed(db, key)
	}
}

// noOpReplies answers calls that would change nothing: see [fsm.Machine.NoOp]. If one of the calls
// would change something, or if there are no calls, ok is false.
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

// pause waits, and returns false if the group stops.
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

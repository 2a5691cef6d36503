package group

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"runtime"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// Config is the configuration of a group on one node.
type Config struct {
	Name    string           // "system", or the region that the group is named after
	Node    string           // this node's ID, which never changes
	Replica string           // this replica's name (see [placement.ReplicaName]); defaults to Node
	Machine fsm.Config       // the state machine's configuration
	Storage *storage.Storage // log, votes and snapshots; [Group.Close] closes it
	Stream  raft.StreamLayer
	// Servers is the initial membership, identical on every node. It is used only to bootstrap empty storage. A
	// replica that joins later leaves it empty and waits for the leader to send the log.
	Servers []raft.Server
	// CheckPosition, if not nil, receives the last vote and log entry on disk before the storage is used. An
	// error aborts [Open].
	CheckPosition func(Position) error
	Timing        Timing
	Limits        Limits
	// Fenced opens the replica as [Group.Fence] leaves it.
	Fenced bool
	// AwaitsRegion, if not nil, reports whether the replica must stay out of elections, because its node has restarted
	// and may have missed a recovery. It must be fast.
	AwaitsRegion func() bool

	// OpenContext, if not nil, cancels [Open], which can take a while to restore the last snapshot.
	OpenContext context.Context
	// Fatal is called when the replica cannot continue: a disk write failed or hung, an entry is corrupt or has
	// an unknown format, or the state has diverged from the leader's. The process must then exit; until it
	// does, the replica applies no entries and serves no requests. Fatal is called at most once, from any
	// goroutine.
	Fatal func(error)

	// Peers sends RPCs to the other replicas. If it is nil, all reads go through the leader's log.
	Peers groupapi.Peers
	// FailoverOrder returns the nodes that campaign, in turn, when the leader's process on the given node has
	// exited. If it is nil, failover waits for the election timeout.
	FailoverOrder func(leader string) []string

	// OnLeaderChange, if not nil, is called whenever [Group.LeaderChanged] fires. It must not block.
	OnLeaderChange func()
	// Outbox, if not nil, receives the messages and events of the entries.
	Outbox Outbox
	// Feed, if not nil, is notified of the keys that change while this replica is the leader.
	Feed Feed

	// Scripts runs the scripts of clients, and checks their commands.
	Scripts scripts.Host

	// Space returns the free space on Storage's disk. It is called before every write and must be fast. If it
	// is nil, space is unlimited.
	Space func() status.Space
	// MemoryFull reports whether this node has reached its memory limit. If so, the leader rejects requests
	// that may grow the state with [groupapi.ErrNoMemory]. It is called before every request and must be fast. If it is
	// nil, memory is unlimited.
	MemoryFull func() bool
	// Capacity returns this node's memory for the group's data, from which a leader computes the allowances of its
	// entries. It is called for every request and must be fast. If it is nil, memory is unlimited.
	Capacity func() groupapi.Capacity
	// WatchBudget returns the bytes that a generation of watched keys may take while this replica leads: see
	// [fsm.TrimWatches]. It is called for every entry and must be fast. If it is nil, the budget is [fsm.MaxWatchBytes].
	WatchBudget func() int64
	// SpareBytes returns the size of the largest state that the replica can keep beside a snapshot that it installs. It
	// frees a larger one first. If it is nil, there is always room for both.
	SpareBytes func() int64
	// WatchGrowth is called when a snapshot begins. Its result reports whether the node is running out of memory, which
	// ends the snapshot: that keeps alive all that is deleted or overwritten meanwhile. If it is nil, memory is unlimited.
	WatchGrowth func() (exhausted func() bool)

	// FeatureLevel returns the cluster's feature level, which the leader logs with [fsm.SetLevel]. A leader serves only
	// once its log has reached feature.Lowest. It is nil for the system group, whose log has no level and no tokens.
	FeatureLevel func() int

	Clocks leadership.Clocks
	Timers Timers
	Tracer Tracer // nil outside the simulation
	Log    *slog.Logger
}

// withDefaults replaces the optional fields that are unset.
func (c Config) withDefaults() Config {
	started := time.Now()
	c.Replica = cmp.Or(c.Replica, c.Node)
	c.Limits = c.Limits.withDefaults()

	setDefault(&c.AwaitsRegion, false)
	setDefault(&c.MemoryFull, false)
	setDefault(&c.Capacity, groupapi.Capacity{})
	setDefault(&c.WatchBudget, fsm.MaxWatchBytes)
	setDefault(&c.SpareBytes, math.MaxInt64)
	setDefault(&c.WatchGrowth, func() bool { return false })
	setDefault(&c.Space, storage.UnlimitedSpace())
	if c.Clocks.Uptime == nil {
		c.Clocks.Uptime = func() time.Duration { return time.Since(started) }
	}
	return c
}

func setDefault[T any](f *func() T, result T) {
	if *f == nil {
		*f = func() T { return result }
	}
}

// featureLevel returns the level to log, or 0 if the group logs none.
func (c *Config) featureLevel() int {
	if c.FeatureLevel == nil {
		return 0
	}
	return c.FeatureLevel()
}

func (c *Config) raftConfig() *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(c.Replica)
	// Keep raft running until this package stops it, after its users have stopped.
	conf.ShutdownOnRemove = false
	conf.HeartbeatTimeout = c.Timing.InitialElection // until there is a leader: see [leadership.Elections.SetTimeout]
	conf.ElectionTimeout = c.Timing.InitialElection
	conf.LeaderLeaseTimeout = min(c.Timing.Lease, c.Timing.Election)
	// Disable raft's snapshot trigger, which counts only entries. The snapshotter replaces it.
	conf.SnapshotThreshold = math.MaxInt64
	conf.SnapshotInterval = time.Hour
	conf.NoLegacyTelemetry = true
	return conf
}

// Tracer observes a replica, so that the simulation can check it. The methods must not call the group.
type Tracer interface {
	// Submitted is called for each attempt of a request, and answered just before the attempt gets its result.
	Submitted(r groupapi.Request) (answered func(error))
	// Applying is called before m applies an entry, and applied afterwards. state and term are the replica's; in the
	// state [raft.Shutdown], the entry may be uncommitted: see [Group.Recover].
	// The calls of e are valid only until applied returns.
	Applying(m fsm.Position, e *oplog.Entry, state raft.RaftState, term uint64) (applied func())
	// Recovered is called with the state from which the group restarts after a recovery.
	Recovered(s fsm.Snapshot)
}

// Outbox publishes the messages and events of a group's entries.
type Outbox interface {
	// Applied is called on every replica, once an entry is visible. It must not block.
	Applied(Applied)
	// AfterDelivery calls done once the subscribers have the messages so far, or soon in any case. It must not block.
	AfterDelivery(done func())
	// Restored is called when a snapshot has replaced the entries up to index. The last of them that had events is
	// lastEvents, as far as the snapshot knows.
	Restored(index, lastEvents uint64)
	// Run runs for as long as the replica does.
	Run(context.Context)
}

// Applied describes an entry to an [Outbox].
type Applied struct {
	Index  uint64
	Term   uint64 // the entry's, if this replica has proposed it and knows of no later term; otherwise 0
	Events []fsm.Event
}

// Feed receives the keys that change while this replica is the leader, so that client-side caches can be
// invalidated (CLIENT TRACKING). Its methods must not block.
type Feed interface {
	// HasSubscribers reports whether changes should be collected. It is called for each entry.
	HasSubscribers() bool
	// Changed is called after an entry has changed keys. If all is true, any key may have changed.
	Changed(keys []command.KeyChange, all bool)
	// BecameLeader is called when this replica becomes the leader, before any call of Changed.
	BecameLeader()
}

// Timing holds the timeouts of a group.
type Timing struct {
	// Election is the election timeout. A follower that hears nothing from its leader campaigns after a random
	// time between Election and twice Election. Default 1 s.
	//
	// Voters outside the home region use a shorter timeout, which makes a home voter win. They campaign first
	// and lose, because the home voters still follow the old leader. When a home voter campaigns later, they
	// have already given up on that leader and vote for it.
	Election time.Duration
	// InitialElection replaces Election until the replica has seen a leader. When all nodes start together, the
	// first candidate wins, so voters outside the home region use a longer timeout here. Default 1 s.
	InitialElection time.Duration
	// HomeElection is the election timeout of the voters in the group's home region. When the leader exits, all
	// voters derive from it the time at which each campaigns. Default 1 s.
	HomeElection time.Duration
	// Lease is how long a leader stays in power without responses from a quorum. It must not exceed any voter's
	// Election. Default 500 ms.
	Lease time.Duration
	// RPC is the timeout of a message between replicas. Default 10 s.
	RPC time.Duration
	// DiskStall is how long a disk write may take before the disk counts as hung and the node stops. Default 10
	// s.
	DiskStall time.Duration
	// LeaseGrant is how long a voter promises not to elect another leader, so that the leader can read locally:
	// see [reads.Lease]. It must be below the shortest election timeout; 0 disables leases. PriorLeaseGrant is the
	// longest such promise that the replica may have made before it was restarted.
	LeaseGrant, PriorLeaseGrant time.Duration
}

// pollTimeout returns how long a leader waits for the other replicas' heartbeat responses.
func (t Timing) pollTimeout() time.Duration { return t.Lease / 2 }

// DefaultTiming suits replicas with round trips of up to about 140 ms between them.
func DefaultTiming() Timing {
	return Timing{
		Election:        time.Second,
		InitialElection: time.Second,
		HomeElection:    time.Second,
		Lease:           500 * time.Millisecond,
		RPC:             10 * time.Second,
		DiskStall:       10 * time.Second,
	}
}

// The timeouts of voters outside the home region, as multiples of the home voters' timeouts.
const (
	awayElection = 0.6
	awayFirst    = 2
)

// ForVoter returns the timing for one voter. election is the home voters' election timeout, which should be at
// least seven round trips. home reports whether the voter is in the home region.
func (t Timing) ForVoter(election time.Duration, home bool) Timing {
	t.Election = election
	t.InitialElection = election
	t.HomeElection = election
	t.Lease = election / 2
	if !home {
		t.Election = time.Duration(float64(election) * awayElection)
		t.InitialElection = awayFirst * election
	}
	return t
}

// Limits bound the log and the queue of a group.
type Limits struct {
	// A snapshot is taken after SnapshotInterval (if anything was written), SnapshotEntries entries or
	// SnapshotBytes bytes of entries, whichever comes first. Defaults: 2 minutes, 65536 and 64 MiB.
	SnapshotInterval time.Duration
	SnapshotEntries  int64
	SnapshotBytes    int64
	// TrailingBytes is roughly how much log is kept after a snapshot, so that a lagging follower can catch up
	// without one. Default 128 MiB.
	TrailingBytes int64
	// CatchUpBytes is roughly how much additional log the leader retains for a reachable follower that still
	// needs it, such as one installing a snapshot. Default 1 GiB.
	CatchUpBytes int64
	// TrailingEntries is the minimum number of entries kept after a snapshot, regardless of their size. Default
	// 256.
	TrailingEntries uint64
	// QueueBytes limits the size of the requests that the leader has accepted and not yet answered. Further requests
	// fail with [groupapi.ErrBusy]: see [admission.Budget]. Default 64 MiB.
	QueueBytes int64

	// Only the simulation changes the following thresholds, to reach with few requests what otherwise takes a heavy
	// load. 0 selects the default.

	EntryBytes    int           // the size limit of an entry, and the smallest size of a chunk
	EntryRequests int           // the most requests in an entry
	EntryWaiters  int           // [waiters.Config.PerKey]
	SlowScript    time.Duration // [scripts.Config.SlowAfter]
	SlowScripts   int64         // [scripts.Config.MaxSlow]
	DrainGrants   int           // [fsm.DrainLimit]
	InlineReply   int64         // the memory of a reply that is built without a claim on the budget for replies
	Pipeline      raftshim.PipelineLimits
}

// withDefaults replaces the thresholds that are 0.
func (l Limits) withDefaults() Limits {
	l.EntryBytes = cmp.Or(l.EntryBytes, proposer.MaxEntryBytes)
	l.EntryRequests = cmp.Or(l.EntryRequests, proposer.MaxEntryRequests)
	l.SlowScript = cmp.Or(l.SlowScript, 4*time.Millisecond)
	l.SlowScripts = cmp.Or(l.SlowScripts, int64(runtime.GOMAXPROCS(0)/2), 1)
	l.EntryWaiters = cmp.Or(l.EntryWaiters, 64)
	l.InlineReply = cmp.Or(l.InlineReply, 8<<10)
	l.DrainGrants = cmp.Or(l.DrainGrants, fsm.DrainLimit)
	return l
}

// DefaultLimits returns the default [Limits].
func DefaultLimits() Limits {
	return Limits{
		SnapshotInterval: 2 * time.Minute,
		SnapshotEntries:  65536,
		SnapshotBytes:    64 << 20,
		TrailingBytes:    128 << 20,
		CatchUpBytes:     1 << 30,
		TrailingEntries:  256,
		QueueBytes:       64 << 20,
	}
}

// Observer records durations in seconds. A Prometheus histogram implements it.
type Observer = groupapi.Observer

// Timers record the latency of the stages of a write. Each may be nil.
type Timers struct {
	LogWrite Observer // time to write entries to disk
	Apply    Observer // time to apply an entry
	Commit   Observer // on the leader: time from proposing an entry to replying to its requests
}

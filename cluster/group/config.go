package group

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/group/raftshim"
	"phonond/cluster/groupapi"
	"phonond/cluster/status"
	"phonond/cluster/storage"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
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
	// LeaseGrant is how long a voter promises not to elect another leader, so that the leader can read locally:
	// see [lease]. It must be below the shortest election timeout; 0 disables leases. PriorLeaseGrant is the
	// longest such promise that the replica may have made before it was restarted.
	LeaseGrant, PriorLeaseGrant time.Duration
	// Uptime is a monotonic clock that should keep running during machine suspend. The default clock does not.
	Uptime func() time.Duration
	// Events, if not nil, receives the keyspace events of each entry. It is called only on the node that
	// proposed the entry, and only if no other leader has been elected since. It must not block.
	Events func([]fsm.Event)
	// Feed, if not nil, is notified of the keys that change while this replica is the leader.
	Feed Feed
	// Scripts runs the scripts of clients. It is nil in a group without script commands.
	Scripts Scripts
	// WrongGroup checks a call made by a script. If another group owns one of its keys, WrongGroup returns an
	// explanation for the client, and otherwise "". If it is nil, this group owns every key.
	WrongGroup func(c *command.Call) string
	// Publish, if not nil, is called with the messages that a script has published, in order, after
	// the script's request has succeeded. Publish must not block.
	Publish func([]Message)
	// Subscribers, if not nil, returns how many clients would receive a message, which is the reply to a
	// script's PUBLISH. It must not block.
	Subscribers func(Message) int
	// Space returns the free space on Storage's disk. It is called before every write and must be fast. If it
	// is nil, space is unlimited.
	Space func() status.Space
	// CheckACL returns an error reply if user may not run a command from a script. If it is nil, everything is
	// allowed.
	CheckACL func(user string, args [][]byte) resp.Value
	// Audit, if not nil, is called for each administrative or destructive command that a script ran, and for
	// each command that it was denied. The call identifies the script's client; its Spec may be nil.
	Audit func(call command.Call, reply resp.Value, denied bool)
	// CheckFeatureLevel returns an error reply if a script calls a version-gated command whose feature level
	// some nodes do not support. If it is nil, all levels are supported.
	CheckFeatureLevel func(level int) resp.Value
	// CanChunk reports whether all nodes support requests split over several entries. Nil means that they do.
	CanChunk func() bool
	// CanDrain reports whether all nodes can release a session's locks over several entries
	// ([fsm.SessionStop]). Nil means that they can.
	CanDrain func() bool
	// CanRaiseTokens reports whether all nodes support [fsm.RaiseTokens]. If so, the leader of a group that has issued no
	// token first raises its counter: see [fsm.FirstToken]. Nil means never.
	CanRaiseTokens func() bool
	// FeatureLevel returns the cluster's feature level, which the leader logs with [fsm.SetLevel]. Nil means never.
	FeatureLevel func() int
	// MemoryFull reports whether this node has reached its memory limit. If so, the leader rejects requests
	// that may grow the state with [groupapi.ErrNoMemory]. It is called before every request and must be fast. If it is
	// nil, memory is unlimited.
	MemoryFull func() bool
	// WallTime returns the wall-clock time to record in an entry, in Unix ms. last is the time that the group
	// would record if it just continued from its earlier entries. TTLs do not depend on wall-clock time.
	WallTime func(last int64) int64
	// SyncWallTime, if not nil, is called when this replica becomes leader. It blocks until WallTime has the
	// clock readings that it needs, or ctx is done.
	SyncWallTime func(ctx context.Context)
	Timers       Timers
	Tracer       Tracer // nil outside the simulation
	Log          *slog.Logger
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
}

// DefaultTiming suits replicas with round trips of up to about 140 ms between them.
func DefaultTiming() Timing {
	return Timing{
		Election: time.Second, InitialElection: time.Second, HomeElection: time.Second, Lease: 500 * time.Millisecond, RPC: 10 * time.Second, DiskStall: 10 * time.Second,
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
	t.Election, t.InitialElection, t.HomeElection, t.Lease = election, election, election, election/2
	if !home {
		t.Election, t.InitialElection = time.Duration(float64(election)*awayElection), awayFirst*election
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
	// fail with [groupapi.ErrBusy]: see [budget]. Default 64 MiB.
	QueueBytes int64

	// Only the simulation changes the following thresholds, to reach with few requests what otherwise takes a heavy
	// load. 0 selects the default, which each comment names.

	EntryBytes    int           // [maxEntryBytes]; also the size of a chunk
	EntryRequests int           // [maxEntryRequests]
	EntryWaiters  int           // [maxWaitersPerKey]
	SlowScript    time.Duration // [slowScriptThreshold]
	SlowScripts   int64         // [maxSlowScripts]
	DrainGrants   int           // [fsm.DrainLimit]
	Pipeline      raftshim.PipelineLimits
}

// withDefaults replaces the thresholds that are 0.
func (l Limits) withDefaults() Limits {
	l.EntryBytes, l.EntryRequests = cmp.Or(l.EntryBytes, maxEntryBytes), cmp.Or(l.EntryRequests, maxEntryRequests)
	l.SlowScript, l.SlowScripts = cmp.Or(l.SlowScript, slowScriptThreshold), cmp.Or(l.SlowScripts, maxSlowScripts)
	l.EntryWaiters, l.DrainGrants = cmp.Or(l.EntryWaiters, maxWaitersPerKey), cmp.Or(l.DrainGrants, fsm.DrainLimit)
	return l
}

// DefaultLimits returns the default [Limits].
func DefaultLimits() Limits {
	return Limits{
		SnapshotInterval: 2 * time.Minute, SnapshotEntries: 65536, SnapshotBytes: 64 << 20,
		TrailingBytes: 128 << 20, CatchUpBytes: 1 << 30, TrailingEntries: 256, QueueBytes: 64 << 20,
	}
}

// Observer records durations in seconds. A Prometheus histogram implements it.
type Observer interface{ Observe(seconds float64) }

// Timers record the latency of the stages of a write. Each may be nil.
type Timers struct {
	LogWrite Observer // time to write entries to disk
	Apply    Observer // time to apply an entry
	Commit   Observer // on the leader: time from proposing an entry to replying to its requests
}

func observe(o Observer, began time.Time) {
	if o != nil {
		o.Observe(time.Since(began).Seconds())
	}
}

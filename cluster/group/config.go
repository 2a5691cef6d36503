package group

import (
	"context"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/storage"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Config is the configuration of a group on one node.
type Config struct {
	Name    string           // "system", or the region that the group is named after
	Node    string           // this node's id, which never changes
	Replica string           // the name of this replica, see package replicas; default: Node
	Machine fsm.Config       // the state machine's configuration
	Storage *storage.Storage // log, votes and snapshots; [Group.Close] closes it
	Stream  raft.StreamLayer
	// Servers are the first members of the group, the same on every node. They are used only while
	// the storage is empty. For a replica that is added later, Servers is empty: the replica waits
	// until a leader sends it the log.
	Servers []raft.Server
	// CheckPosition, if not nil, is called before the storage is used. It gets the last vote on the disk, and
	// the term and index of the last entry. If Admit returns an error, the replica is not opened.
	CheckPosition func(Position) error
	Timing        Timing
	Limits        Limits
	// OpenContext, if not nil, is a context that ends [Open] early when it is cancelled. Open may take a
	// while, because it reads the last snapshot.
	OpenContext context.Context
	// Fatal is called when the group cannot continue: a write to the disk failed or hangs, an entry
	// is damaged or has an unknown format, or the state differs from the leader's. The process has to
	// end then. Until it ends, the group applies no entries and answers no requests. Fatal is called
	// at most once, from any goroutine.
	Fatal func(error)
	// Peers reaches the other replicas. If it is nil, every read goes through the log and no key is read locally.
	Peers Peers
	// FailoverOrder returns the nodes that ask for votes when the process of the leader on a node has ended, one after the other. If
	// Heirs is nil, the election timeout applies.
	FailoverOrder func(leader string) []string
	// LeaseGrant is for how long this replica promises not to help to elect another leader. It must be less
	// than the shortest election timeout. With 0 it gives no promises, and asks for none: see [lease].
	// Promised is for how long it may have promised that before it was closed.
	LeaseGrant, PriorLeaseGrant time.Duration
	// Uptime is a clock that goes on while the machine sleeps. The default stops meanwhile.
	Uptime func() time.Duration
	// Events, if not nil, is called with the key events of each entry ([fsm.Machine.TakeEvents]).
	// Only the node that proposed the entry calls it, and only if no other leader has been elected
	// since. Events must not block.
	Events func([]fsm.Event)
	// Feed, if not nil, is told which keys change while this replica leads.
	Feed Feed
	// Scripts runs the scripts of clients. It is nil in a group without script commands.
	Scripts Scripts
	// WrongGroup checks a call in a script. If the call needs a key that another group owns, Elsewhere
	// returns an explanation for the client, else "". If Elsewhere is nil, this group owns every key.
	WrongGroup func(c *command.Call) string
	// Publish, if not nil, is called with the messages that a script has published, in order, after
	// the script's request has succeeded. Publish must not block.
	Publish func([]Message)
	// Space returns how much room the disk of Storage has. The group calls it before every write, so
	// it must be quick. If Space is nil, the room is unlimited.
	Space func() storage.Space
	// CheckACL returns an error if a user may not execute a command of a script. If Denies is nil, every user may do everything.
	CheckACL func(user string, args [][]byte) resp.Value
	// Audit, if not nil, is called for each administrative or destructive command that a script has executed, and for each command
	// that it was denied. The call has the signature of the script's client, and may lack its Spec.
	Audit func(call command.Call, reply resp.Value, denied bool)
	// CheckFeatureLevel returns the reply to a script's call with a [command.Spec.Level] while some nodes may not know it.
	// If CheckFeatureLevel is nil, all nodes do.
	CheckFeatureLevel func(level int) resp.Value
	// CanChunk reports whether large requests may be written in pieces, because all nodes know these. If Pieces is nil, they may.
	CanChunk func() bool
	// CanDrain reports whether all nodes know [fsm.SessionStop]. If Drains is nil, they do.
	CanDrain func() bool
	// MemoryFull reports whether this node has no memory left. If so, and if this replica is leader,
	// it refuses requests that may make the state grow, with [ErrNoMemory]. The group calls
	// MemoryFull before every request, so it must be quick. If MemoryFull is nil, there is always
	// memory.
	MemoryFull func() bool
	// WallTime returns the time of day for an entry, in Unix ms. last is the group's own time at that moment, if
	// nobody corrects it. Times to live do not depend on the time of day.
	WallTime func(last int64) int64
	// SyncWallTime, if not nil, is called when a term begins here. It finds out what Wall has to know, and returns
	// when it does or when ctx ends.
	SyncWallTime func(ctx context.Context)
	Timers       Timers
	Log          *slog.Logger
}

// Peers carries a replica's RPCs, other than Raft's own, to the other replicas of its group. Package rpc
// implements it. The methods do not block and call done exactly once, with an error if there is no reply.
type Peers interface {
	// Heartbeat calls [Group.Heartbeat] on a replica. With lease, it also requests a lease grant.
	Heartbeat(replica string, lease bool, done func(HeartbeatResponse, error))
	// Send delivers a message of package everywhere to [Group.Told] on a replica.
	Send(replica string, message []byte, done func(reply []byte, err error))
}

// Timing are the timeouts of a group.
type Timing struct {
	// Election is the election timeout. A follower that receives nothing from its leader becomes a
	// candidate after a random time between Election and twice Election. Default 1 s.
	//
	// Voters outside the group's home region have a shorter timeout, so that a home voter is elected
	// after a failure. This works as follows. The voters outside ask for votes first, while the home
	// voters still follow the old leader and refuse. Later a home voter asks. It gets the votes of
	// the voters outside, because these have already given up the old leader.
	Election time.Duration
	// The field First replaces Election from the start of this replica until it has seen a leader.
	// When all nodes start together, the first voter that asks for votes is elected. This should be a
	// home voter, so voters outside the home region have a longer timeout here. Default 1 s.
	InitialElection time.Duration
	// HomeElection is the Election of the voters in the home region. The voters that replace a leader whose
	// process has ended take turns: all of them have to measure these by the same timeout. Default 1 s.
	HomeElection time.Duration
	// Lease is how long a leader keeps the leadership without an answer from a majority. Lease must
	// not exceed the Election of any voter. Default 500 ms.
	Lease time.Duration
	// RPC is the timeout of a message between replicas. Default 10 s.
	RPC time.Duration
	// DiskStall is how long one write to the disk may take. After this time the disk is regarded as
	// hung, and the node stops. Default 10 s.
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

// ForVoter returns the timing of one voter. The parameter election is the election timeout of the group's
// home voters; round trips may take up to a seventh of this timeout. The parameter home says
// whether this voter is in the home region.
func (t Timing) ForVoter(election time.Duration, home bool) Timing {
	t.Election, t.InitialElection, t.HomeElection, t.Lease = election, election, election, election/2
	if !home {
		t.Election, t.InitialElection = time.Duration(float64(election)*awayElection), awayFirst*election
	}
	return t
}

// Limits bound the log and the queue of a group.
type Limits struct {
	// A snapshot is taken when the first of three limits is reached: after the time SnapshotInterval,
	// if anything was written; after SnapshotEntries entries; or after SnapshotBytes bytes of
	// entries. Defaults: 2 minutes, 65536 and 64 MiB.
	SnapshotInterval time.Duration
	SnapshotEntries  int64
	SnapshotBytes    int64
	// TrailingBytes is about how many bytes of the log are kept after a snapshot. With these entries,
	// a follower that was down for a while can catch up without the snapshot. Default 128 MiB.
	TrailingBytes int64
	// CatchUpBytes is about how many bytes of the log a leader keeps in addition to TrailingBytes, if
	// a reachable follower still needs them. An example is a follower that installs a snapshot.
	// Default 1 GiB.
	CatchUpBytes int64
	// TrailingEntries is the least number of entries that are kept after a snapshot, however large
	// they are. Default 256.
	TrailingEntries uint64
	// QueueBytes is how many bytes of requests may wait to be proposed. Further requests are
	// refused. Default 64 MiB.
	QueueBytes int64
}

// DefaultLimits are the defaults of [Limits].
func DefaultLimits() Limits {
	return Limits{
		SnapshotInterval: 2 * time.Minute, SnapshotEntries: 65536, SnapshotBytes: 64 << 20,
		TrailingBytes: 128 << 20, CatchUpBytes: 1 << 30, TrailingEntries: 256, QueueBytes: 64 << 20,
	}
}

// Observer gets durations in seconds. A histogram of Prometheus is one.
type Observer interface{ Observe(seconds float64) }

// Timers get how long the steps of a write take. Each may be nil.
type Timers struct {
	LogWrite Observer // writing entries to the disk
	Apply    Observer // executing an entry
	Commit   Observer // on the leader: from the proposal of an entry until its requests are answered
}

func observe(o Observer, began time.Time) {
	if o != nil {
		o.Observe(time.Since(began).Seconds())
	}
}

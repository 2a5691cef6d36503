// Package pubsub delivers to clients on all nodes what is not replicated state: Pub/Sub messages, keyspace
// notifications, and the invalidations of CLIENT TRACKING. Package node calls it for the Redis server and the
// groups. A plain message is delivered at most once. Those of a group's entries outlive its leader: see [Outbox].
//
// Each node exports its subscriber counts to every other node ([export]), which keeps a copy ([imported]). A
// publisher counts receivers in these copies. It withholds a message from a node only under a lease from that
// node, and the node confirms a subscription only once every copy contains it or has no lease. So a stale copy
// can cause a wrong count, but no lost message.
package pubsub

import (
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
	"phonond/redisproto"
)

// Config holds the parts of the node that a [Broker] uses.
type Config struct {
	Peers  *rpc.Peers
	Groups group.Local
	State  *metadata.State
	Tasks  *tasks.Tasks
	Uptime func() time.Duration // a monotonic clock that keeps running during machine suspend
	Server *late.Value[*redisproto.Server]
}

// Broker delivers messages and invalidations between this node's clients and the other nodes.
type Broker struct {
	lost, dropped atomic.Int64 // see MessagesLost and EventsDropped

	cfg         Config
	feed        *Feed        // the change feed of the groups that this node leads
	recovering  sync.RWMutex // held by Recovered, so that no change of a replaced leader follows its reset of feed
	invalidator invalidator
	cursors     cursors
	started     chan struct{} // closed by Start
	// priorLeaseEnd is when any lease that an earlier run of this node granted has expired.
	priorLeaseEnd time.Duration
	peers         atomic.Pointer[[]*peer] // the other nodes; nil before SetNodes, and replaced under mu

	mu       sync.RWMutex // also guards each peer's export
	local    table        // the subscribers on this node
	version  uint64       // the number of changes to local
	outboxes []*Outbox    // replaced, never changed
	// startDeadline is when the latest subscription stops waiting for Start, by Config.Uptime.
	startDeadline time.Duration
}

// New returns a broker and registers its RPC handlers.
func New(cfg Config) *Broker {
	b := &Broker{
		feed:          newFeed(),
		cfg:           cfg,
		started:       make(chan struct{}),
		priorLeaseEnd: cfg.Uptime() + leaseDuration,
		cursors:       cursors{byGroup: map[string]cursor{}},
		local:         newTable(),
	}
	b.invalidator.Config = cfg
	b.invalidator.feed = b.feed
	cfg.Peers.RegisterNotify(b.receive)
	cfg.Peers.Register(map[string]rpc.Handler{
		"pubsub":     b.serveQuery,
		"changes":    b.invalidator.serveChanges,
		methodUpdate: b.serveUpdate,
		methodLease:  b.serveLease,
	})
	return b
}

// Start starts the exchange of subscriber counts. The node must be serving RPCs.
func (b *Broker) Start() {
	close(b.started)
	b.cfg.Tasks.Go(b.watchOwnSilence)
}

// MessagesLost counts unacknowledged plain messages, and gaps in those of a group, once per destination node.
func (b *Broker) MessagesLost() int64 { return b.lost.Load() }

// EventsDropped counts keyspace events that arrived too fast to be published.
func (b *Broker) EventsDropped() int64 { return b.dropped.Load() }

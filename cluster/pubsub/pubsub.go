// Package pubsub delivers to clients on all nodes what is not replicated state: Pub/Sub messages, keyspace
// notifications, and the invalidations of CLIENT TRACKING. Package cluster calls it for the Redis server and the
// groups. It never writes to a Raft log, so messages are delivered at most once.
package pubsub

import (
	"sync"
	"sync/atomic"

	"phonond/cluster/metadata"
	"phonond/cluster/rpc"
	"phonond/cluster/tasks"
	"phonond/redisproto"
)

// Config holds the parts of the node that a [Broker] uses.
type Config struct {
	Peers  *rpc.Peers
	State  *metadata.State
	Tasks  *tasks.Tasks
	Server func() *redisproto.Server // returns the server with this node's clients
}

// Broker delivers messages and invalidations between this node's clients and the other nodes.
type Broker struct {
	Feed *Feed // the change feed of the groups that this node leads
	// Lost counts unacknowledged messages, once per destination node. Dropped counts keyspace events that arrived
	// too fast to be published.
	Lost, Dropped atomic.Int64

	cfg         Config
	invalidator invalidator
	mu          sync.Mutex
	peers       map[string]*peer
}

// New returns a broker and registers its RPC handlers.
func New(cfg Config) *Broker {
	b := &Broker{Feed: newFeed(), cfg: cfg, peers: map[string]*peer{}}
	b.invalidator.Config, b.invalidator.feed = cfg, b.Feed
	cfg.Peers.OnNotify = b.receive
	cfg.Peers.Register(map[string]rpc.Handler{"pubsub": b.serveQuery, "changes": b.invalidator.serveChanges})
	return b
}

package rpc

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/redisproto/replybudget"
)

// Replica is the local replica of a group, as other nodes use it. Package group documents the methods.
type Replica interface {
	Replica() string
	IsLeader() bool
	Leader() string
	TermWithLeader() uint64
	Submit(r groupapi.Request, done func(groupapi.Result))
	EndWait(*groupapi.Wait)
	CancelWait(*groupapi.Wait)
	Heartbeat(lease bool) groupapi.HeartbeatResponse
	HandleLeaseMessage(message []byte, done func(reply []byte, err error))
}

// Config configures [Peers].
type Config struct {
	Self     string          // this node's id
	Ctx      context.Context // canceled once this node, as it stops, has answered its clients
	Commands fsm.Table       // the commands of region groups
	System   fsm.Table       // the commands of the system group
	Replicas Replicas
	Links    Links
	Metadata Metadata
	// Replies is the node's memory for replies, and may be nil. A forwarded read waits up to ReplyWait for it.
	Replies   *replybudget.Budget
	ReplyWait time.Duration
	Log       *slog.Logger
}

// Replicas finds the local replicas.
type Replicas interface {
	// Running reports whether the node has opened its replicas.
	Running() bool
	// Replica returns the local replica of a group. ok is false if there is none.
	Replica(group string) (r Replica, ok bool)
}

// Links are the connections between this node and the others.
type Links interface {
	// Dial connects to the RPC service of another node.
	Dial(ctx context.Context, node string) (net.Conn, error)
	// Down reports whether the latest probes have reached a node neither directly nor through a relay, and the node has
	// no connection to this one that is in use.
	Down(node string) bool
}

// Metadata is this node's copy of the cluster metadata.
type Metadata interface {
	NodeIDs() []string
	// ApplyRecovery applies the metadata of another node's [Peers.AnnounceRecovery]. No later frame of that
	// connection is handled until it returns, so it must not wait for an RPC.
	ApplyRecovery(metadata []byte)
	// Outdated reports whether a recovery has replaced the replica or generation of a group with the given number. It
	// is called only after [Peers.AnnounceRecovery].
	Outdated(group string, number uint64) bool
}

// Peers is one node's RPC client and server.
type Peers struct {
	Config

	runID       uint64 // distinguishes this process from earlier runs of the node
	handlers    map[string]Handler
	onNotify    Handler
	waitSources waitSources
	recovery    atomic.Pointer[announcement] // nil if this node knows of no recovery
	dialCtx     context.Context              // canceled by Close
	stopDialing context.CancelFunc
	running     sync.WaitGroup // tracks the goroutines of outgoing connections

	mu      sync.Mutex
	byNode  map[string]*Peer
	conns   map[*serverConn]struct{}
	senders map[string]*notifySender // notification state by sending node
	closed  bool
}

// New returns the RPC endpoint of a node. It connects to each peer on first use.
func New(cfg Config) *Peers {
	p := &Peers{
		Config:   cfg,
		runID:    rand.Uint64(),
		handlers: map[string]Handler{},
		byNode:   map[string]*Peer{},
		conns:    map[*serverConn]struct{}{},
		senders:  map[string]*notifySender{},
	}
	p.dialCtx, p.stopDialing = context.WithCancel(context.Background())
	return p
}

// Nodes returns the ids of all nodes.
func (p *Peers) Nodes() []string { return p.Metadata.NodeIDs() }

// Peer returns the client for another node.
func (p *Peers) Peer(node string) *Peer {
	p.mu.Lock()
	defer p.mu.Unlock()
	peer := p.byNode[node]
	if peer == nil {
		peer = &Peer{node: node, peers: p, pending: map[uint64]pendingFrame{}}
		p.byNode[node] = peer
	}
	return peer
}

// Close closes all connections. Pending and future RPCs fail.
func (p *Peers) Close() {
	p.mu.Lock()
	p.closed = true
	conns := slices.Collect(maps.Keys(p.conns))
	peers := slices.Collect(maps.Values(p.byNode))
	p.mu.Unlock()
	for _, c := range conns {
		c.fail(net.ErrClosed)
		c.Conn.Close()
	}
	p.stopDialing()
	for _, peer := range peers {
		peer.mu.Lock()
		finish := peer.fail(peer.conn, groupapi.ErrUncertain)
		peer.mu.Unlock()
		finish()
	}
	p.running.Wait()
}

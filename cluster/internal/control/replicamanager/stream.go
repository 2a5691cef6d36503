package replicamanager

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/internal/placement"
)

// stream is the [raft.StreamLayer] of one replica. Raft addresses a replica by name; the node's network address
// is resolved for each connection.
type stream struct {
	net.Listener
	mux    *transport.Mux
	verify func(ctx context.Context, node string) error // called before each dial
	node   string
	group  string
	open   context.Context // cancelled by Close, which aborts pending dials
	end    context.CancelFunc
}

func newStream(mux *transport.Mux, verify func(context.Context, string) error, node, group, replica string) *stream {
	s := &stream{Listener: mux.HandleReplica(group, replica), mux: mux, verify: verify, node: node, group: group}
	s.open, s.end = context.WithCancel(context.Background())
	return s
}

// Close closes the listener and aborts pending dials, so that closing a group does not wait for unreachable
// nodes.
func (s *stream) Close() error {
	s.end()
	return s.Listener.Close()
}

var _ raft.StreamLayer = (*stream)(nil)

// raftDialTimeout caps Raft's dial timeout. A partitioned replica starts an election about once a second and
// dials every other node each time. With Raft's own timeout, which covers a whole RPC, it accumulates over a
// hundred open sockets.
const raftDialTimeout = 3 * time.Second

func (s *stream) Accept() (net.Conn, error) {
	c, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return transport.WithProgress(c, transport.RaftIdle), nil
}

func (s *stream) Dial(node raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.open, min(timeout, raftDialTimeout))
	defer cancel()
	if err := s.verify(ctx, placement.ReplicaNode(string(node))); err != nil {
		return nil, err
	}
	c, err := s.mux.DialNode(ctx, string(node), transport.Raft, s.group)
	if err != nil {
		return nil, err
	}
	return transport.WithProgress(c, transport.RaftIdle), nil
}

func (s *stream) Addr() net.Addr { return &net.UnixAddr{Name: s.node, Net: "node"} }

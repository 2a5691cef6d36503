package replica

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/placement"
	"phonond/cluster/transport"
)

// stream opens raft's connections for one group. A replica's address, as raft sees it, is its name; the
// stream looks up where that node is for each connection.
type stream struct {
	net.Listener
	mux      *transport.Mux
	acquaint func(ctx context.Context, node string) error // called before each connection
	node     string
	group    string
	open     context.Context // ends when the stream closes, and with it each attempt to connect
	end      context.CancelFunc
}

func newStream(mux *transport.Mux, acquaint func(context.Context, string) error, node, group, replica string) *stream {
	s := &stream{Listener: mux.HandleReplica(group, replica), mux: mux, acquaint: acquaint, node: node, group: group}
	s.open, s.end = context.WithCancel(context.Background())
	return s
}

// Close closes the stream. A group that closes does not wait for nodes that do not answer.
func (s *stream) Close() error {
	s.end()
	return s.Listener.Close()
}

var _ raft.StreamLayer = (*stream)(nil)

// raftDial limits the time in which raft may connect to a node. A replica that is cut off asks for
// votes about every second, and each time dials all other nodes. With raft's own limit, which is the
// time for a whole answer, it had more than a hundred sockets open.
const raftDial = 3 * time.Second

func (s *stream) Accept() (net.Conn, error) {
	c, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return transport.WithProgress(c, transport.RaftIdle), nil
}

func (s *stream) Dial(node raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.open, min(timeout, raftDial))
	defer cancel()
	if err := s.acquaint(ctx, placement.ReplicaNode(string(node))); err != nil {
		return nil, err
	}
	c, err := s.mux.DialNode(ctx, string(node), transport.Raft, s.group, 0)
	if err != nil {
		return nil, err
	}
	return transport.WithProgress(c, transport.RaftIdle), nil
}

func (s *stream) Addr() net.Addr { return &net.UnixAddr{Name: s.node, Net: "node"} }

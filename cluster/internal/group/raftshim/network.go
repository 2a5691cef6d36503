package raftshim

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
)

// network carries Raft's RPCs in the wire format of [raft.NetworkTransport], which released nodes use. A request
// is a type byte and a MessagePack value. A response is an error string and a value. Unlike the library, network
// reads the next request on a connection before it has responded to the last: see [network.serve].
//
// A replica's address is its ID. The stream layer resolves it when it dials.
type network struct {
	stream  raft.StreamLayer
	timeout time.Duration
	rpcs    chan raft.RPC   // the requests of other replicas
	hangups chan<- struct{} // signalled when an incoming connection closes

	open  context.Context // cancelled by Close, which closes all connections
	Close func() error

	withdrawn atomic.Bool // see [Raft.Withdraw]

	mu   sync.Mutex
	idle map[raft.ServerID][]*conn
}

// The type bytes of requests.
const (
	rpcAppendEntries byte = iota
	rpcRequestVote
	rpcInstallSnapshot
	rpcTimeoutNow
	rpcRequestPreVote
)

const (
	// pooledConnections is the number of idle connections kept per peer: one each for heartbeats, entries and
	// other requests.
	pooledConnections = 3
	// minBandwidth is the bandwidth required between replicas, in bytes per second.
	minBandwidth = 512 << 10
	// snapshotBytesPerTimeout is how much of a snapshot earns one more RPC timeout. It is generous, because the
	// follower responds only after it has restored the snapshot.
	snapshotBytesPerTimeout = 256 << 10
	bufferBytes             = 64 << 10
)

func newNetwork(stream raft.StreamLayer, timeout time.Duration, hangups chan<- struct{}) *network {
	open, cancel := context.WithCancel(context.Background())
	n := &network{
		stream:  stream,
		timeout: timeout,
		rpcs:    make(chan raft.RPC),
		hangups: hangups,
		open:    open,
		idle:    map[raft.ServerID][]*conn{},
	}
	n.Close = sync.OnceValue(func() error {
		cancel()
		return stream.Close()
	})
	go n.accept()
	return n
}

// deadline returns when the response to a request of the given size is overdue. With the same time for every
// request, a 16 MiB value would never arrive over a slow link.
func (n *network) deadline(bytes int) time.Time {
	return time.Now().Add(n.timeout + time.Duration(bytes)*time.Second/minBandwidth)
}

// call sends a request that carries the given number of bytes of entries, and waits for its response.
func (n *network) call(to raft.ServerID, kind byte, request, response any, bytes int) error {
	c, err := n.connect(to)
	if err != nil {
		return err
	}
	if err := c.roundTrip(n.deadline(bytes), kind, request, nil, response); err != nil {
		c.close()
		return err
	}

	n.mu.Lock()
	n.dropObsolete(to)
	keep := len(n.idle[to]) < pooledConnections
	if keep {
		n.idle[to] = append(n.idle[to], c)
	}
	n.mu.Unlock()
	if !keep {
		c.close()
	}
	return nil
}

// sendSnapshot sends a snapshot and waits for the response. The connection is not reused, because the receiver
// may leave some of the data unread.
func (n *network) sendSnapshot(
	to raft.ServerID,
	request *raft.InstallSnapshotRequest,
	data io.Reader,
	response *raft.InstallSnapshotResponse,
) error {
	c, err := n.connect(to)
	if err != nil {
		return err
	}
	defer c.close()
	deadline := time.Now().Add(n.timeout * time.Duration(1+request.Size/snapshotBytesPerTimeout))
	return c.roundTrip(deadline, rpcInstallSnapshot, request, data, response)
}

// connect returns an idle connection to a replica, or dials a new one.
func (n *network) connect(to raft.ServerID) (*conn, error) {
	if n.open.Err() != nil {
		return nil, raft.ErrTransportShutdown
	}
	if c := n.takeIdle(to); c != nil {
		return c, nil
	}
	c, err := n.stream.Dial(raft.ServerAddress(to), n.timeout)
	if err != nil {
		return nil, err
	}
	return n.newConn(c), nil
}

// takeIdle returns the most recently used idle connection to a replica, or nil.
func (n *network) takeIdle(to raft.ServerID) *conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dropObsolete(to)
	idle := n.idle[to]
	if len(idle) == 0 {
		return nil
	}
	c := idle[len(idle)-1]
	idle[len(idle)-1] = nil
	n.idle[to] = idle[:len(idle)-1]
	return c
}

// conn is a connection between two replicas. One goroutine may read while another writes.
type conn struct {
	net.Conn
	r     *bufio.Reader
	w     *bufio.Writer
	dec   *codec.Decoder
	enc   *codec.Encoder
	close func()

	path                rerouted
	replacing, replaced atomic.Bool // whether a successor has been dialled, and is in the pool
}

// The library encodes times in MessagePack's old format, and decodes both.
var encoding, decoding = oldTimeFormat(), new(codec.MsgpackHandle)

func oldTimeFormat() *codec.MsgpackHandle {
	h := new(codec.MsgpackHandle)
	h.TimeNotBuiltin = true
	return h
}

func (n *network) newConn(raw net.Conn) *conn {
	c := &conn{
		Conn: raw,
		path: pathOf(raw),
		r:    bufio.NewReaderSize(raw, bufferBytes),
		w:    bufio.NewWriterSize(raw, bufferBytes),
	}
	c.dec = codec.NewDecoder(c.r, decoding)
	c.enc = codec.NewEncoder(c.w, encoding)
	unregister := context.AfterFunc(n.open, func() { raw.Close() })
	c.close = func() {
		unregister()
		raw.Close()
	}
	return c
}

func (c *conn) roundTrip(deadline time.Time, kind byte, request any, body io.Reader, response any) error {
	if err := c.SetDeadline(deadline); err != nil {
		return err
	}
	if err := c.writeRequest(kind, request, body); err != nil {
		return err
	}
	return c.readResponse(response)
}

// writeRequest sends a request, followed by body unless that is nil.
func (c *conn) writeRequest(kind byte, request any, body io.Reader) error {
	if err := errors.Join(c.w.WriteByte(kind), c.encode(request)); err != nil {
		return err
	}
	if body != nil {
		if _, err := io.Copy(c.w, body); err != nil {
			return err
		}
	}
	return c.w.Flush()
}

func (c *conn) readResponse(response any) error {
	var failure string
	if err := c.dec.Decode(&failure); err != nil {
		return err
	}
	if failure != "" {
		return errors.New(failure)
	}
	return c.decode(response)
}

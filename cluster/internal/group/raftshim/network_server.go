package raftshim

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/tasks"
)

// acceptRetry is the pause after a failed Accept, such as for lack of file descriptors.
const acceptRetry = 100 * time.Millisecond

// accept serves incoming connections until the network closes.
func (n *network) accept() {
	for {
		c, err := n.stream.Accept()
		if err == nil {
			go n.serve(n.newConn(c))
			continue
		}
		select {
		case <-n.open.Done():
			return
		case <-time.After(acceptRetry):
		}
	}
}

// serve passes a connection's requests to n.rpcs, and responds in the same order. It reads ahead, so that the
// [inbox] can store pipelined entries with one disk write.
func (n *network) serve(c *conn) {
	pending := make(chan chan raft.RPCResponse, maxPipelinedMessages)
	go n.respond(c, pending)
	defer close(pending)
	for {
		// Queue the response ahead of its request, so that respond is woken once per request and not twice.
		response := make(chan raft.RPCResponse, 1)
		pending <- response
		rpc, err := c.readRequest()
		if err != nil {
			close(response)
			tasks.Wake(n.hangups)
			return
		}
		rpc.RespChan = response
		if rpc.Reader != nil {
			rpc.Reader = &timedReader{Reader: rpc.Reader, conn: c, timeout: n.timeout}
		}
		select {
		case n.rpcs <- rpc:
		case <-n.open.Done():
			return
		}
		if rpc.Reader != nil {
			return // the rest of the connection is the snapshot
		}
	}
}

// timedReader reads the data of a snapshot, and fails for good if its sender falls silent. The Raft loop reads that data,
// so a paused leader would otherwise keep this replica from voting for a successor.
type timedReader struct {
	io.Reader
	conn    *conn
	timeout time.Duration
	err     error
}

func (r *timedReader) Read(b []byte) (n int, err error) {
	if r.err == nil {
		_ = r.conn.SetReadDeadline(time.Now().Add(r.timeout)) // if the connection is closed, Read says so
		n, r.err = r.Reader.Read(b)
	}
	return n, r.err
}

// respond writes the pending responses, and then closes the connection. It always drains pending.
func (n *network) respond(c *conn, pending <-chan chan raft.RPCResponse) {
	defer c.close()
	for next := range pending {
		select {
		case response, requested := <-next:
			if requested && c.writeResponse(response) != nil {
				c.close()
			}
		case <-n.open.Done():
		}
	}
}

func (c *conn) readRequest() (rpc raft.RPC, err error) {
	kind, err := c.r.ReadByte()
	if err != nil {
		return rpc, err
	}
	switch kind {
	case rpcAppendEntries:
		rpc.Command = new(raft.AppendEntriesRequest)
	case rpcRequestVote:
		rpc.Command = new(raft.RequestVoteRequest)
	case rpcInstallSnapshot:
		rpc.Command = new(raft.InstallSnapshotRequest)
	case rpcTimeoutNow:
		rpc.Command = new(raft.TimeoutNowRequest)
	case rpcRequestPreVote:
		rpc.Command = new(raft.RequestPreVoteRequest)
	default:
		return rpc, fmt.Errorf("unknown RPC type %d", kind)
	}
	err = c.decode(rpc.Command)
	if snapshot, ok := rpc.Command.(*raft.InstallSnapshotRequest); ok {
		rpc.Reader = io.LimitReader(c.r, snapshot.Size)
	}
	return rpc, err
}

func (c *conn) writeResponse(r raft.RPCResponse) error {
	failure := ""
	if r.Error != nil {
		failure = r.Error.Error()
	}
	return errors.Join(c.enc.Encode(failure), c.encode(r.Response), c.w.Flush())
}

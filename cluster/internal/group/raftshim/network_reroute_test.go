package raftshim

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	cport "phonond/cluster/internal/peer/transport"
	"phonond/scripts/harness/virtualtime"
)

var _ rerouted = cport.Rerouted(nil)

// slowDialStream connects a network to itself. A dial takes a second, and a change of route supersedes all
// connections.
type slowDialStream struct {
	*cport.PipeListener
	route     atomic.Int64
	abandoned atomic.Int64 // the connections of lower routes are closed
	failures  atomic.Int64 // the number of dials that are still to fail
	open      sync.Map     // the set of open *routedConn
}

type routedConn struct {
	net.Conn
	stream *slowDialStream
	route  int64
}

func (c *routedConn) Superseded() bool { return c.route != c.stream.route.Load() }
func (c *routedConn) Abandoned() bool  { return c.route < c.stream.abandoned.Load() }

func (c *routedConn) Close() error {
	c.stream.open.Delete(c)
	return c.Conn.Close()
}

func (s *slowDialStream) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	time.Sleep(time.Second)
	if s.failures.Add(-1) >= 0 {
		return nil, net.ErrClosed
	}
	near, far := net.Pipe()
	s.Offer(far)
	c := &routedConn{near, s, s.route.Load()}
	s.open.Store(c, true)
	return c, nil
}

func TestHeartbeatsDoNotWaitForTheConnectionOnANewRoute(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &slowDialStream{PipeListener: cport.NewPipeListener()}
		n := newNetwork(s, time.Minute, nil)
		defer n.Close()
		heartbeat := func() time.Duration {
			go func() { rpc := <-n.rpcs; rpc.Respond(new(raft.AppendEntriesResponse), nil) }()
			began := time.Now()
			must(t, n.call("a", rpcAppendEntries, new(raft.AppendEntriesRequest), new(raft.AppendEntriesResponse), 0))
			return time.Since(began)
		}
		heartbeat()
		s.route.Add(1)
		s.failures.Store(1)
		for range 50 {
			if took := heartbeat(); took > 0 {
				t.Fatalf("a heartbeat took %v", took)
			}
			time.Sleep(100 * time.Millisecond)
		}
		for c := range s.open.Range {
			if c := c.(*routedConn); c.Superseded() {
				t.Error("a connection on the old route is still open")
			} else {
				c.Conn.Close()
			}
		}
		s.abandoned.Store(s.route.Add(1))
		heartbeat() // it would fail on the pooled connection
	})
}

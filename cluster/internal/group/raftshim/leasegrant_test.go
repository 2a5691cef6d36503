package raftshim

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// resettingStream is a stream layer whose first connections are reset on use, as after the peer's machine has
// rebooted.
type resettingStream struct {
	net.Listener
	resets int
}

func (r *resettingStream) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if r.resets > 0 {
		r.resets--
		to = raft.ServerAddress(r.Addr().String())
	}
	return net.DialTimeout("tcp", string(to), timeout)
}

// Accept resets a connection after the first byte.
func (r *resettingStream) Accept() (net.Conn, error) {
	c, err := r.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c.Read(make([]byte, 1))
	c.(*net.TCPConn).SetLinger(0)
	return c, c.Close()
}

func TestVoteRequestIsRetriedAfterConnectionReset(t *testing.T) {
	voter, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, time.Minute, io.Discard)
	must(t, err)
	defer voter.Close()
	go func() {
		request := <-voter.Consumer()
		request.Respond(&raft.RequestPreVoteResponse{Granted: true}, nil)
	}()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	candidate := transport{
		network: newNetwork(&resettingStream{l, pooledConnections}, time.Minute, nil),
		grants:  &leaseGrants{uptime: func() time.Duration { return time.Hour }},
	}
	defer candidate.Close()
	var response raft.RequestPreVoteResponse
	if err := candidate.RequestPreVote(raft.ServerID(voter.LocalAddr()), "", &raft.RequestPreVoteRequest{}, &response); err != nil || !response.Granted {
		t.Errorf("RequestPreVote = %+v, %v; want granted", response, err)
	}
}

// Raft still reports the old term while it handles a vote request, so it must not promise then not to vote.
func TestVoterNeverGrantsLeaderLeaseWhileVoting(t *testing.T) {
	now := time.Duration(0)
	p := leaseGrants{uptime: func() time.Duration { return now }}
	if !p.tryVote(func() {
		if d := p.grant(time.Second); d != 0 {
			t.Errorf("grant during a vote = %v, want 0", d)
		}
	}) {
		t.Error("vote was blocked without a lease grant")
	}
	if d := p.grant(time.Second); d != time.Second || p.tryVote(func() {
		t.Error("voted while a lease grant was in force")
	}) || p.checkExpired() == nil {
		t.Errorf("grant = %v, want 1s during which voting is blocked", d)
	}
	now = time.Second
	if p.checkExpired() != nil || !p.tryVote(func() {}) {
		t.Error("vote was blocked after the lease grant expired")
	}
}

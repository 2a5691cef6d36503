package raftshim

import (
	"errors"
	"io"
	"net"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
)

// tcpStream is a stream layer on which a replica's ID is its TCP address.
type tcpStream struct{ net.Listener }

func (tcpStream) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", string(to), timeout)
}

// Released nodes use the library's transport, so every RPC must work in both directions.
func TestWireFormatMatchesTheLibrary(t *testing.T) {
	library, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, time.Minute, io.Discard)
	must(t, err)
	defer library.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	r := New(Config{Storage: storage.Memory(), Uptime: func() time.Duration { return 0 }})
	ours := transport{
		network:       newNetwork(tcpStream{l}, time.Minute, nil),
		store:         r.asyncLog,
		log:           r.retentionLog,
		grants:        &r.grants,
		failingWrites: new(sync.Map),
		idle:          newIdleFollowers(new(raft.Config)),
		spare:         &spare{commitIndex: func() uint64 { return 0 }},
		space:         func(string) status.Space { return status.Space{} },
	}
	defer ours.Close()
	r.asyncLog.term.Store(3)

	type sender interface {
		raft.Transport
		raft.WithPreVote
	}
	for _, c := range []struct {
		from sender
		to   raft.ServerAddress
		rpcs <-chan raft.RPC
	}{{ours, library.LocalAddr(), library.Consumer()}, {library, ours.LocalAddr(), ours.network.rpcs}} {
		id := raft.ServerID(c.to)
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("a"), Addr: []byte("a")}
		// check answers one RPC with response or failure, and compares what both sides get.
		check := func(request, response, got any, failure error, send func() error) {
			t.Helper()
			sent := make(chan error, 1)
			go func() { sent <- send() }()
			rpc := <-c.rpcs
			if !reflect.DeepEqual(rpc.Command, request) {
				t.Errorf("%T sent %+v, which arrived as %+v", c.from, request, rpc.Command)
			}
			if rpc.Reader != nil {
				if data, err := io.ReadAll(rpc.Reader); string(data) != "state" || err != nil {
					t.Errorf("snapshot from %T = %q, %v", c.from, data, err)
				}
			}
			rpc.Respond(response, failure)
			err := <-sent
			if failure != nil && (err == nil || err.Error() != failure.Error()) ||
				failure == nil && (err != nil || !reflect.DeepEqual(got, response)) {
				t.Errorf("%T got %+v, %v; want %+v, %v", c.from, got, err, response, failure)
			}
		}
		entries, stored := &raft.AppendEntriesRequest{
			RPCHeader: header, Term: 3, PrevLogEntry: 4, PrevLogTerm: 2, LeaderCommitIndex: 4,
			Entries: []*raft.Log{{Index: 5, Term: 3, Data: []byte("x"), AppendedAt: time.Unix(1e9, 0).UTC()}},
		}, new(raft.AppendEntriesResponse)
		appendEntries := func() error { return c.from.AppendEntries(id, c.to, new(*entries), stored) }
		check(entries, nil, nil, errors.New("disk failure"), appendEntries)
		check(entries, &raft.AppendEntriesResponse{RPCHeader: header, Term: 3, LastLog: 4, Success: true}, stored, nil, appendEntries)
		vote := &raft.RequestVoteRequest{RPCHeader: header, Term: 3, LastLogIndex: 5}
		voted := new(raft.RequestVoteResponse)
		check(vote, &raft.RequestVoteResponse{Term: 4, Granted: true}, voted, nil, func() error {
			return c.from.RequestVote(id, c.to, vote, voted)
		})
		preVote, preVoted := &raft.RequestPreVoteRequest{RPCHeader: header, Term: 4}, new(raft.RequestPreVoteResponse)
		check(preVote, &raft.RequestPreVoteResponse{Term: 4, Granted: true}, preVoted, nil, func() error {
			return c.from.RequestPreVote(id, c.to, preVote, preVoted)
		})
		timeout, timedOut := &raft.TimeoutNowRequest{RPCHeader: header}, new(raft.TimeoutNowResponse)
		check(timeout, &raft.TimeoutNowResponse{RPCHeader: header}, timedOut, nil, func() error {
			return c.from.TimeoutNow(id, c.to, timeout, timedOut)
		})
		snapshot := &raft.InstallSnapshotRequest{RPCHeader: header, Term: 3, LastLogIndex: 9, Size: 5}
		installed := new(raft.InstallSnapshotResponse)
		check(snapshot, &raft.InstallSnapshotResponse{Term: 3, Success: true}, installed, nil, func() error {
			return c.from.InstallSnapshot(id, c.to, snapshot, installed, strings.NewReader("state"))
		})
	}
}

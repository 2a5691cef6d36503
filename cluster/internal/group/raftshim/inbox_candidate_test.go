package raftshim

import (
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
	"phonond/scripts/harness/virtualtime"
)

// lonelyStream is a stream layer that reaches nobody.
type lonelyStream struct{ pipeStream }

func (lonelyStream) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	return nil, net.ErrClosed
}

// emptyFSM is a state machine without state.
type emptyFSM struct{ raft.ConfigurationStore }

func (emptyFSM) Restore(io.ReadCloser) error { return nil }

var threeVoters = []raft.Server{{ID: "self", Address: "self"}, {ID: "leader", Address: "leader"}, {ID: "other", Address: "other"}}

// voter is a replica whose peers are played by the test.
type voter struct {
	*Raft
	t *testing.T
}

func startVoter(t *testing.T) voter { return startReplica(t, threeVoters) }

func startReplica(t *testing.T, servers []raft.Server) voter {
	began := time.Now()
	r := New(Config{
		Storage:    storage.Memory(),
		Stream:     lonelyStream{make(pipeStream)},
		Servers:    servers,
		RPCTimeout: time.Second,
		DiskStall:  time.Minute,
		Space:      func() status.Space { return status.Space{} },
		Uptime:     func() time.Duration { return time.Since(began) },
		Fatal:      func(err error) { t.Error(err) },
		Log:        slog.New(slog.DiscardHandler),
	})
	conf := raft.DefaultConfig()
	conf.LocalID = "self"
	must(t, r.Start(t.Context(), conf, emptyFSM{}, unlimitedSpace{}))
	t.Cleanup(func() {
		r.Stop()
		r.Close()
	})
	return voter{r, t}
}

func headerOf(sender string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(sender), Addr: []byte(sender)}
}

func (v voter) receive(message any) any {
	v.t.Helper()
	responses := make(chan raft.RPCResponse, 1)
	v.trans.network.rpcs <- raft.RPC{Command: message, Reader: strings.NewReader(""), RespChan: responses}
	response := <-responses
	must(v.t, response.Error)
	return response.Response
}

// grantsPreVote reports whether the voter would support the candidate "other", whose log is longer than its own.
func (v voter) grantsPreVote() bool {
	v.t.Helper()
	request := &raft.RequestPreVoteRequest{
		RPCHeader:    headerOf("other"),
		Term:         v.CurrentTerm() + 1,
		LastLogIndex: 100,
		LastLogTerm:  v.CurrentTerm(),
	}
	return v.receive(request).(*raft.RequestPreVoteResponse).Granted
}

func TestCandidateThatReceivesSnapshotForgetsLostLeader(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		v := startVoter(t)
		time.Sleep(time.Minute)
		if v.State() != raft.Candidate {
			t.Fatalf("the voter is a %v, want a candidate", v.State())
		}
		v.receive(&raft.InstallSnapshotRequest{
			RPCHeader:          headerOf("leader"),
			SnapshotVersion:    raft.SnapshotVersionMax,
			Term:               v.CurrentTerm(),
			LastLogIndex:       10,
			LastLogTerm:        v.CurrentTerm(),
			Configuration:      raft.EncodeConfiguration(raft.Configuration{Servers: threeVoters}),
			ConfigurationIndex: 1,
		})
		if v.AppliedIndex() != 10 || v.grantsPreVote() {
			t.Errorf("the voter has applied index %d, want 10, and must not support a candidate while its leader is up", v.AppliedIndex())
		}
		time.Sleep(time.Minute)
		if leader, _ := v.LeaderWithID(); leader != "" || !v.grantsPreVote() {
			t.Errorf("a minute after its last message, the voter's leader is %q, or it supports no other candidate", leader)
		}
	})
}

func TestCandidateThatLostAnEarlyCampaignVotesAfterTheWinnerIsLost(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		v := startVoter(t)
		v.Campaign()
		synctest.Wait()
		v.receive(&raft.AppendEntriesRequest{RPCHeader: headerOf("leader"), Term: v.CurrentTerm()})
		time.Sleep(time.Minute)
		if !v.grantsPreVote() {
			t.Error("a minute after its leader's last message, the voter supports no other candidate")
		}
	})
}

func TestNonvoterDoesNotCampaign(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		servers := slices.Clone(threeVoters)
		servers[0].Suffrage = raft.Nonvoter
		v := startReplica(t, servers)
		term, campaigned := v.CurrentTerm(), v.Campaign()
		synctest.Wait()
		if campaigned || v.State() != raft.Follower || v.CurrentTerm() != term {
			t.Errorf("Campaign() = %v, and the nonvoter is a %v in term %d; want a follower in term %d", campaigned, v.State(), v.CurrentTerm(), term)
		}
	})
}

// unlimitedSpace reports that no voter lacks disk space.
type unlimitedSpace struct{}

func (unlimitedSpace) VoterSpace(string) status.Space { return storage.UnlimitedSpace() }

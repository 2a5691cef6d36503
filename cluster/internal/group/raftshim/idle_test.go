package raftshim

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/scripts/harness/virtualtime"
)

// The follower has accepted a notice. Each case changes one thing before raft offers that notice again.
func TestUnchangedCommitNoticeIsSentOnlyForAReason(t *testing.T) {
	type scene struct {
		trans     transport
		pipeline  raft.AppendPipeline
		notice    raft.AppendEntriesRequest
		heartbeat func(raft.AppendEntriesResponse, error)
	}
	accepted := raft.AppendEntriesResponse{Term: 7, Success: true}
	idleFor := func(s *scene, d time.Duration) {
		for range d / (100 * time.Millisecond) {
			time.Sleep(100 * time.Millisecond)
			s.heartbeat(accepted, nil)
		}
	}
	for name, tc := range map[string]struct {
		change func(*testing.T, *scene)
		sent   int
	}{
		"heartbeats are accepted": {func(_ *testing.T, s *scene) { idleFor(s, time.Second) }, 0},
		"heartbeats are late":     {func(*testing.T, *scene) { time.Sleep(maxSilence) }, 1},
		"the refresh is due":      {func(_ *testing.T, s *scene) { idleFor(s, noticeRefresh) }, 1},
		"more is committed":       {func(_ *testing.T, s *scene) { s.notice.LeaderCommitIndex++ }, 1},
		"the log has grown":       {func(_ *testing.T, s *scene) { s.notice.PrevLogEntry++ }, 1},
		"a new connection":        {func(t *testing.T, s *scene) { s.pipeline = startPipeline(t, s.trans) }, 1},
		"a heartbeat is rejected": {func(_ *testing.T, s *scene) { s.heartbeat(raft.AppendEntriesResponse{Term: 8}, nil) }, 1},
		"one heartbeat has failed": {func(_ *testing.T, s *scene) {
			s.heartbeat(accepted, errors.New("connection reset"))
			s.heartbeat(accepted, nil)
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				trans := newLoopback(t)
				trans.idle = newIdleFollowers(raft.DefaultConfig())
				trans.members = func() raft.Configuration { return raft.Configuration{Servers: []raft.Server{{ID: "a"}}} }
				s := &scene{
					trans:    trans,
					pipeline: startPipeline(t, trans),
					notice:   raft.AppendEntriesRequest{Term: 7, PrevLogEntry: 9, PrevLogTerm: 7, LeaderCommitIndex: 8},
				}
				s.heartbeat = func(response raft.AppendEntriesResponse, err error) {
					go func() {
						rpc := <-trans.network.rpcs
						rpc.Respond(&response, err)
					}()
					_ = trans.AppendEntries("a", "a", &raft.AppendEntriesRequest{Term: 7}, new(raft.AppendEntriesResponse))
				}
				offer := func() int {
					_, err := s.pipeline.AppendEntries(new(s.notice), nil)
					must(t, err)
					rpcs := received(trans)
					for _, rpc := range rpcs {
						rpc.Respond(&accepted, nil)
					}
					return len(rpcs)
				}
				if first, second := offer(), offer(); first != 1 || second != 0 {
					t.Fatalf("a new notice was sent %d times and its repetition %d times, want 1 and 0", first, second)
				}
				tc.change(t, s)
				if offer() != tc.sent {
					t.Errorf("want %d notices", tc.sent)
				}
			})
		})
	}
}

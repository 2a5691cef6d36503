package raftshim

import (
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
	"phonond/scripts/harness/virtualtime"
)

// The test reads a log as raft does for a follower that has no entries.
func TestAppendEntriesIsCutAtMaxMessageBytes(t *testing.T) {
	const entries, size = maxAppendEntries, 200 << 10
	d, data := newDisk(), make([]byte, size)
	for i := range entries {
		must(t, d.InmemStore.StoreLog(&raft.Log{Index: uint64(i + 1), Term: 7, Data: data}))
	}
	read := 0
	d.read = func(index uint64, l *raft.Log) error {
		err := d.InmemStore.GetLog(index, l)
		read += len(l.Data)
		return err
	}
	trans := transport{log: &retentionLog{stubLog: newStubLog(d)}}
	for next := uint64(1); next <= entries; {
		req := &raft.AppendEntriesRequest{}
		for i := next; i <= entries; i++ {
			l := new(raft.Log)
			must(t, trans.log.GetLog(i, l))
			req.Entries = append(req.Entries, l)
		}
		_, err := trans.expandEntries(req)
		must(t, err)
		bytes := 0
		for _, l := range req.Entries {
			if l.Index != next || l.Term != 7 || len(l.Data) != size {
				t.Fatalf("entry %d was sent with index %d, term %d and %d bytes", next, l.Index, l.Term, len(l.Data))
			}
			next++
			bytes += size
		}
		if bytes >= MaxMessageBytes+size || bytes < MaxMessageBytes && next <= entries {
			t.Errorf("request has %d bytes, want it cut just past MaxMessageBytes", bytes)
		}
	}
	if read > 2*entries*size {
		t.Errorf("read %d MiB to send %d MiB, want at most twice as much", read>>20, entries*size>>20)
	}
}

// A replica must never be the only holder of the entry that demotes it.
func TestDemotionIsWithheldFromVoterUntilCommitted(t *testing.T) {
	stopped := make(chan struct{})
	close(stopped)                                                  // a stopped transport does not sleep between retries
	latest := raft.Configuration{Servers: []raft.Server{{ID: "b"}}} // b has been promoted again
	trans := transport{stopped: stopped, members: func() raft.Configuration { return latest }}
	members := func(suffrage raft.ServerSuffrage) []byte {
		return raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b", Suffrage: suffrage}}})
	}
	for _, c := range []struct {
		to        raft.ServerID
		suffrage  raft.ServerSuffrage
		committed uint64
		term      uint64 // the leader's; the entries are of term 0
		sent      int
	}{
		{to: "b", suffrage: raft.Nonvoter, committed: 6, sent: 1},
		{to: "c", suffrage: raft.Voter, committed: 6, sent: 1},
		{to: "b", suffrage: raft.Nonvoter, committed: 7, sent: 3},
		{to: "b", suffrage: raft.Voter, committed: 6, sent: 3},
		{to: "a", suffrage: raft.Nonvoter, committed: 6, sent: 3},
		{to: "b", suffrage: raft.Nonvoter, term: 1, sent: 3},
		{to: "c", suffrage: raft.Voter, term: 1, sent: 1},
	} {
		args := &raft.AppendEntriesRequest{Term: c.term, LeaderCommitIndex: c.committed, Entries: []*raft.Log{
			{Index: 6, Type: raft.LogCommand}, {Index: 7, Type: raft.LogConfiguration, Data: members(c.suffrage)}, {Index: 8, Type: raft.LogCommand},
		}}
		trans.withholdDemotion(c.to, args)
		if len(args.Entries) != c.sent {
			t.Errorf("%+v: unexpectedly sent %d entries", c, len(args.Entries))
		}
	}
}

// If the follower's disk is full, the leader does not even read the snapshot.
func TestNoSnapshotIsSentToAFullDisk(t *testing.T) {
	trans := transport{space: func(node string) status.Space {
		return status.Space{Level: map[string]status.SpaceLevel{"full": status.SpaceFull}[node]}
	}}
	if err := trans.InstallSnapshot("full", "full", nil, nil, nil); !errors.Is(err, ErrDiskFull) {
		t.Errorf("InstallSnapshot = %v, want ErrDiskFull", err)
	}
}

// pipeStream is a stream layer that connects a transport to itself.
type pipeStream chan net.Conn

func (s pipeStream) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	client, server := net.Pipe()
	s <- server
	return client, nil
}

func (s pipeStream) Accept() (net.Conn, error) {
	if c, ok := <-s; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (s pipeStream) Close() error { close(s); return nil }
func (pipeStream) Addr() net.Addr { return &net.TCPAddr{} }

// exchange sends args through trans, whose peer responds with reply.
func exchange(trans transport, args *raft.AppendEntriesRequest, reply raft.AppendEntriesResponse) (out raft.AppendEntriesResponse, err error) {
	done := make(chan struct{})
	defer close(done)
	go func() {
		select {
		case rpc := <-trans.network.rpcs:
			rpc.Respond(&reply, nil)
		case <-done:
		}
	}()
	err = trans.AppendEntries("a", "a", args, &out)
	return out, err
}

func newLoopback(t *testing.T) transport {
	r := New(Config{Storage: storage.Memory(), Fatal: func(error) {}})
	trans := transport{
		network:       newNetwork(make(pipeStream), time.Second, nil),
		store:         r.asyncLog,
		log:           r.retentionLog,
		failingWrites: new(sync.Map),
		idle:          newIdleFollowers(new(raft.Config)),
		spare:         &spare{commitIndex: func() uint64 { return 0 }},
	}
	trans.store.term.Store(7)
	t.Cleanup(func() { trans.Close() })
	return trans
}

// A follower that could not store entries must be sent the same entries again, not older ones.
func TestFollowerWriteFailureIsNotTreatedAsLogMismatch(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		trans := newLoopback(t)
		request := func() *raft.AppendEntriesRequest {
			return &raft.AppendEntriesRequest{Term: 7, PrevLogEntry: 9, Entries: []*raft.Log{{Index: 10}}}
		}
		for _, tc := range []struct {
			reply  raft.AppendEntriesResponse
			resend bool
		}{
			{raft.AppendEntriesResponse{Term: 7, Success: true}, false},
			{raft.AppendEntriesResponse{Term: 7}, true},
			{raft.AppendEntriesResponse{Term: 7, NoRetryBackoff: true}, false},
			{raft.AppendEntriesResponse{Term: 8}, false},
		} {
			began, args := time.Now(), request()
			out, err := exchange(trans, args, tc.reply)
			must(t, err)
			paused := time.Since(began) >= resendDelay
			if empty := out.Success && args.Entries == nil; paused != tc.resend || empty != tc.resend || !empty && out.Success != tc.reply.Success {
				t.Errorf("reply %+v: paused = %v, raft sees %+v for %d entries; want resend = %v", tc.reply, paused, out, len(args.Entries), tc.resend)
			}
		}

		stopped := make(chan struct{})
		close(stopped)
		trans.stopped = stopped
		if _, err := exchange(trans, request(), raft.AppendEntriesResponse{Term: 7}); err == nil {
			t.Error("AppendEntries succeeded during shutdown, so raft would retry in a tight loop")
		}
		trans.store.disk.fail(errDisk)
		if _, err := exchange(trans, &raft.AppendEntriesRequest{Term: 7}, raft.AppendEntriesResponse{}); !errors.Is(err, errDisk) {
			t.Errorf("AppendEntries after a disk failure = %v, want %v", err, errDisk)
		}
	})
}

func TestNothingIsSentUnderAnEndedTerm(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		trans := newLoopback(t)
		trans.grants = &leaseGrants{uptime: func() time.Duration { return 0 }}
		trans.space = func(string) status.Space { return status.Space{} }
		p := startPipeline(t, trans)
		must(t, trans.store.SetUint64([]byte(keyTerm), 8))
		_, pipelined := p.AppendEntries(entriesAfter(9, 1, 1), nil)
		for name, err := range map[string]error{
			"pipeline":        pipelined,
			"AppendEntries":   trans.AppendEntries("a", "a", entriesAfter(9, 1, 1), nil),
			"InstallSnapshot": trans.InstallSnapshot("a", "a", &raft.InstallSnapshotRequest{Term: 7}, nil, nil),
			"RequestVote":     trans.RequestVote("a", "a", &raft.RequestVoteRequest{Term: 7}, nil),
		} {
			if !errors.Is(err, errTermEnded) {
				t.Errorf("%s = %v, want %v", name, err, errTermEnded)
			}
		}
		if rpcs := received(trans); len(rpcs) > 0 {
			t.Errorf("the follower got %d messages", len(rpcs))
		}
	})
}

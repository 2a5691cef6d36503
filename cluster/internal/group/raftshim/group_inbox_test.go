package raftshim_test

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/status"
	"phonond/fsm/oplog"
)

// send acts as replica v's leader and sends it the entries prev+1 to last. Entry prev is of the same term.
func (p *peer) send(t *testing.T, v *grouptest.Replica, term, prev, last, commit uint64) raft.AppendEntriesResponse {
	t.Helper()
	req := &raft.AppendEntriesRequest{RPCHeader: p.header(), Term: term, PrevLogEntry: prev, PrevLogTerm: term, LeaderCommitIndex: commit}
	if prev == 1 {
		req.PrevLogTerm = 1 // entry 1, the bootstrap configuration, has term 1
	}
	for i := prev + 1; i <= last; i++ {
		req.Entries = append(req.Entries, &raft.Log{
			Index: i,
			Term:  term,
			Type:  raft.LogCommand,
			Data:  applied.AppendChecksum((&oplog.Entry{Term: term}).Append(nil)),
		})
	}
	var out raft.AppendEntriesResponse
	grouptest.Must(t, p.trans.AppendEntries("v", "v", req, &out))
	return out
}

// install acts as the leader and sends a snapshot to the replica under test.
func (p *peer) install(t *testing.T, term, index uint64, state *bytes.Buffer) raft.InstallSnapshotResponse {
	t.Helper()
	first := raft.Configuration{Servers: []raft.Server{{ID: "v", Address: "v"}, {ID: "a", Address: "a"}, {ID: "b", Address: "b"}}}
	req := &raft.InstallSnapshotRequest{
		RPCHeader: p.header(), SnapshotVersion: raft.SnapshotVersionMax, Term: term, LastLogIndex: index, LastLogTerm: term,
		Configuration: raft.EncodeConfiguration(first), ConfigurationIndex: 1, Size: int64(state.Len()),
	}
	var out raft.InstallSnapshotResponse
	grouptest.Must(t, p.trans.InstallSnapshot("v", "v", req, &out, state))
	return out
}

// A repeated request whose entries have been compacted changes nothing, and neither does a snapshot older than
// the state.
func TestFollowerAcceptsResentEntriesAndOldSnapshotsAfterCompaction(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = func(c *group.Config) {
			c.Limits.TrailingBytes, c.Limits.TrailingEntries, c.Limits.CatchUpBytes = 1, 1, 0
		}
		n := r.Open("v")
		p := newPeer(r, "a")
		defer p.trans.Close()
		const term = 1 << 20 // higher than any term that the replica under test reaches by itself
		if out := p.send(t, n, term, 1, 40, 30); !out.Success {
			t.Fatalf("initial AppendEntries failed: %+v", out)
		}
		r.Wait("the entries to be applied", func() bool { index, _ := n.Digest(); return index == 30 })
		time.Sleep(2 * grouptest.SnapshotPoll) // wait until the group has recomputed how much log to retain
		grouptest.Must(t, n.Snapshot())
		if first, _ := r.Disks["v"].FirstIndex(); first < 25 {
			t.Fatalf("first index = %d, want at least 25", first)
		}
		for _, again := range [][2]uint64{{1, 40}, {5, 7}, {20, 35}, {29, 30}, {1, 50}} {
			if out := p.send(t, n, term, again[0], again[1], 30); !out.Success {
				t.Errorf("resending the entries after %d up to %d failed: %+v", again[0], again[1], out)
			}
		}
		if last, _ := r.Disks["v"].LastIndex(); last != 50 {
			t.Errorf("last index = %d, want 50", last)
		}
		if out := p.install(t, term, 20, bytes.NewBufferString("not looked at")); !out.Success || out.Term != term {
			t.Errorf("stale snapshot: got %+v, want success", out)
		}
		if out := p.install(t, term-1, 20, bytes.NewBufferString("not looked at")); out.Success || out.Term != term {
			t.Errorf("stale snapshot from an older term: got %+v, want a rejection", out)
		}
		if out := p.install(t, term+1, 20, bytes.NewBufferString("not looked at")); !out.Success || out.Term != term+1 {
			t.Errorf("stale snapshot from a newer term: got %+v, want success in that term", out)
		}
		if out := p.send(t, n, term+1, 0, 0, 0); !out.Success {
			t.Errorf("heartbeat failed: %+v", out)
		}
		if index, _ := n.Digest(); index != 30 {
			t.Errorf("applied index = %d, want 30", index)
		}
		if bad := n.Failures(); len(bad) > 0 {
			t.Errorf("unexpected call of Fatal: %v", bad)
		}
	}, "v", "a", "b")
}

// A follower rejects entries because its disk is full, which the leader does not know. The leader keeps only a
// short log, and needs this follower for its quorum.
func TestFollowerAcceptsResentEntriesOnceDiskHasSpace(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		s := grouptest.WithSpace(r)
		r.Heartbeats = false // keeps the leader from learning about the other disks
		space := r.Configure
		r.Configure = func(c *group.Config) {
			space(c)
			c.Limits.TrailingBytes, c.Limits.TrailingEntries, c.Limits.CatchUpBytes = 1, 1, 0
			c.Limits.SnapshotInterval = 1000 * time.Hour
		}
		r.OpenAll()
		n := r.Leader()
		for i := range 100 {
			n.Must("SET", "k", fmt.Sprint(i))
		}
		r.AwaitConvergence()
		time.Sleep(2 * grouptest.SnapshotPoll) // wait until the group has recomputed how much log to retain
		grouptest.Must(t, n.Snapshot())
		for i := range 20 {
			n.Must("SET", "k", fmt.Sprint(i))
		}
		r.AwaitConvergence()
		full := r.Follower()
		grouptest.Must(t, full.Snapshot())
		s.Set(status.SpaceFull, full.Node)
		for _, server := range r.Servers {
			if name := string(server.ID); name != n.Node && name != full.Node {
				r.Crash(name)
			}
		}
		wrote := n.Propose(n.Request(grouptest.Call("SET", "k", "v")))
		time.Sleep(10 * time.Minute)
		s.Set(status.SpaceOK, full.Node)
		freed := time.Now()
		r.Wait("the write to complete", func() bool { return len(wrote) > 0 })
		if out := <-wrote; out.Err != nil {
			t.Error(out.Err)
		}
		if took := time.Since(freed); took > 15*time.Second {
			t.Errorf("write took %v after space was freed, want at most 15s", took)
		}
		if taken := full.Status().RestoreTook; taken > 0 {
			t.Error("the follower was sent a snapshot")
		}
		r.AwaitConvergence()
	}, "n1", "n2", "n3")
}

// Entries that conflict with a snapshot are deleted up to its index and overwritten after it. A log that agrees
// with the snapshot is kept.
func TestInstalledSnapshotDropsConflictingLog(t *testing.T) {
	onStores(t, func(t *testing.T, kind string) {
		const term, committed, last = 1 << 20, 20, 30
		for _, tc := range []struct {
			at    uint64 // index of the snapshot's last entry
			same  bool   // whether the log's entry at that index matches the snapshot's
			first uint64 // expected first index of the log afterwards; 0 if the log is empty
		}{{25, false, 26}, {25, true, 1}, {last, false, 0}, {last, true, 1}, {40, false, 0}} {
			for _, restart := range []bool{false, true} {
				t.Run(fmt.Sprintf("%d %v %v", tc.at, tc.same, restart), func(t *testing.T) {
					dir := t.TempDir()
					grouptest.Run(t, func(r *grouptest.Harness) {
						r.Configure = onFiles(t, kind, dir)
						n := r.Open("v")
						p := newPeer(r, "a")
						defer p.trans.Close()
						if out := p.send(t, n, term, 1, last, committed); !out.Success {
							t.Fatalf("initial AppendEntries failed: %+v", out)
						}
						r.Wait("the entries to be applied", func() bool { index, _ := n.Digest(); return index == committed })
						now := uint64(term)
						if !tc.same {
							now++
						}
						var state bytes.Buffer
						if _, err := n.Machine().Snapshot().WriteTo(&state); err != nil {
							t.Fatal(err)
						}
						if out := p.install(t, now, tc.at, &state); !out.Success {
							t.Fatalf("InstallSnapshot failed: %+v", out)
						}
						if first, _ := n.Config.Storage.Logs.FirstIndex(); first != tc.first {
							t.Errorf("unexpected first index %d after the snapshot", first)
						}
						if restart {
							r.Crash("v")
							n = r.Open("v")
						}
						for next := tc.at; next < last+20; next++ {
							if out := p.send(t, n, now, next, next+1, next+1); !out.Success {
								t.Fatalf("appending entry %d failed: %+v", next+1, out)
							}
						}
						r.Wait("the entries to be applied", func() bool { index, _ := n.Digest(); return index == last+20 })
						if bad := n.Failures(); len(bad) > 0 {
							t.Errorf("unexpected call of Fatal: %v", bad)
						}
					}, "v", "a", "b")
				})
			}
		}
	})
}

// A replica votes for a more up-to-date candidate even before it has the entry that promoted the candidate. The
// leader that wrote that entry may be gone for good.
func TestReplicaVotesForCandidateMissingFromItsConfiguration(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = func(c *group.Config) { c.Timing = c.Timing.ForVoter(time.Minute, true) } // keep the replica from campaigning
		r.Open("v")
		p := newPeer(r, "new")
		defer p.trans.Close()
		for _, c := range []struct {
			last    uint64
			granted bool
		}{{0, false}, {7, true}} {
			var out raft.RequestPreVoteResponse
			req := &raft.RequestPreVoteRequest{RPCHeader: p.header(), Term: 5, LastLogIndex: c.last, LastLogTerm: min(c.last, 4)}
			if err := p.trans.RequestPreVote("v", "v", req, &out); err != nil || out.Granted != c.granted {
				t.Errorf("pre-vote for a candidate with %d entries: unexpected response %+v, %v", c.last, out, err)
			}
			if granted := p.requestVote(t, 5, c.last, min(c.last, 4)); granted != c.granted {
				t.Errorf("vote for a candidate with %d entries: granted = %v, want the opposite", c.last, granted)
			}
		}
	}, "v", "a", "b")
}

// A leader stays in power while its followers store entries, however long that takes.
func TestHeartbeatsAreNotDelayedBySlowFollowerDisks(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "v")
		r.AwaitConvergence()
		term := n.Status().Term
		for name, d := range r.Disks {
			if name != n.Node {
				d.SetLatency(3 * time.Second)
			}
		}
		for range 3 {
			n.Must("SET", "k", "large")
		}
		if !n.IsLeader() || n.Status().Term != term {
			t.Errorf("leader of term %d stepped down; the term is %d", term, n.Status().Term)
		}
		for _, d := range r.Disks {
			d.SetLatency(0)
		}
	}, "a", "b", "c")
}

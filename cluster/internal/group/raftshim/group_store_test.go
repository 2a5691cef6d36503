package raftshim_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/storage"
	"phonond/fsm/oplog"
)

// peer is a voter that the test drives directly.
type peer struct {
	name  string
	trans *raft.NetworkTransport
}

func newPeer(r *grouptest.Harness, name string) *peer {
	r.T.Helper()
	return &peer{name, raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: r.Listen(name), MaxPool: 0, Timeout: time.Second, Logger: hclog.NewNullLogger(),
	})}
}

func (p *peer) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(p.name), Addr: []byte(p.name)}
}

// requestVote requests the vote of the replica under test, and reports whether it was granted.
func (p *peer) requestVote(t *testing.T, term, lastIndex, lastTerm uint64) bool {
	t.Helper()
	var out raft.RequestVoteResponse
	err := p.trans.RequestVote("v", "v", &raft.RequestVoteRequest{
		RPCHeader: p.header(), Term: term, LastLogIndex: lastIndex, LastLogTerm: lastTerm,
	}, &out)
	grouptest.Must(t, err)
	return out.Granted
}

// replicate acts as the leader of a term, and sends the entries 2 to last to the replica under test.
func (p *peer) replicate(t *testing.T, term, last uint64) {
	t.Helper()
	req := &raft.AppendEntriesRequest{RPCHeader: p.header(), Term: term, PrevLogEntry: 1, PrevLogTerm: 1}
	for i := uint64(2); i <= last; i++ {
		req.Entries = append(req.Entries, &raft.Log{Index: i, Term: term, Type: raft.LogNoop})
	}
	var out raft.AppendEntriesResponse
	if err := p.trans.AppendEntries("v", "v", req, &out); err != nil || !out.Success {
		t.Fatalf("AppendEntries = %v, %+v; want success", err, out)
	}
}

// Raft stores a vote's term and candidate separately, and after a crash between the two would not check the
// next candidate's log (hashicorp/raft#661). Whichever writes reached the disk, v must vote at most once per
// term, and never for a candidate whose log is behind.
func TestCrashWhilePersistingVoteKeepsElectionSafe(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = func(c *group.Config) { c.Timing = c.Timing.ForVoter(time.Minute, true) } // keep the replica from campaigning
		a, c := newPeer(r, "a"), newPeer(r, "c")
		defer a.trans.Close()
		defer c.trans.Close()
		reopen := func(d *grouptest.Disk) {
			r.Disks["v"] = d
			r.Open("v")
		}
		r.Open("v")
		if !c.requestVote(t, 5, 1, 1) || a.requestVote(t, 5, 1, 1) {
			t.Fatal("term 5: want the vote granted to the first candidate only")
		}
		a.replicate(t, 6, 10)
		r.Crash("v")
		before := r.Disks["v"].Writes()
		reopen(r.Disks["v"])
		if !a.requestVote(t, 8, 10, 6) {
			t.Fatal("term 8: an up-to-date candidate was rejected")
		}
		r.Crash("v")
		full := r.Disks["v"]
		if full.Writes() == before {
			t.Fatal("the vote was not written")
		}
		for n := before; n <= full.Writes(); n++ {
			reopen(full.After(n))
			if c.requestVote(t, 8, 1, 1) {
				t.Errorf("crash after %d of %d writes: voted for a candidate whose log is behind", n-before, full.Writes()-before)
			}
			// If all writes reached the disk, the first candidate has the vote, even without a response.
			if granted := c.requestVote(t, 8, 10, 6); granted && n == full.Writes() {
				t.Error("voted twice in one term")
			}
			if !a.requestVote(t, 9, 10, 6) {
				t.Errorf("crash after %d writes: replica does not vote in the next term", n-before)
			}
			r.Crash("v")
		}
	}, "v", "a", "c", "d") // one of three voters would campaign in place of a candidate whose log is behind
}

// A crash interrupts bootstrapping. The next start completes it, whichever writes reached the disk.
func TestBootstrapResumesAfterCrash(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Open("v")
		r.Leader()
		r.Crash("v")
		full := r.Disks["v"]
		for n := range full.Writes() + 1 {
			r.Disks["v"] = full.After(n)
			r.Open("v").Harness.Leader().Must("SET", "k", "v")
			r.Crash("v")
		}
	}, "v")
}

func TestFailedDiskWriteStopsReplica(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "1")
		n.Harness.Disks[n.Node].FailWrites()
		for range 3 {
			if _, err := n.Do("INCR", "k"); err == nil {
				t.Error("a write was acknowledged after the disk failed")
			}
		}
		r.Disks[n.Node].Repair() // a retried write would succeed, but the replica must not retry
		writes := r.Disks[n.Node].Writes()
		n.Snapshot()
		if _, err := n.Do("INCR", "k"); err == nil {
			t.Error("a write was acknowledged after the disk failed")
		}
		if _, err := n.Get("k"); err == nil {
			t.Error("a read was served after the disk failed")
		}
		if more := r.Disks[n.Node].Writes() - writes; more > 0 || r.Disks[n.Node].Rejected != 1 {
			t.Errorf("%d writes failed and %d followed the failure, want 1 and 0", r.Disks[n.Node].Rejected, more)
		}
		grouptest.WantFailure(t, n, grouptest.ErrDisk, "writing the log in test-disk failed")
		r.Crash(n.Node)
	}, "n1", "n2", "n3")
}

func TestHungDiskWriteStopsReplica(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "1")
		r.Disks[n.Node].Stall()
		began := time.Now()
		outcome := n.Propose(n.Request(grouptest.Call("INCR", "k")))
		grouptest.WantFailure(t, n, nil, "has hung for 10s")
		if after := time.Since(began); after < 10*time.Second || after > 11*time.Second {
			t.Errorf("hung write was detected after %v, want 10s", after)
		}
		// The hung leader sends heartbeats until its process exits, which prevents an election
		// (hashicorp/raft#503).
		r.Net.Crash(n.Node)
		if v := r.Leader(n.Node).Must("GET", "k"); v.Str != "2" { // the followers have stored the entry
			t.Errorf("GET k on the next leader = %+v, want 2", v)
		}
		r.Disks[n.Node].Repair() // the hung write completes, but the replica has already failed
		if out := <-outcome; out.Err == nil {
			t.Error("a write was acknowledged after it had hung")
		}
		r.Crash(n.Node)
	}, "n1", "n2", "n3")
}

// A replica that skipped the entry would diverge. Nothing is cached after a restart, so every entry is read
// from disk once a leader is elected.
func TestCorruptLogEntryStopsReplica(t *testing.T) {
	sealedBy := func(l *raft.Log, change func(*oplog.Entry)) {
		e, err := applied.DecodeChecked(l.Data)
		grouptest.Must(t, err)
		change(e)
		l.Data = applied.AppendChecksum(e.Append(nil))
	}
	for _, tc := range []struct {
		name  string
		spoil func(l *raft.Log) error
		cause error
		text  string
	}{
		{
			name:  "flipped byte",
			spoil: func(l *raft.Log) error { l.Data[len(l.Data)/2] ^= 1; return nil },
			cause: applied.ErrChecksum,
			text:  storage.DamageAdvice,
		},
		{
			name:  "cut short",
			spoil: func(l *raft.Log) error { l.Data = l.Data[:3]; return nil },
			cause: applied.ErrChecksum,
			text:  storage.DamageAdvice,
		},
		{
			name: "newer version",
			spoil: func(l *raft.Log) error {
				sealedBy(l, func(*oplog.Entry) {})
				entry := l.Data[:len(l.Data)-4]
				entry[0] = oplog.EntryVersion + 1
				l.Data = applied.AppendChecksum(entry)
				return nil
			},
			cause: oplog.ErrEntry,
			text:  "format version 3",
		},
		{
			name:  "unreadable",
			spoil: func(*raft.Log) error { return grouptest.ErrDisk },
			cause: grouptest.ErrDisk,
			text:  "reading entry",
		},
		{
			name: "unknown command",
			spoil: func(l *raft.Log) error {
				sealedBy(l, func(e *oplog.Entry) { e.Requests[0].Calls[0].Args[0] = []byte("NOSUCH") })
				return nil
			},
			cause: oplog.ErrEntry,
			text:  `"NOSUCH`,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			grouptest.Run(t, func(r *grouptest.Harness) {
				r.Open("v")
				n := r.Leader()
				n.Must("SET", "k", "v")
				at := n.Status().LastLog
				n.Must("SET", "k", "w")
				r.Crash("v")
				d := r.Disks["v"]
				n = r.Open("v")
				d.OnRead(func(index uint64, l *raft.Log) error {
					if err := d.InmemStore.GetLog(index, l); err != nil || index != at {
						return err
					}
					l.Data = append([]byte{}, l.Data...)
					return tc.spoil(l)
				})
				grouptest.WantFailure(t, n, tc.cause, tc.text)
				if text := n.Failures()[0].Error(); !strings.Contains(text, "test-disk") || !strings.Contains(text, fmt.Sprint(at)) {
					t.Errorf("error %q does not name the entry and the storage path", text)
				}
				if _, err := n.Get("k"); err == nil {
					t.Error("a read was served after a corrupt entry")
				}
				r.Crash("v")
			}, "v")
		})
	}
}

// Raft scans the log for configurations at startup, so an unreadable entry must make Open fail.
func TestOpenFailsOnUnreadableLog(t *testing.T) {
	for name, read := range map[string]func(uint64, *raft.Log) error{
		"error": func(uint64, *raft.Log) error { return grouptest.ErrDisk },
		"panic": func(uint64, *raft.Log) error { panic("page 7 already freed") },
	} {
		t.Run(name, func(t *testing.T) {
			grouptest.Run(t, func(r *grouptest.Harness) {
				r.Open("v")
				r.Leader().Must("SET", "k", "v")
				r.Crash("v")
				r.Disks["v"].OnRead(read)
				_, err := r.TryOpen("v")
				if err == nil || !strings.Contains(err.Error(), "test-disk") || !strings.Contains(err.Error(), "last log at index") {
					t.Errorf("Open = %v, want an error that names the storage and the entry", err)
				}
			}, "v")
		})
	}
}

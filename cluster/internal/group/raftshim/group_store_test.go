package group

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/storage"
	"phonond/fsm/oplog"
)

// peer is a voter that the test drives directly.
type peer struct {
	name  string
	trans *raft.NetworkTransport
}

func (r *harness) peer(name string) *peer {
	r.t.Helper()
	host := r.net.Host(name, "")
	ln, err := host.Listen(fmt.Sprintf("%s:%d", name, raftPort))
	if err != nil {
		r.t.Fatal(err)
	}
	return &peer{name, raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: simStream{ln, host, name}, MaxPool: 0, Timeout: time.Second, Logger: hclog.NewNullLogger(),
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
	must(t, err)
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
	runGroup(t, func(r *harness) {
		r.config = func(c *Config) { c.Timing = c.Timing.ForVoter(time.Minute, true) } // keep the replica from campaigning
		a, c := r.peer("a"), r.peer("c")
		defer a.trans.Close()
		defer c.trans.Close()
		reopen := func(d *disk) {
			r.disks["v"] = d
			r.open("v")
		}
		r.open("v")
		if !c.requestVote(t, 5, 1, 1) || a.requestVote(t, 5, 1, 1) {
			t.Fatal("term 5: want the vote granted to the first candidate only")
		}
		a.replicate(t, 6, 10)
		r.crash("v")
		before := r.disks["v"].writes()
		reopen(r.disks["v"])
		if !a.requestVote(t, 8, 10, 6) {
			t.Fatal("term 8: an up-to-date candidate was rejected")
		}
		r.crash("v")
		full := r.disks["v"]
		if full.writes() == before {
			t.Fatal("the vote was not written")
		}
		for n := before; n <= full.writes(); n++ {
			reopen(full.after(n))
			if c.requestVote(t, 8, 1, 1) {
				t.Errorf("crash after %d of %d writes: voted for a candidate whose log is behind", n-before, full.writes()-before)
			}
			// If all writes reached the disk, the first candidate has the vote, even without a response.
			if granted := c.requestVote(t, 8, 10, 6); granted && n == full.writes() {
				t.Error("voted twice in one term")
			}
			if !a.requestVote(t, 9, 10, 6) {
				t.Errorf("crash after %d writes: replica does not vote in the next term", n-before)
			}
			r.crash("v")
		}
	}, "v", "a", "c")
}

// A crash interrupts bootstrapping. The next start completes it, whichever writes reached the disk.
func TestBootstrapResumesAfterCrash(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.open("v")
		r.leader()
		r.crash("v")
		full := r.disks["v"]
		for n := range full.writes() + 1 {
			r.disks["v"] = full.after(n)
			r.open("v").harness.leader().must("SET", "k", "v")
			r.crash("v")
		}
	}, "v")
}

func TestFailedDiskWriteStopsReplica(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "1")
		n.harness.disks[n.name].failWrites()
		for range 3 {
			if _, err := n.do("INCR", "k"); err == nil {
				t.Error("a write was acknowledged after the disk failed")
			}
		}
		r.disks[n.name].repair() // a retried write would succeed, but the replica must not retry
		writes := r.disks[n.name].writes()
		n.Snapshot()
		if _, err := n.do("INCR", "k"); err == nil {
			t.Error("a write was acknowledged after the disk failed")
		}
		if _, err := n.get("k"); err == nil {
			t.Error("a read was served after the disk failed")
		}
		if more := r.disks[n.name].writes() - writes; more > 0 || r.disks[n.name].rejected != 1 {
			t.Errorf("%d writes failed and %d followed the failure, want 1 and 0", r.disks[n.name].rejected, more)
		}
		wantFailure(t, n, errDisk, "writing the log in test-disk failed")
		r.crash(n.name)
	}, "n1", "n2", "n3")
}

// wantFailure checks that the replica has reported exactly one failure, with the given text.
func wantFailure(t *testing.T, n *replica, cause error, text string) {
	t.Helper()
	n.harness.wait("a call of Fatal", func() bool { return len(n.failures()) > 0 })
	all := n.failures()
	if len(all) != 1 {
		t.Errorf("Fatal was called %d times: %v", len(all), all)
	}
	if cause != nil && !errors.Is(all[0], cause) || !strings.Contains(all[0].Error(), text) {
		t.Errorf("Fatal was called with %q, want the text %q and the cause %v", all[0], text, cause)
	}
	if n.IsLeader() {
		t.Error("a failed replica is still the leader")
	}
}

func TestHungDiskWriteStopsReplica(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "1")
		r.disks[n.name].stall()
		began := time.Now()
		outcome := n.submit(n.request(call("INCR", "k")))
		wantFailure(t, n, nil, "has hung for 10s")
		if after := time.Since(began); after < 10*time.Second || after > 11*time.Second {
			t.Errorf("hung write was detected after %v, want 10s", after)
		}
		// The hung leader sends heartbeats until its process exits, which prevents an election
		// (hashicorp/raft#503).
		r.net.Crash(n.name)
		if v := r.leader(n.name).must("GET", "k"); v.Str != "2" { // the followers have stored the entry
			t.Errorf("GET k on the next leader = %+v, want 2", v)
		}
		r.disks[n.name].repair() // the hung write completes, but the replica has already failed
		if out := <-outcome; out.err == nil {
			t.Error("a write was acknowledged after it had hung")
		}
		r.crash(n.name)
	}, "n1", "n2", "n3")
}

// A replica that skipped the entry would diverge. Nothing is cached after a restart, so every entry is read
// from disk once a leader is elected.
func TestCorruptLogEntryStopsReplica(t *testing.T) {
	sealedBy := func(l *raft.Log, change func(*oplog.Entry)) {
		e, err := applied.DecodeChecked(l.Data)
		must(t, err)
		change(e)
		l.Data = applied.AppendChecksum(e.Append(nil))
	}
	for _, tc := range []struct {
		name  string
		spoil func(l *raft.Log) error
		cause error
		text  string
	}{
		{"flipped byte", func(l *raft.Log) error { l.Data[len(l.Data)/2] ^= 1; return nil }, applied.ErrChecksum, storage.DamageAdvice},
		{"cut short", func(l *raft.Log) error { l.Data = l.Data[:3]; return nil }, applied.ErrChecksum, storage.DamageAdvice},
		{"newer version", func(l *raft.Log) error {
			sealedBy(l, func(*oplog.Entry) {})
			entry := l.Data[:len(l.Data)-4]
			entry[0] = oplog.EntryVersion + 1
			l.Data = applied.AppendChecksum(entry)
			return nil
		}, oplog.ErrEntry, "format version 2"},
		{"unreadable", func(*raft.Log) error { return errDisk }, errDisk, "reading entry"},
		{"unknown command", func(l *raft.Log) error {
			sealedBy(l, func(e *oplog.Entry) { e.Requests[0].Calls[0].Args[0] = []byte("NOSUCH") })
			return nil
		}, oplog.ErrEntry, `"NOSUCH`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			runGroup(t, func(r *harness) {
				r.open("v")
				n := r.leader()
				n.must("SET", "k", "v")
				at := n.raft.LastIndex()
				n.must("SET", "k", "w")
				r.crash("v")
				d := r.disks["v"]
				n = r.open("v")
				d.onRead(func(index uint64, l *raft.Log) error {
					if err := d.InmemStore.GetLog(index, l); err != nil || index != at {
						return err
					}
					l.Data = append([]byte{}, l.Data...)
					return tc.spoil(l)
				})
				wantFailure(t, n, tc.cause, tc.text)
				if text := n.failures()[0].Error(); !strings.Contains(text, "test-disk") || !strings.Contains(text, fmt.Sprint(at)) {
					t.Errorf("error %q does not name the entry and the storage path", text)
				}
				if _, err := n.get("k"); err == nil {
					t.Error("a read was served after a corrupt entry")
				}
				r.crash("v")
			}, "v")
		})
	}
}

// Raft scans the log for configurations at startup, so an unreadable entry must make Open fail.
func TestOpenFailsOnUnreadableLog(t *testing.T) {
	for name, read := range map[string]func(uint64, *raft.Log) error{
		"error": func(uint64, *raft.Log) error { return errDisk },
		"panic": func(uint64, *raft.Log) error { panic("page 7 already freed") },
	} {
		t.Run(name, func(t *testing.T) {
			runGroup(t, func(r *harness) {
				r.open("v")
				r.leader().must("SET", "k", "v")
				r.crash("v")
				r.disks["v"].onRead(read)
				_, err := r.tryOpen("v")
				if err == nil || !strings.Contains(err.Error(), "test-disk") || !strings.Contains(err.Error(), "last log at index") {
					t.Errorf("Open = %v, want an error that names the storage and the entry", err)
				}
			}, "v")
		})
	}
}

// The no-op waits for the corrupt entry, and its callback reads the state.
func TestReplicaThatFailsInApplyAnswersPendingReads(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "v")
		r.disks[n.name].stall()
		n.raft.ApplyLog(raft.Log{Data: []byte("corrupt")}, 0)
		r.wait("the followers to commit the entry", func() bool { return n.raft.CommitIndex() > n.Status().Applied })
		noOp := n.send(n.request(call("SET", "k", "x", "NX")), false)
		time.Sleep(50 * time.Millisecond) // for its ReadIndex round
		r.disks[n.name].repair()
		if out := <-noOp; !errors.Is(out.err, groupapi.ErrStopped) {
			t.Errorf("SET NX = %+v, want ErrStopped", out)
		}
		r.wait("the call of Fatal", func() bool { return len(n.failures()) == 1 })
	})
}

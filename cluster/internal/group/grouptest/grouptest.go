// Package grouptest runs the replicas of one group over a simulated network and simulated disks, in virtual time. The
// tests of package group and of its components use it. It drives a group only through the methods that a node calls.
//
// A test that needs neither Raft nor a second replica uses package leadertest instead.
package grouptest

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/test/simnet"
	"phonond/fsm"
)

// Harness runs the replicas of one group in memory and in virtual time.
type Harness struct {
	T          *testing.T
	Net        *simnet.Network
	Servers    []raft.Server
	Disks      map[string]*Disk
	Running    map[string]*Replica
	proposers  uint64
	Heartbeats bool // whether replicas exchange heartbeats through Config.Peers
	// Configure, if not nil, may change a replica's configuration before it is opened.
	Configure func(*group.Config)
}

// Run runs a test on a group of the named replicas. Names that start with "l" are learners, and all others
// voters.
func Run(t *testing.T, test func(r *Harness), names ...string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &Harness{T: t, Net: simnet.New(), Disks: map[string]*Disk{}, Running: map[string]*Replica{}}
		for _, name := range names {
			s := raft.Server{ID: raft.ServerID(name), Address: raft.ServerAddress(name)}
			if name[0] == 'l' {
				s.Suffrage = raft.Nonvoter
			}
			r.Servers = append(r.Servers, s)
			r.Disks[name] = NewDisk()
		}
		defer time.Sleep(5 * time.Minute) // advance virtual time so that the libraries' remaining timers fire
		defer r.closeAll()
		test(r)
	})
}

func (r *Harness) closeAll() {
	r.Net.HealAll()
	for _, d := range r.Disks {
		d.Repair()
	}
	for name := range r.Running {
		r.Crash(name)
	}
}

// OpenAll starts all replicas.
func (r *Harness) OpenAll() {
	r.T.Helper()
	for _, s := range r.Servers {
		r.Open(string(s.ID))
	}
}

// Open starts a replica on its disk.
func (r *Harness) Open(name string) *Replica {
	r.T.Helper()
	n, err := r.TryOpen(name)
	if err != nil {
		r.T.Fatal(err)
	}
	return n
}

// TryOpen is like Open, but returns the error of [group.Open].
func (r *Harness) TryOpen(name string) (*Replica, error) {
	r.T.Helper()
	r.proposers++
	n := &Replica{Harness: r, Node: name, ProposerID: r.proposers}
	cfg := group.Config{
		Name:    "eu",
		Node:    name,
		Servers: r.Servers,
		Stream:  r.Listen(name),
		Storage: r.Disks[name].storage(),
		Machine: fsm.Config{Group: "eu", Seed: [2]uint64{1, 2}, Table: fsm.DataCommands()},
		Timing:  group.DefaultTiming(),
		Limits:  group.DefaultLimits(),
		Log:     slog.New(slog.DiscardHandler),
		Clocks:  leadership.Clocks{WallTime: func(int64) int64 { return time.Now().UnixMilli() }},
		Fatal: func(err error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.fatal = append(n.fatal, err)
		},
	}
	if r.Heartbeats {
		cfg.Peers = r.serveHeartbeats(n, r.Net.Host(name, ""))
	}
	if r.Configure != nil {
		r.Configure(&cfg)
	}

	g, err := group.Open(cfg)
	if err != nil {
		return nil, err
	}
	n.Group = g
	n.Config = cfg
	n.opened.Store(true)
	r.Running[name] = n
	return n, nil
}

// Crash stops a replica. Its disk keeps what was written.
func (r *Harness) Crash(name string) {
	r.T.Helper()
	r.Net.Crash(name)
	if err := r.Running[name].Close(); err != nil {
		r.T.Errorf("close %s: %v", name, err)
	}
	delete(r.Running, name)
}

// Wait waits, in virtual time, until ok returns true.
func (r *Harness) Wait(what string, ok func() bool) {
	r.T.Helper()
	for range 60 * 100 {
		if ok() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	r.T.Fatalf("timed out after a minute waiting for %s", what)
}

// Leader waits for a serving leader other than the named replicas, and returns it.
func (r *Harness) Leader(not ...string) *Replica {
	r.T.Helper()
	var found *Replica
	r.Wait("a leader", func() bool {
		for name, n := range r.Running {
			if !slices.Contains(not, name) && n.IsLeader() {
				found = n
			}
		}
		return found != nil
	})
	return found
}

// Follower returns a running voter that is not leader.
func (r *Harness) Follower() *Replica {
	leader := r.Leader()
	for _, s := range r.Servers {
		if n := r.Running[string(s.ID)]; n != nil && n != leader && s.Suffrage == raft.Voter {
			return n
		}
	}
	r.T.Fatal("no follower")
	return nil
}

// AwaitConvergence waits until all running replicas have applied the same entries.
func (r *Harness) AwaitConvergence() {
	r.T.Helper()
	r.Wait("equal digests", func() bool {
		seen := map[[2]uint64]bool{}
		for _, n := range r.Running {
			index, digest := n.Digest()
			seen[[2]uint64{index, digest}] = true
		}
		return len(seen) == 1
	})
}

// The components' limits and intervals, as the tests expect them.
const (
	ClockLogInterval    = 10 * time.Second
	MinEntrySpacing     = 2 * time.Millisecond
	SpaceMaxAge         = 10 * time.Second
	PollInterval        = time.Second
	SnapshotPoll        = 5 * time.Second
	SlowScript          = 4 * time.Millisecond
	MaxConflicts        = 3
	MaxSessionsPerEntry = 512
)

// Must ends the test if err is not nil.
func Must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

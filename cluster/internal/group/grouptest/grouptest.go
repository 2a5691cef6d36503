// Package grouptest runs the replicas of one group over a simulated network and simulated disks, in virtual time. The
// tests of package group and of its components use it. It drives a group only through the methods that a node calls.
//
// A test that needs neither Raft nor a second replica uses package leadertest instead.
package grouptest

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/test/simnet"
	"phonond/fsm"
	"phonond/redisproto/feature"
	"phonond/scripts/harness/virtualtime"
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
	virtualtime.Test(t, func(t *testing.T) {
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

func (h *Harness) closeAll() {
	h.Net.HealAll()
	for _, d := range h.Disks {
		d.Repair()
	}
	for name := range h.Running {
		h.Crash(name)
	}
}

// OpenAll starts all replicas.
func (h *Harness) OpenAll() {
	h.T.Helper()
	for _, s := range h.Servers {
		h.Open(string(s.ID))
	}
}

// Open starts a replica on its disk.
func (h *Harness) Open(name string) *Replica {
	h.T.Helper()
	n, err := h.TryOpen(name)
	if err != nil {
		h.T.Fatal(err)
	}
	return n
}

// TryOpen is like Open, but returns the error of [group.Open].
func (h *Harness) TryOpen(name string) (*Replica, error) {
	h.T.Helper()
	h.proposers++
	n := &Replica{Harness: h, Node: name, ProposerID: h.proposers}
	cfg := group.Config{
		Name:         "eu",
		Node:         name,
		Servers:      h.Servers,
		Stream:       h.Listen(name),
		Storage:      h.Disks[name].storage(),
		Machine:      fsm.Config{Group: "eu", Seed: [2]uint64{1, 2}, Table: fsm.DataCommands()},
		Timing:       group.DefaultTiming(),
		Limits:       group.DefaultLimits(),
		Log:          slog.New(slog.DiscardHandler),
		Clocks:       leadership.Clocks{WallTime: func(int64) int64 { return time.Now().UnixMilli() }},
		FeatureLevel: func() int { return feature.Highest },
		Fatal: func(err error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.fatal = append(n.fatal, err)
		},
	}
	if h.Heartbeats {
		cfg.Peers = h.serveHeartbeats(n, h.Net.Host(name, ""))
	}
	if h.Configure != nil {
		h.Configure(&cfg)
	}

	g, err := group.Open(cfg)
	if err != nil {
		return nil, err
	}
	n.Group = g
	n.Config = cfg
	n.opened.Store(true)
	h.Running[name] = n
	return n, nil
}

// Crash stops a replica. Its disk keeps what was written.
func (h *Harness) Crash(name string) {
	h.T.Helper()
	h.Net.Crash(name)
	if err := h.Running[name].Close(); err != nil {
		h.T.Errorf("close %s: %v", name, err)
	}
	delete(h.Running, name)
}

// Wait waits, in virtual time, until ok returns true.
func (h *Harness) Wait(what string, ok func() bool) {
	h.T.Helper()
	for range 60 * 100 {
		if ok() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	h.T.Fatalf("timed out after a minute waiting for %s", what)
}

// Leader waits for a serving leader other than the named replicas, and returns it.
func (h *Harness) Leader(not ...string) *Replica {
	h.T.Helper()
	var found *Replica
	h.Wait("a leader", func() bool {
		for name, n := range h.Running {
			if !slices.Contains(not, name) && n.IsLeader() {
				found = n
			}
		}
		return found != nil
	})
	return found
}

// Follower returns a running voter that is not leader.
func (h *Harness) Follower() *Replica {
	leader := h.Leader()
	for _, s := range h.Servers {
		if n := h.Running[string(s.ID)]; n != nil && n != leader && s.Suffrage == raft.Voter {
			return n
		}
	}
	h.T.Fatal("no follower")
	return nil
}

// AwaitConvergence waits until all running replicas have applied the same entries.
func (h *Harness) AwaitConvergence() {
	h.T.Helper()
	h.Wait("equal digests", func() bool {
		seen := map[[2]uint64]bool{}
		for _, n := range h.Running {
			index, digest := n.Digest()
			seen[[2]uint64{index, digest}] = true
		}
		return len(seen) == 1
	})
}

// Copies of unexported limits and intervals. Each must equal the original that is named beside it.
const (
	ClockLogInterval    = 10 * time.Second     // proposer.clockLogInterval
	MinEntrySpacing     = 2 * time.Millisecond // proposer.minEntrySpacing
	SpaceMaxAge         = 10 * time.Second     // admission.spaceMaxAge
	PollInterval        = time.Second          // group.pollInterval
	SnapshotPoll        = 5 * time.Second      // group.snapshotPoll
	SlowScript          = 4 * time.Millisecond // the default of group.Limits.SlowScript
	MaxConflicts        = 3                    // scripts.maxConflicts
	MaxSessionsPerEntry = 512                  // sessions.maxSessionsPerEntry
)

// Must ends the test if err is not nil.
func Must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

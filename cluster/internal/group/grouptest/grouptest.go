package group

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/test/simnet"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// harness runs the replicas of one group in memory and in virtual time.
type harness struct {
	t          *testing.T
	net        *simnet.Network
	servers    []raft.Server
	disks      map[string]*disk
	running    map[string]*replica
	proposers  uint64
	heartbeats bool // whether replicas exchange heartbeats through Config.Peers
	// config, if not nil, may change a replica's configuration before it is opened.
	config func(*Config)
}

// replica is a running replica of the group.
type replica struct {
	*Group
	harness       *harness
	name          string
	proposerState proposerState
	opened        atomic.Bool // true once the embedded Group is set

	mu    sync.Mutex
	fatal []error
}

// runGroup runs a test on a group of the named replicas. Names that start with "l" are learners, and all others
// voters.
func runGroup(t *testing.T, test func(r *harness), names ...string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &harness{t: t, net: simnet.New(), disks: map[string]*disk{}, running: map[string]*replica{}}
		for _, name := range names {
			s := raft.Server{ID: raft.ServerID(name), Address: raft.ServerAddress(name)}
			if name[0] == 'l' {
				s.Suffrage = raft.Nonvoter
			}
			r.servers = append(r.servers, s)
			r.disks[name] = newDisk()
		}
		defer time.Sleep(5 * time.Minute) // advance virtual time so that the libraries' remaining timers fire
		defer r.closeAll()
		test(r)
	})
}

func (r *harness) closeAll() {
	r.net.HealAll()
	for _, d := range r.disks {
		d.repair()
	}
	for name := range r.running {
		r.crash(name)
	}
}

const raftPort = 7379

func (r *harness) openAll() {
	r.t.Helper()
	for _, s := range r.servers {
		r.open(string(s.ID))
	}
}

func (r *harness) open(name string) *replica {
	r.t.Helper()
	n, err := r.tryOpen(name)
	if err != nil {
		r.t.Fatal(err)
	}
	return n
}

func (r *harness) tryOpen(name string) (*replica, error) {
	r.t.Helper()
	host := r.net.Host(name, "")
	ln, err := host.Listen(fmt.Sprintf("%s:%d", name, raftPort))
	if err != nil {
		r.t.Fatal(err)
	}
	r.proposers++
	n := &replica{harness: r, name: name, proposerState: proposerState{proposerID: r.proposers}}
	cfg := Config{
		Name: "eu", Node: name, Servers: r.servers, Stream: simStream{ln, host, name}, Storage: r.disks[name].storage(),
		Machine: fsm.Config{Group: "eu", Seed: [2]uint64{1, 2}, Table: fsm.DataCommands()},
		Timing:  DefaultTiming(), Limits: DefaultLimits(), Log: slog.New(slog.DiscardHandler),
		Clocks: leadership.Clocks{WallTime: func(int64) int64 { return time.Now().UnixMilli() }},
		Fatal: func(err error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.fatal = append(n.fatal, err)
		},
	}
	if r.heartbeats {
		cfg.Peers = r.serveHeartbeats(n, host)
	}
	if r.config != nil {
		r.config(&cfg)
	}
	n.Group, err = Open(cfg)
	if err != nil {
		return nil, err
	}
	n.opened.Store(true)
	r.running[name] = n
	return n, nil
}

// crash stops a replica. Its disk keeps what was written.
func (r *harness) crash(name string) {
	r.t.Helper()
	r.net.Crash(name)
	if err := r.running[name].Close(); err != nil {
		r.t.Errorf("close %s: %v", name, err)
	}
	delete(r.running, name)
}

// wait waits, in virtual time, until ok returns true.
func (r *harness) wait(what string, ok func() bool) {
	r.t.Helper()
	for range 60 * 100 {
		if ok() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	r.t.Fatalf("timed out after a minute waiting for %s", what)
}

// leader waits for a serving leader other than the named replicas, and returns it.
func (r *harness) leader(not ...string) *replica {
	r.t.Helper()
	var found *replica
	r.wait("a leader", func() bool {
		for name, n := range r.running {
			if !slices.Contains(not, name) && n.IsLeader() {
				found = n
			}
		}
		return found != nil
	})
	return found
}

// follower returns a running voter that is not leader.
func (r *harness) follower() *replica {
	leader := r.leader()
	for _, s := range r.servers {
		if n := r.running[string(s.ID)]; n != nil && n != leader && s.Suffrage == raft.Voter {
			return n
		}
	}
	r.t.Fatal("no follower")
	return nil
}

// awaitConvergence waits until all running replicas have applied the same entries.
func (r *harness) awaitConvergence() {
	r.t.Helper()
	r.wait("equal digests", func() bool {
		seen := map[[2]uint64]bool{}
		for _, n := range r.running {
			index, digest := n.Digest()
			seen[[2]uint64{index, digest}] = true
		}
		return len(seen) == 1
	})
}

// The components' limits, as the manual states them.
const (
	clockLogInterval    = 10 * time.Second
	minEntrySpacing     = 2 * time.Millisecond
	spaceMaxAge         = 10 * time.Second
	maxConflicts        = 3
	maxSessionsPerEntry = 512
)

// slowScript is the default of Limits.SlowScript.
var slowScript = Limits{}.withDefaults().SlowScript

// machine returns the replica's state machine, which the caller may read while the group is idle.
func (n *replica) machine() fsm.Machine {
	defer n.state.RUnlock()
	return n.state.RLock()
}

// failures returns the errors that the replica has passed to Fatal.
func (n *replica) failures() []error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.fatal)
}

// simStream connects replicas over the simulated network, where a replica's address is its name.
type simStream struct {
	net.Listener
	host *simnet.Host
	name string
}

func (s simStream) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return s.host.Dial(ctx, fmt.Sprintf("%s:%d", to, raftPort))
}

func (s simStream) Addr() net.Addr { return nameAddr(s.name) }

type nameAddr string

func (nameAddr) Network() string  { return "test" }
func (a nameAddr) String() string { return string(a) }

// proposerState numbers the requests of one proposer.
type proposerState struct {
	proposerID uint64
	seq        uint64
	opened     bool
}

// result is the outcome of a request: the arguments of its Done callback.
type result struct {
	replies []resp.Value
	err     error
}

var dataTable = fsm.DataCommands()

func call(args ...string) command.Call {
	c := command.Call{}
	for _, a := range args {
		c.Args = append(c.Args, []byte(a))
	}
	if cmd := dataTable.Lookup(c.Args); cmd != nil {
		c.Spec = cmd
	}
	return c
}

func oneCall(args ...string) []command.Call { return []command.Call{call(args...)} }

// sendTo returns a Done callback that sends the result to a channel.
func sendTo(results chan<- result) func(answer.Answer) {
	return func(a answer.Answer) {
		replies, err := a.Unpack()
		results <- result{replies, err}
	}
}

// send submits an attempt of a request, as a node does, and returns a channel for its outcome.
func (n *replica) send(req oplog.Request, retry bool) <-chan result {
	done := make(chan result, 2)
	n.Submit(groupapi.Request{Request: req, Encoded: req.Append(nil), Retry: retry}, func(r groupapi.Result) {
		done <- result{r.Replies, r.Err}
	})
	return done
}

// submit proposes a request and returns a channel for its outcome.
func (n *replica) submit(req oplog.Request) <-chan result {
	done := make(chan result, 2) // capacity 2, so that an erroneous second call of Done does not block
	clock := slices.ContainsFunc(req.Calls, func(c command.Call) bool { return c.Spec != nil && c.Spec.Has(command.Clock) })
	n.queue.Submit(&proposer.Proposal{Request: req.Append(nil), Calls: req.Calls, Clock: clock, Done: sendTo(done)})
	return done
}

// request returns the next request of the replica's proposer.
func (n *replica) request(calls ...command.Call) oplog.Request {
	n.proposerState.seq++
	return oplog.Request{
		Kind:       oplog.Run,
		ProposerID: n.proposerState.proposerID,
		Seq:        n.proposerState.seq,
		Acked:      n.proposerState.seq,
		Calls:      calls,
	}
}

// do executes one command through the log.
func (n *replica) do(args ...string) (resp.Value, error) {
	n.harness.t.Helper()
	if !n.proposerState.opened {
		if out := <-n.submit(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: n.proposerState.proposerID, Node: n.name}); out.err != nil {
			return resp.Value{}, out.err
		}
		n.proposerState.opened = true
	}
	out := <-n.submit(n.request(call(args...)))
	if out.err != nil {
		return resp.Value{}, out.err
	}
	return out.replies[0], nil
}

// must executes a command that has to succeed.
func (n *replica) must(args ...string) resp.Value {
	n.harness.t.Helper()
	v, err := n.do(args...)
	if err != nil || v.IsError() {
		n.harness.t.Fatalf("%v at %s: %+v, %v", args, n.name, v, err)
	}
	return v
}

// get performs a linearizable read of a key.
func (n *replica) get(key string) (resp.Value, error) {
	done := make(chan error, 1)
	n.reader.ReadIndex(false, func(err error) { done <- err })
	if err := <-done; err != nil {
		return resp.Value{}, err
	}
	return n.Read(oneCall("GET", key))[0], nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

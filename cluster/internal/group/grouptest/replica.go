package grouptest

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Replica is a running replica of the group.
type Replica struct {
	*group.Group
	Config  group.Config // as passed to [group.Open], without its defaults
	Harness *Harness
	Node    string
	opened  atomic.Bool // true once the embedded Group is set

	// The replica's node as a proposer of requests.
	ProposerID uint64
	seq        uint64
	registered bool

	mu    sync.Mutex
	fatal []error
}

// Machine returns the replica's state machine, which the caller may read while the group is idle.
func (r *Replica) Machine() (m fsm.Machine) {
	r.View(func(s fsm.State) { m = s.(fsm.Machine) })
	return m
}

// LeaderClock returns the cluster clock of a leader, in ms: the timestamp of its next entry.
func (r *Replica) LeaderClock() int64 {
	now, _ := r.WallTime()
	r.View(func(s fsm.State) { now -= s.Offset() })
	return now
}

// NextDeadline returns the earliest deadline of a key on the cluster clock, or 0.
func (r *Replica) NextDeadline() (at int64) {
	r.View(func(s fsm.State) { at = s.(fsm.Expiry).NextDeadline() })
	return at
}

// Failures returns the errors that the replica has passed to Fatal.
func (r *Replica) Failures() []error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.fatal)
}

// Result is the outcome of a request: the arguments of its Done callback.
type Result struct {
	Replies []resp.Value
	Err     error
}

// Table holds the commands of the state machine.
var Table = fsm.DataCommands()

// Call returns a call. Its Spec is nil if the command is unknown.
func Call(args ...string) command.Call {
	c := command.Call{}
	for _, a := range args {
		c.Args = append(c.Args, []byte(a))
	}
	if cmd := Table.Lookup(c.Args); cmd != nil {
		c.Spec = cmd
	}
	return c
}

// OneCall returns a list with one [Call].
func OneCall(args ...string) []command.Call { return []command.Call{Call(args...)} }

// sendTo returns a Done callback that sends the result to a channel.
func sendTo(results chan<- Result) func(answer.Answer) {
	return func(a answer.Answer) {
		replies, err := a.Unpack()
		results <- Result{Replies: replies, Err: err}
	}
}

// Send submits an attempt of a request, as a node does, and returns a channel for its outcome.
func (r *Replica) Send(req oplog.Request, retry bool) <-chan Result {
	done := make(chan Result, 2) // capacity 2, so that an erroneous second answer does not block
	r.Submit(groupapi.Request{Request: req, Encoded: req.Append(nil), Retry: retry}, func(got groupapi.Result) {
		done <- Result{Replies: got.Replies, Err: got.Err}
	})
	return done
}

// Propose proposes a request and returns a channel for its outcome.
func (r *Replica) Propose(req oplog.Request) <-chan Result {
	return r.Send(req, true) // a retry goes through the log even if it changes nothing
}

// Request returns the next request of the replica's proposer.
func (r *Replica) Request(calls ...command.Call) oplog.Request {
	r.seq++
	return oplog.Request{
		Kind:       oplog.Run,
		ProposerID: r.ProposerID,
		Seq:        r.seq,
		Acked:      r.seq,
		Calls:      calls,
	}
}

// Do executes one command through the log.
func (r *Replica) Do(args ...string) (resp.Value, error) {
	r.Harness.T.Helper()
	if !r.registered {
		if err := r.register(r.ProposerID); err != nil {
			return resp.Value{}, err
		}
		r.registered = true
	}
	out := <-r.Propose(r.Request(r.Config.Machine.Table.Call(args...)))
	if out.Err != nil {
		return resp.Value{}, out.Err
	}
	return out.Replies[0], nil
}

// register registers a proposer ID with the group.
func (r *Replica) register(id uint64) error {
	out := <-r.Propose(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: id, Node: r.Node})
	return out.Err
}

// Must executes a command that has to succeed.
func (r *Replica) Must(args ...string) resp.Value {
	r.Harness.T.Helper()
	v, err := r.Do(args...)
	if err != nil || v.IsError() {
		r.Harness.T.Fatalf("%v at %s: %+v, %v", args, r.Node, v, err)
	}
	return v
}

// Get performs a linearizable read of a key.
func (r *Replica) Get(key string) (resp.Value, error) {
	return r.Query("GET", key)
}

// Query executes one command as a linearizable read.
func (r *Replica) Query(args ...string) (resp.Value, error) {
	res := r.QueryAll(Call(args...))
	if res.Err != nil {
		return resp.Value{}, res.Err
	}
	return res.Replies[0], nil
}

// QueryAll executes calls as one linearizable read.
func (r *Replica) QueryAll(calls ...command.Call) groupapi.Result {
	done := make(chan groupapi.Result, 1)
	r.Submit(groupapi.Request{Request: oplog.Request{Calls: calls}}, func(got groupapi.Result) { done <- got })
	res := <-done
	res.Resolve(calls, replybudget.Claim{})
	return res
}

// OpenSession opens a session at the leader.
func (r *Replica) OpenSession(name, ttl string) (id string) {
	id = name + "@eu"
	r.Must("SESSION.PUT", id, ttl, "", "", "", "", "0")
	return id
}

// WantFailure checks that the replica has reported exactly one failure, with the given text.
func WantFailure(t *testing.T, n *Replica, cause error, text string) {
	t.Helper()
	n.Harness.Wait("a call of Fatal", func() bool { return len(n.Failures()) > 0 })
	all := n.Failures()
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

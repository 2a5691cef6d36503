package grouptest

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// WaitProposer is the proposer ID of the blocking calls in these tests.
const WaitProposer = 1 << 41

// BlockedCall is a blocking call and the channel of its replies.
type BlockedCall struct {
	*groupapi.Wait
	Reply func(groupapi.Result)
	Got   chan Result
}

// RegisterWaitProposer registers WaitProposer with the group.
func (r *Replica) RegisterWaitProposer() {
	r.Harness.T.Helper()
	if err := r.register(WaitProposer); err != nil {
		r.Harness.T.Fatal(err)
	}
}

// WaitFor submits a blocking call with sequence number seq to this replica.
func (r *Replica) WaitFor(seq uint64, args ...string) *BlockedCall {
	w := NewWait(seq, args...)
	r.SubmitWait(w)
	return w
}

// NewWait returns a blocking call that is not submitted yet.
func NewWait(seq uint64, args ...string) *BlockedCall {
	w := &BlockedCall{Got: make(chan Result, 2)}
	w.Wait = &groupapi.Wait{ProposerID: WaitProposer, Seq: seq, Call: fsm.ParseBlocking(Call(args...)), Since: time.Now()}
	w.Reply = func(r groupapi.Result) {
		w.Got <- Result{Replies: append(slices.Clip(r.Replies), resp.Value{})[:1], Err: r.Err}
	}
	return w
}

// Poll returns the call's reply once all goroutines are idle, or "" if there is none.
func (c *BlockedCall) Poll() string {
	synctest.Wait()
	select {
	case out := <-c.Got:
		switch v := out.Replies[0]; {
		case out.Err != nil:
			return out.Err.Error()
		case v.IsError():
			return v.Str
		case v.Kind == resp.Array && v.Elems[1].Kind == resp.Integer: // a lock grant: return its TTL in ms
			return strconv.FormatInt(v.Elems[1].Int, 10)
		case v.Kind == resp.Array:
			return v.Elems[1].Str
		default:
			return v.Str
		}
	default:
		return ""
	}
}

// Eventually waits three seconds, and then returns the call's reply, or "" if there is none.
func (c *BlockedCall) Eventually() string {
	time.Sleep(3 * time.Second)
	return c.Poll()
}

// Want checks the result of [BlockedCall.Eventually].
func (c *BlockedCall) Want(t *testing.T, want string) {
	t.Helper()
	if got := c.Eventually(); got != want {
		t.Errorf("waiter %d got %q, want %q", c.Seq, got, want)
	}
}

// RunWaitTest is [RunScripted] with WaitProposer registered.
func RunWaitTest(t *testing.T, test func(r *Harness, n *Replica)) {
	t.Helper()
	RunScripted(t, func(r *Harness) {
		n := r.Leader()
		n.Must("SET", "first", "request")
		n.RegisterWaitProposer()
		test(r, n)
	})
}

// Granted returns the owner that holds the lock.
func (r *Replica) Granted() string { return r.Must("GET", "k").Str }

// Take acquires the lock and returns its token.
func (r *Replica) Take(owner, ttl string, more ...string) string {
	v := r.Must(slices.Concat([]string{"LOCK.ACQUIRE", "k", owner, ttl}, more)...)
	return strconv.FormatInt(v.Elems[0].Int, 10)
}

// SendWait submits a blocking call, as a node does.
func (r *Replica) SendWait(seq uint64, args ...string) (*groupapi.Wait, <-chan Result) {
	done := make(chan Result, 2)
	w := &groupapi.Wait{ProposerID: WaitProposer, Seq: seq, Call: fsm.ParseBlocking(Call(args...)), Since: time.Now()}
	r.Submit(groupapi.Request{Wait: w}, func(got groupapi.Result) { done <- Result{Replies: got.Replies, Err: got.Err} })
	return w, done
}

// SubmitWait submits an attempt of a blocking call.
func (r *Replica) SubmitWait(w *BlockedCall) { r.Submit(groupapi.Request{Wait: w.Wait}, w.Reply) }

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
func (n *Replica) RegisterWaitProposer() {
	n.Harness.T.Helper()
	if err := n.register(WaitProposer); err != nil {
		n.Harness.T.Fatal(err)
	}
}

// WaitFor submits a blocking call with sequence number seq to this replica.
func (n *Replica) WaitFor(seq uint64, args ...string) *BlockedCall {
	w := NewWait(seq, args...)
	n.SubmitWait(w)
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
func (w *BlockedCall) Poll() string {
	synctest.Wait()
	select {
	case out := <-w.Got:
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
func (w *BlockedCall) Eventually() string {
	time.Sleep(3 * time.Second)
	return w.Poll()
}

// Want checks the result of [BlockedCall.Eventually].
func (w *BlockedCall) Want(t *testing.T, want string) {
	t.Helper()
	if got := w.Eventually(); got != want {
		t.Errorf("waiter %d got %q, want %q", w.Seq, got, want)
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
func (n *Replica) Granted() string { return n.Must("GET", "k").Str }

// Take acquires the lock and returns its token.
func (n *Replica) Take(owner, ttl string, more ...string) string {
	v := n.Must(slices.Concat([]string{"LOCK.ACQUIRE", "k", owner, ttl}, more)...)
	return strconv.FormatInt(v.Elems[0].Int, 10)
}

// SendWait submits a blocking call, as a node does.
func (n *Replica) SendWait(seq uint64, args ...string) (*groupapi.Wait, <-chan Result) {
	done := make(chan Result, 2)
	w := &groupapi.Wait{ProposerID: WaitProposer, Seq: seq, Call: fsm.ParseBlocking(Call(args...)), Since: time.Now()}
	n.Submit(groupapi.Request{Wait: w}, func(r groupapi.Result) { done <- Result{Replies: r.Replies, Err: r.Err} })
	return w, done
}

// SubmitWait submits an attempt of a blocking call.
func (n *Replica) SubmitWait(w *BlockedCall) { n.Submit(groupapi.Request{Wait: w.Wait}, w.Reply) }

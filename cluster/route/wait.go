package route

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"phonond/cluster/group"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// wait is the state of a blocking call that outlasts its attempts.
type wait struct {
	group.Wait                 // the template for each attempt
	client     context.Context // canceled when the client stops waiting
}

// stopped returns a channel that is closed when the leader has to be notified that the client has stopped
// waiting. It is nil if w is nil or the attempt already said so.
func (w *wait) stopped() <-chan struct{} {
	if w == nil || w.Ended {
		return nil
	}
	return w.client.Done()
}

// waitIDs number the blocking calls of this node. They have an origin of their own, and their
// replies are acknowledged one by one: a client may wait for days, and by the rule of [requestIDs]
// the group would have to remember all replies since.
type waitIDs struct {
	proposer uint64
	mu       sync.Mutex
	next     uint64
	byGroup  map[string]*groupWaitIDs
}

type groupWaitIDs struct {
	*requestIDs          // only to make the origin known to the group
	done        []uint64 // numbers whose replies have arrived, and which the group may still remember
}

// maxDone is how many replies one request acknowledges.
const maxDone = 128

func (ws *waitIDs) of(name string) *groupWaitIDs {
	b := ws.byGroup[name]
	if b == nil {
		b = &groupWaitIDs{requestIDs: newRequestIDs(ws.proposer)}
		if ws.byGroup == nil {
			ws.byGroup = map[string]*groupWaitIDs{}
		}
		ws.byGroup[name] = b
	}
	return b
}

// begin numbers a call for a group. client is a context that ends when the client waits no longer.
func (ws *waitIDs) begin(client context.Context, name string, c command.Call) *request {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.next++
	b := ws.of(name)
	call := fsm.ParseBlocking(c)
	n := min(len(b.done), maxDone)
	if call.Reads { // no log entry will have it
		n = 0
	}
	done := slices.Clone(b.done[:n])
	b.done = append(b.done[n:], done...) // so that the next request acknowledges others
	req := fsm.Request{Kind: fsm.Wait, ProposerID: ws.proposer, Seq: ws.next, Done: done, Calls: []command.Call{c}}
	w := &wait{group.Wait{Origin: ws.proposer, Seq: ws.next, Done: done, Call: call}, client}
	return &request{group: name, calls: req.Calls, wait: w, ids: b.requestIDs, decoded: req, body: req.Append(nil)}
}

// finish notes that a call has its outcome. If the reply comes from the log, the group has
// forgotten the replies that the call acknowledged. An error may come from elsewhere, and proves
// nothing.
func (ws *waitIDs) finish(name string, w *wait, replied bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	b := ws.of(name)
	if replied && len(w.Done) > 0 {
		forgotten := make(map[uint64]bool, len(w.Done))
		for _, seq := range w.Done {
			forgotten[seq] = true
		}
		b.done = slices.DeleteFunc(b.done, func(seq uint64) bool { return forgotten[seq] })
	}
	if !w.Call.Reads { // the group does not remember the reply
		b.done = append(b.done, w.Seq)
	}
}

// Wait executes a blocking call, and waits while there is nothing for it. ctx ends when the client waits no longer: then ok is false
// if the call has taken nothing.
func (r *Router) Wait(ctx context.Context, c command.Call) (reply resp.Value, ok bool) {
	since := time.Now()
	withGrace, cancel := r.withGrace(ctx)
	defer cancel()
	if ask, ok := r.cfg.Commands.LatestIDs(c); ok { // $ stands for the last entry of a stream at this moment
		ids := r.Do(withGrace, []command.Call{ask})[0]
		if ids.IsError() {
			return ids, true
		}
		c = fsm.WithLatestIDs(c, ids)
	}
	calls := []command.Call{c}
	q, reply, err := r.doUnit(withGrace, unit{calls: calls, request: func(name string) (*request, resp.Value) {
		if errReply := r.Sessions.Prepare(withGrace, calls); errReply.IsError() {
			return nil, errReply
		}
		// The first attempt is made as if the client waited, even if ctx has ended. So a call with a very
		// short time-out still gets an element or a lock that is available.
		q := r.waitIDs.begin(ctx, name, c)
		q.wait.Since = since
		return q, resp.Value{}
	}})
	switch {
	case errors.Is(err, group.ErrCancelled):
		return resp.Value{}, false
	case q == nil:
		return reply, true
	}
	return q.replies[0], true
}

// withGrace returns a context that ends some time after ctx. That time is for finding out whether a
// call that has ended was served: what it took would be lost otherwise.
func (r *Router) withGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	withGrace, end := context.WithCancel(r.detached)
	stop := context.AfterFunc(ctx, func() {
		t := time.AfterFunc(r.cfg.Timeout, end)
		context.AfterFunc(withGrace, func() { t.Stop() })
	})
	return withGrace, func() { stop(); end() }
}

// endWait notifies the replica that has a blocking call that the client waits no longer. The replica
// answers the call soon after.
func (r *Router) endWait(q *request, a *attempt) {
	switch {
	case a.node == r.peers.Self:
		if g := r.peers.Groups()[q.group]; g != nil {
			g.EndWait(a.wait)
		}
	case a.frame != 0:
		a.peer.Cancel(a.frame)
	}
}

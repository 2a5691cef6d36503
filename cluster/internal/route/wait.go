package route

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// waitIDs assigns sequence numbers to this node's blocking calls. They use their own proposer id and are
// acknowledged individually: a client may wait for days, and with the cumulative acknowledgements of
// [requestIDs] the group would have to keep all replies since.
type waitIDs struct {
	proposer uint64
	idle     time.Duration // see [Config.ProposerIdle]
	mu       sync.Mutex
	next     uint64 // counts calls that are sent for the first time
	repeated uint64 // counts calls that are sent again under a new number: see [firstWaitSeq]
	byGroup  map[string]*groupWaitIDs
}

type groupWaitIDs struct {
	*requestIDs          // used only to register the proposer id
	done        []uint64 // finished calls whose replies the group may still keep
}

// maxDone bounds the acknowledgements carried by one request.
const maxDone = 128

func (ws *waitIDs) of(name string) *groupWaitIDs {
	b := ws.byGroup[name]
	if b == nil {
		b = &groupWaitIDs{requestIDs: newRequestIDs(ws.proposer, ws.idle)}
		ws.byGroup[name] = b
	}
	return b
}

// firstWaitSeq divides the sequence numbers of blocking calls. A leader never counts a call as older than one with a
// lower number. So new calls count up from here, and a call that is repeated under a new number, as after a redirect,
// counts down, which keeps its place in the queue.
const firstWaitSeq = 1 << 40

// begin returns the request for a blocking call. client is canceled when the client stops waiting.
func (ws *waitIDs) begin(client context.Context, name string, c command.Call, repeated bool) *request {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	seq := firstWaitSeq + ws.next
	if repeated {
		ws.repeated++
		seq = firstWaitSeq - ws.repeated
	} else {
		ws.next++
	}
	b := ws.of(name)

	// The request also acknowledges up to maxDone finished calls, so that the group can drop their replies. They stay
	// in b.done until finish learns that the request has reached the log.
	call := fsm.ParseBlocking(c)
	n := min(len(b.done), maxDone)
	if call.Reads { // XREAD never reaches the log, so it cannot acknowledge the replies of earlier calls
		n = 0
	}
	done := slices.Clone(b.done[:n])
	b.done = append(b.done[n:], done...) // rotate the list, so that the next request acknowledges other finished calls

	req := oplog.Request{Kind: oplog.Wait, ProposerID: ws.proposer, Seq: seq, Done: done, Calls: []command.Call{c}}
	w := &wait{Wait: groupapi.Wait{ProposerID: ws.proposer, Seq: seq, Done: done, Call: call}, client: client}
	return &request{group: name, calls: req.Calls, wait: w, ids: b.requestIDs, decoded: req, body: req.Append(nil)}
}

// finish queues a finished blocking call for acknowledgement: the group stores its reply until a later call lists
// it in Done. replied means that w went through the log, so the acknowledgements in w.Done were delivered.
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
	if !w.Call.Reads { // the group keeps no reply for a read
		b.done = append(b.done, w.Seq)
	}
}

// KeepWaitsRegistered periodically renews the proposer id of this node's blocking calls, until ctx is done.
//
// A group forgets a proposer id that has been idle for too long, and a blocked call writes no log entry while it waits.
// If the id expired meanwhile, the call would lose its turn, and could not be resent to a new leader. The same would
// happen to a call that arrives just before the id expires. So the id is renewed in every group that has ever had a
// blocking call from this node, even while none is waiting.
func (r *Router) KeepWaitsRegistered(ctx context.Context) {
	interval := r.cfg.ProposerIdle / 5
	for range tasks.Ticks(ctx, interval/12) { // a failed registration is retried at the next tick
		var refreshing sync.WaitGroup
		for _, name := range r.cfg.Metadata.Regions() {
			if ids := r.waitIDs.idsOf(name); ids.everRegistered() {
				refreshing.Go(func() { r.refreshRegistration(ctx, ids, name, interval) })
			}
		}
		refreshing.Wait()
	}
}

func (ws *waitIDs) idsOf(name string) *requestIDs {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return ws.of(name).requestIDs
}

// Wait executes a blocking call. ctx is canceled when the client stops waiting; ok is then false unless the call was
// served.
//
// If the group loses its quorum after the call has reached a replica, the call may already have taken a lock or an
// element. Wait then keeps retrying, for as long as the group would recognize a retry as the same call: see
// [requestIDs.deduplicates]. After each such attempt it calls stalled, on the caller's goroutine, with the reply that
// giving up would yield.
func (r *Router) Wait(ctx context.Context, c command.Call, stalled func(resp.Value)) (reply resp.Value, ok bool) {
	since := time.Now()
	withGrace, cancel := r.withGrace(ctx)
	defer cancel()
	if ask, ok := r.cfg.Commands.LatestIDs(c); ok { // resolve the stream id $ now, so that retries use the same id
		ids := r.do(withGrace, nil, []command.Call{ask})[0]
		if ids.IsError() {
			return ids, true
		}
		c = fsm.WithLatestIDs(c, ids)
	}

	calls, repeated := []command.Call{c}, false
	q, reply, err := r.doUnit(withGrace, unit{
		calls: calls,
		hold:  replybudget.From(ctx),
		request: func(name string) (*request, resp.Value) {
			if errReply := r.Sessions.Prepare(withGrace, calls); errReply.IsError() {
				return nil, errReply
			}
			// Send the first attempt even if ctx is done, so that a call with a very short timeout still gets an
			// available element or lock.
			q := r.waitIDs.begin(ctx, name, c, repeated)
			q.wait.Since = since
			q.wait.stalled = stalled
			repeated = true
			return q, resp.Value{}
		},
	})
	switch {
	case errors.Is(err, groupapi.ErrCancelled):
		return resp.Value{}, false
	case q == nil:
		return reply, true
	}
	return q.replies[0], true
}

// withGrace returns a context that is canceled one request timeout after ctx. The extra time is for learning
// whether a canceled call was served; otherwise the element that it took would be lost.
func (r *Router) withGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	withGrace, end := context.WithCancel(r.detached)
	stop := context.AfterFunc(ctx, func() {
		t := time.AfterFunc(command.Remaining(ctx, r.cfg.Timeout), end)
		context.AfterFunc(withGrace, func() { t.Stop() })
	})
	return withGrace, func() {
		stop()
		end()
	}
}

// endWait notifies the leader that the client of a blocking call has stopped waiting. The leader then replies
// promptly.
func (r *Router) endWait(q *request, a *attempt) {
	switch {
	case a.node == r.peers.Self:
		if g := r.cfg.Groups.All()[q.group]; g != nil {
			g.EndWait(a.wait)
		}
	case a.frame != 0:
		a.peer.Cancel(a.frame)
	}
}

// knownTerm returns the latest Raft term in which this node knows that the group had a leader. g is the local replica,
// or nil. A forwarded call carries the term, and the leader of a later term rejects it, so that a delayed copy cannot
// run twice: see [groupapi.Wait.Term].
//
// The result is at least 1, because 0 would turn that check off. No leader has term 1, so a node that knows of none
// learns the term from the rejection of its first attempt.
func (r *Router) knownTerm(name string, g *group.Group) uint64 {
	term, address := uint64(1), r.address(name)
	if g != nil {
		term = max(term, g.TermWithLeader())
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(term, r.terms[address])
}

// noteTerm records the term of a leader hint, which is 0 for other replies.
func (r *Router) noteTerm(name string, term uint64) {
	if term == 0 {
		return
	}
	address := r.address(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.terms[address] = max(r.terms[address], term)
}

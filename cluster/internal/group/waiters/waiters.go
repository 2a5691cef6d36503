// Package waiters serves blocking calls on the leader.
//
// There are two kinds of [fsm.BlockingCall]. Pop calls, such as BLPOP, wait for an element. Queued calls, such
// as LOCK.ACQUIRE with WAIT, wait their turn for a lock.
//
//  1. A call that cannot be served immediately becomes a waiter, which the leader keeps in memory in one
//     queue per key. A waiter costs no log entry and no goroutine, and followers do not know about it.
//  2. When the leader builds an entry, it adds the calls of the first waiters on the keys that the entry
//     writes or releases: see [Service.Select]. They precede the new requests, any of which may serve them.
//  3. After each request that pushes an element or releases a lock, the state machine serves that key's
//     oldest waiter before it runs the next request, so no other client can jump the queue.
//  4. Once the entry is applied, the served waiters get their replies. The others stay queued.
//  5. An entry may contain too few waiters: RENAME does not reveal the length of the list, and a waiter
//     may arrive while the entry is in flight. If a key is still ready afterwards, the leader proposes
//     another entry for its waiters: see [Service.ServeReadyKeys].
//
// A client that times out while its call is in an entry in flight gets the outcome of that entry. If it got
// nil, the entry could still pop an element for it, and the element would be lost. Any other timeout is a read, and
// waits for a ReadIndex round: see package answer.
//
// A deposed leader drops its waiters. Their nodes resend the calls to the next leader, with the same request
// IDs and the time already waited. The state machine deduplicates by request ID, so a call that was already
// served gets the same reply again.
package waiters

import (
	"slices"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/lockstats"
	"phonond/cluster/internal/group/proposer"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// Queue is the proposer's queue: see [proposer.Queue].
type Queue interface {
	Propose(lead *leadership.Period, c *proposer.Proposal, buckets fsm.Buckets)
	RequestEntry(backlog bool)
}

// Reader confirms that the applied state is recent enough for a linearizable read: see package reads.
type Reader interface {
	Confirm(clock bool, done func(answer.Confirmation))
	Overdue(m fsm.State, calls []command.Call) bool
}

// Config holds the limit of a [Service], and the parts of a group that it uses.
type Config struct {
	State     *applied.State
	Lead      *leadership.Tracker
	Admission *admission.Controller
	Queue     Queue
	Reader    Reader
	Stats     *lockstats.Tracker

	// PerKey is how many of a key's waiters go into an entry when it is unknown how many the entry can serve. If the
	// key is still ready afterwards, the next entry takes the next waiters.
	PerKey int
	// InlineReply is the size in bytes above which the reply to an XREAD is deferred, or 0 for none.
	InlineReply int64
}

// Service holds a leader's blocked calls, and serves them. It implements [proposer.Waiters].
type Service struct {
	cfg   Config
	table table
}

// NewService returns a service without blocked calls.
func NewService(cfg Config) *Service { return &Service{cfg: cfg} }

// attempt is one attempt of a blocking call, with the state of its reply.
type attempt struct {
	*groupapi.Wait
	reply func(answer.Answer) // called once; must not block
	// confirming is set when a ReadIndex round starts for the ended call, and confirmation when it ends. The table's
	// lock guards both.
	confirming   bool
	confirmation answer.Confirmation
}

// predates reports whether the attempt was sent to the leader of an earlier term: see [groupapi.Wait.Term].
func (a *attempt) predates(lead *leadership.Period) bool { return a.Term != 0 && a.Term < lead.Term }

// Submit serves a blocking call, immediately or once it is ready. If a waiter with the same ID exists, its reply is
// redirected to this attempt. reply is called once, and must not block.
func (s *Service) Submit(call *groupapi.Wait, reply func(answer.Answer)) {
	wait := &attempt{Wait: call, reply: reply}
	if lead := s.cfg.Lead.Current(); lead == nil || wait.predates(lead) {
		wait.reply(answer.Failed(groupapi.ErrNotLeader))
		return
	}
	if wait.Call.Reads {
		s.waitToRead(wait)
	} else {
		s.waitToWrite(wait)
	}
}

// waitToWrite serves a call that only a log entry can serve, such as LOCK.ACQUIRE or BLPOP. It decides under the
// state's lock, and replies or proposes after releasing it.
func (s *Service) waitToWrite(wait *attempt) {
	w := newWaiter(wait)
	ended := wait.Ended
	w.arrived = s.cfg.Lead.Now()
	var admitErr error
	if !ended {
		admitErr = s.cfg.Admission.Admit(w.request)
	}

	m := s.cfg.State.RLock()
	cached, replied := m.CachedOutcome(wait.ProposerID, wait.Seq)
	errReply := m.ErrorReply(wait.Call)
	rejected := errReply.IsError() || admitErr != nil
	is := s.readinessOf(m, w)
	// Check now that the caller's proposer ID is registered. Otherwise the entry that could serve the call
	// would reject it and serve a younger waiter instead.
	unknownProposer := !ended && !m.HasProposer(wait.ProposerID)

	// Add the waiter while the state's lock still blocks Apply. Otherwise an entry could push to its key unnoticed.
	var next followUp
	grantable := wait.Call.Queued && is == servable
	switch {
	case replied, unknownProposer:
	case !rejected && (ended || grantable):
		next = s.table.addReady(w, is)
	default:
		next = s.table.add(w, is, rejected)
		entered := !rejected && !next.known
		if entered && wait.Call.Queued && is != servable {
			is = s.readinessOf(m, w) // its age may have placed it before the waiters that were in its way
		}
	}
	s.cfg.State.RUnlock()

	// A rejection is based on this replica's state, which is stale if it has been deposed. So error replies and
	// refusals for lack of space wait until a quorum has confirmed the leadership.
	switch {
	case replied:
		wait.reply(answer.Logged(cached))
	case next.known:
		s.followUp(next)
	case unknownProposer:
		wait.reply(answer.Failed(groupapi.ErrUnknownProposer))
	case errReply.IsError():
		s.confirm(func(c answer.Confirmation) { wait.reply(c.Replies(errReply)) })
	case admitErr != nil:
		s.reject(wait, admitErr)
	case is == servable:
		s.addReadyKeys(w.keys...)
	}

	if s.cfg.Lead.Current() == nil {
		s.FailAll() // the leadership was lost, possibly before w entered the table
	}
}

// confirm calls done once it is decided whether the applied state is recent enough to answer a call from it.
func (s *Service) confirm(done func(answer.Confirmation)) { s.cfg.Reader.Confirm(false, done) }

// reject fails a call for good once the leadership is confirmed. A later leader may have served an earlier attempt.
func (s *Service) reject(wait *attempt, err error) {
	s.confirm(func(c answer.Confirmation) { wait.reply(c.Reject(err)) })
}

// readiness says whether a blocked call can be served.
type readiness uint8

const (
	blocked readiness = iota
	// behindGrant: the lock is free, but is about to be granted to an older waiter. That grant may still fail,
	// so a timeout would not be linearizable yet.
	behindGrant
	servable
)

// readinessOf reports whether a blocked call can be served. A call that waits for a lock must also be first in
// the queues of all its keys.
func (s *Service) readinessOf(m fsm.Machine, w *waiter) readiness {
	if !m.Ready(w.call) {
		return blocked
	}
	// The state would allow the call, but older waiters go first. If one of them cannot be served itself, or no entry
	// can be written, no grant is imminent, and the call is simply blocked.
	ahead := s.waitersAhead(m, w)
	stuck := func(o *waiter) bool { return !m.Ready(o.call) || len(s.waitersAhead(m, o)) > 0 }
	switch {
	case len(ahead) == 0:
		return servable
	case slices.ContainsFunc(ahead, stuck), s.cfg.Admission.DisksFull() != nil:
		return blocked
	}
	return behindGrant
}

// waitersAhead returns the waiters that must be served before w. Older calls of the same client are ignored, so
// that a client retrying through another node does not wait behind itself.
func (s *Service) waitersAhead(m fsm.Machine, w *waiter) (ahead []*waiter) {
	if !w.call.Queued || m.Holds(w.call) {
		return nil
	}
	if m.Misrouted([]command.Call{w.call.Call}) != nil {
		return nil // ready to be redirected: the key and its queue belong to another group
	}
	if m.Fenced(w.call.Call) {
		return nil
	}

	holds := memoize(m.Holds)
	for _, k := range w.keys {
		next := s.table.next(k, holds)
		otherClient := next != nil && next != w && next.call.Identity != w.call.Identity
		if otherClient && !slices.Contains(ahead, next) {
			ahead = append(ahead, next)
		}
	}
	return ahead
}

// memoize caches a predicate's result per waiter, since one waiter can head the queues of a thousand keys.
func memoize(ask func(*fsm.BlockingCall) bool) func(*waiter) bool {
	known := map[*waiter]bool{}
	return func(w *waiter) bool {
		is, ok := known[w]
		if !ok {
			is = ask(w.call)
			known[w] = is
		}
		return is
	}
}

// Count returns the number of blocked calls.
func (s *Service) Count() int { return int(s.table.count.Load()) }

// End ends a blocking call whose client has stopped waiting. The call is served if it is ready, and
// otherwise fails with ErrCancelled. End does nothing if the call has been resent since.
func (s *Service) End(wait *groupapi.Wait) {
	if wait.Call.Reads {
		s.endRead(wait)
		return
	}
	s.endWait(wait, answer.Confirmation{})
}

// endWait serves or cancels a call whose client has stopped waiting. Telling the client that the call is still blocked
// is a read, so endWait often runs twice. At first, c is undecided, and a blocked call starts a ReadIndex round. The
// second time, c is the result of that round, and the call is cancelled unless it has become ready. If c has failed,
// the state may be stale, and is not consulted.
func (s *Service) endWait(wait *groupapi.Wait, c answer.Confirmation) {
	var next followUp
	m := s.cfg.State.RLock()
	if w := s.table.find(wait); w != nil {
		is := blocked
		if c.OK() || !c.Decided() {
			is = s.readinessOf(m, w)
		}
		next = s.table.endWait(wait, is, c)
	}
	s.cfg.State.RUnlock()
	s.followUp(next)
}

// decideDeferred retries the ended calls that were behind a pending grant.
func (s *Service) decideDeferred() {
	for _, w := range s.table.listDeferred() {
		m := s.cfg.State.RLock()
		next := s.table.endAgain(w, s.readinessOf(m, w))
		s.cfg.State.RUnlock()
		s.deliver(next)
	}
}

// Cancel ends a blocking call whose client can no longer receive a reply. Unlike End it does not try to
// serve the call, although an entry already in flight still may. The attempt fails without a ReadIndex round.
func (s *Service) Cancel(wait *groupapi.Wait) {
	s.endWait(wait, answer.Confirm(groupapi.ErrUncertain))
}

// FailAll fails all waiters with [groupapi.ErrNotLeader]. An entry in flight may still serve some of them; they get
// its replies when their nodes resend the calls to the next leader.
func (s *Service) FailAll() {
	for _, wait := range s.table.clear() {
		wait.reply(answer.Failed(groupapi.ErrNotLeader))
	}
}

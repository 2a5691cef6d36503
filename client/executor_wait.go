package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"phonond/client/admin"
)

// event says that a claim has ended. Its generation is 0 if a request has won no claim.
type event struct {
	generationID
	stored, dead bool
	err          error // why the attempt has failed
}

// callbackError returns the error for [CacheOptions.OnError].
func (e event) callbackError() error {
	if e.dead {
		return fmt.Errorf("%w: %w", ErrDeadLetter, causeError{e.err})
	}
	return e.err
}

// pendingError returns the error for a record that is merged, but not known to be stored. It hides the outcome of
// cause, which concerns another command than the merge.
func pendingError(cause error) error { return fmt.Errorf("%w: %w", ErrPending, causeError{cause}) }

// publish passes an event to the watchers. x.mu must be held.
func (x *executor) publish(e event) {
	for w := range x.watchers {
		w.events = append(w.events, e)
	}
}

// watcher is a flush's wait for generations to be stored. It follows the executor's events, and asks the cluster only
// about resources that the executor is not working on. Its cost is linear in the generations.
type watcher struct {
	x      *executor
	began  time.Time
	caller *call // the call of handler.execute from which the flush was started, or nil
	wake   chan struct{}
	events []event // guarded by x.mu

	// The calls for resources get the values of this context: see [Cache.lendValues]. Both are guarded by x.mu.
	values    context.Context
	resources map[string]bool

	targets  map[string]*target
	due      []*target // to be asked about as soon as there is room
	nextPoll time.Time // the earliest target.pollAt; zero for none
	deadline time.Time // when to give up, unless there is progress
	failed   failures
	stopped  bool // a wait has given up
}

// target is a resource that a watcher waits for.
//
// A resource's completions form a queue, which they leave in the order of their generations. So whenever the watcher
// sees a generation at the head, it knows that all earlier ones have left, although not whether they were stored.
type target struct {
	resource    string
	generations []uint64  // ascending; the flush waits for these
	required    uint64    // generations up to this one must be stored; later ones are optional
	floor       uint64    // earlier generations have left the queue, stored or as dead letters
	due         bool      // the target is in watcher.due
	pollAt      time.Time // zero unless another process or a backoff is in the way
	interval    time.Duration
	backedOff   bool   // the deadline has been extended for a backoff
	lastError   string // as the cluster has reported it
	err         error  // why this executor's latest attempt has failed
}

// watch starts to collect events, so that a flush sees the outcomes of the claims that its merges win.
func (x *executor) watch(ctx context.Context) *watcher {
	w := &watcher{x: x, began: time.Now(), wake: make(chan struct{}, 1), targets: map[string]*target{}}
	w.caller, _ = ctx.Value(x).(*call)
	x.mu.Lock()
	defer x.mu.Unlock()
	x.watchers[w] = struct{}{}
	if w.caller != nil { // the caller's worker is idle meanwhile, so another takes its place
		x.flushing[w.caller]++
		x.dispatch()
	}
	return w
}

func (w *watcher) close() {
	w.x.mu.Lock()
	defer w.x.mu.Unlock()
	delete(w.x.watchers, w)
	if w.caller != nil {
		decrement(w.x.flushing, w.caller)
	}
}

// add adds generations to wait for. Optional ones are executed if they are ready, and cause no error.
func (w *watcher) add(ids []generationID, optional bool) {
	for _, id := range ids {
		t := w.targets[id.resource]
		if t == nil {
			t = &target{resource: id.resource, interval: minPoll}
			w.targets[id.resource] = t
		}
		if i, found := slices.BinarySearch(t.generations, id.generation); !found {
			t.generations = slices.Insert(t.generations, i, id.generation)
		}
		if !optional {
			t.required = max(t.required, id.generation)
		}
		w.enqueue(t)
	}
}

func (w *watcher) enqueue(t *target) {
	t.pollAt = time.Time{}
	if !t.due {
		t.due = true
		w.due = append(w.due, t)
	}
}

func (w *watcher) noteProgress() { w.extend(w.x.p.stallTimeout()) }

// extend makes the watcher wait for at least d.
func (w *watcher) extend(d time.Duration) {
	if at := time.Now().Add(d); at.After(w.deadline) {
		w.deadline = at
	}
}

// wait returns when every generation is stored or has failed. It gives up if ctx is done, the process ends, or none
// leaves its queue for [Process.stallTimeout].
func (w *watcher) wait(ctx context.Context) (failed failures) {
	ctx, cancel := w.x.p.withProcess(ctx)
	defer cancel()
	timer := time.NewTimer(0)
	defer timer.Stop()

	w.noteProgress()
	for {
		now := time.Now()
		// A call that is still running keeps the wait alive past the deadline. That is checked before the events are
		// applied. In the other order, a call that ended in between would be seen neither as running nor as done.
		executing := !now.Before(w.deadline) && w.isExecuting()
		w.applyEvents()
		var stop error
		switch {
		case len(w.targets) == 0:
		case ctx.Err() != nil:
			stop = context.Cause(ctx)
		case now.Before(w.deadline) || executing:
			w.enqueuePolls(now)
		default:
			stop = fmt.Errorf("no record has been stored for %v", w.x.p.stallTimeout())
		}
		if stop != nil {
			w.stopped = true
			for _, t := range w.targets {
				w.giveUp(t, stop)
			}
		}
		if len(w.targets) == 0 {
			failed = w.failed
			w.failed = nil
			return failed
		}

		if w.ask(ctx) {
			continue
		}
		next := time.Now().Add(maxPoll)
		if !w.nextPoll.IsZero() && w.nextPoll.Before(next) {
			next = w.nextPoll
		}
		timer.Reset(max(time.Until(next), minPoll))
		select {
		case <-w.wake:
		case <-timer.C:
		case <-ctx.Done():
		}
	}
}

// isExecuting reports whether a target's slow call is worth waiting for, until its outcome is reported. The call must
// have started before the deadline, and during the flush: an earlier one may be waiting for this flush.
func (w *watcher) isExecuting() bool {
	w.x.mu.Lock()
	defer w.x.mu.Unlock()
	for c := range w.x.executing {
		if w.targets[c.Resource] != nil && !c.started.Before(w.began) && c.started.Before(w.deadline) {
			return true
		}
	}
	return false
}

// giveUp stops waiting for a target. That counts as a failure unless only optional generations are left.
func (w *watcher) giveUp(t *target, cause error) {
	delete(w.targets, t.resource)
	if t.generations[0] > t.required {
		return
	}
	if t.lastError != "" && t.err == nil {
		cause = fmt.Errorf("%w; the last attempt failed: %s", cause, t.lastError)
		if isMismatchText(t.lastError) {
			cause = markedError{error: cause, mark: ErrMismatch}
		}
	}
	w.failed = append(w.failed, failure{resource: t.resource, err: pendingError(cause)})
}

// resolve notes that a generation has left the queue. dead is its error if it is a dead letter.
func (w *watcher) resolve(t *target, generation uint64, dead error) {
	w.noteProgress()
	t.floor = max(t.floor, generation)
	t.err = nil
	t.lastError = ""
	t.interval = minPoll

	i, found := slices.BinarySearch(t.generations, generation)
	if !found {
		return
	}
	// An optional dead letter causes no error here, so it stays tracked until a flush reports it.
	reported := dead != nil && generation <= t.required
	if reported {
		w.failed = append(w.failed, failure{resource: t.resource, err: dead})
	}
	if dead == nil || reported {
		w.x.untrack(generationID{resource: t.resource, generation: generation})

	}
	t.generations = slices.Delete(t.generations, i, i+1)
	if len(t.generations) == 0 {
		delete(w.targets, t.resource)
	}
}

// applyEvents updates the targets with the outcomes of the executor's own claims. A failed attempt at or before an
// awaited generation ends the wait for that resource.
func (w *watcher) applyEvents() {
	w.x.mu.Lock()
	events := w.events
	w.events = nil
	w.x.mu.Unlock()
	for _, e := range events {
		t := w.targets[e.resource]
		switch {
		case t == nil:
			continue
		case e.stored:
			w.resolve(t, e.generation, nil)
		case e.dead:
			w.resolve(t, e.generation, e.callbackError())
		case e.err != nil && e.generation <= t.generations[len(t.generations)-1]:
			t.err = e.err
			t.floor = e.generation
		// A request has won no claim. If a poll is scheduled, asking again at once would be a busy loop.
		case e.generation == 0 && !t.pollAt.IsZero():
			continue
		}
		w.enqueue(t)
	}
	for _, e := range events { // a later event may have made up for a failure
		if t := w.targets[e.resource]; t != nil && t.err != nil {
			w.giveUp(t, t.err)
		}
	}
}

// enqueuePolls makes the targets due whose poll time has come.
func (w *watcher) enqueuePolls(now time.Time) {
	if w.nextPoll.IsZero() || now.Before(w.nextPoll) {
		return
	}
	w.nextPoll = time.Time{}
	for _, t := range w.targets {
		if t.pollAt.After(now) {
			w.pollAt(t, t.pollAt)
		} else if !t.pollAt.IsZero() {
			w.enqueue(t)
		}
	}
}

func (w *watcher) pollAt(t *target, at time.Time) {
	t.pollAt = at
	if w.nextPoll.IsZero() || at.Before(w.nextPoll) {
		w.nextPoll = at
	}
}

// ask sends one pipeline of requests for the targets that are due. It returns false if none is, or there is no room.
func (w *watcher) ask(ctx context.Context) bool {
	x := w.x
	x.mu.Lock()
	room := min(x.room(x.capacity), x.p.c.window.size())
	x.mu.Unlock()
	// A flush from within a callback ignores the capacity. The executor may be full of calls that all wait for such a
	// flush, and then room would never become free.
	if w.caller != nil {
		room = x.p.c.window.size()
	}

	var requests []claimRequest
	for len(w.due) > 0 && len(requests) < room {
		t := w.due[0]
		w.due = w.due[1:]
		t.due = false
		if w.targets[t.resource] != t {
			continue
		}
		// One request for the last generation claims whichever completion is at the head of the queue. Each generation
		// that has left the queue needs a request of its own, to learn whether it became a dead letter.
		for i, g := range t.generations {
			if verify := g < t.floor; verify || i == len(t.generations)-1 {
				requests = append(requests, claimRequest{resource: t.resource, until: g, verify: verify})
			}
		}
	}
	if len(requests) == 0 {
		return false
	}

	for i, r := range x.claim(ctx, requests, w.caller != nil) {
		if t := w.targets[requests[i].resource]; t != nil {
			w.applyResult(t, requests[i], r)
		}
	}
	return true
}

var errOwnRecord = errors.New("the flush was started by a call that holds an earlier record of this name")

func (w *watcher) applyResult(t *target, q claimRequest, r claimResult) {
	switch {
	case r.err != nil && !isTransient(r.err):
		w.giveUp(t, r.err)
	case r.err == nil && r.state == stateNone, r.state == admin.RecordDead:
		var dead error
		if r.state == admin.RecordDead {
			dead = r.deadLetter()
		}
		w.resolve(t, q.until, dead)
		if !q.verify {
			w.enqueue(t)
		}
	case r.state == stateActive && w.caller != nil && w.x.isFlushing(t.resource):
		w.giveUp(t, errOwnRecord)
	case r.state == stateActive, r.state == stateClaimed: // an event will follow
	case r.state == stateDeferred:
		w.enqueue(t)
	default:
		w.applyObstacle(t, r)
	}
}

// applyObstacle schedules the next poll for a target whose completion cannot be claimed now.
func (w *watcher) applyObstacle(t *target, r claimResult) {
	// r.generation is the head of the queue. If awaited generations precede it, their outcome can be asked for at once.
	if r.generation != 0 {
		if r.generation > t.floor {
			w.noteProgress()
		}
		t.floor = r.generation
		if t.generations[0] < t.floor {
			w.enqueue(t)
			return
		}
	}
	if t.generations[0] > t.required {
		delete(w.targets, t.resource)
		return
	}

	if r.lastError != "" {
		t.lastError = r.lastError
	}
	t.interval = min(2*t.interval, maxPoll)
	wait := jitter(t.interval)
	if r.state == admin.RecordBackoff {
		wait = max(min(r.retry, maxBackoffPoll), wait)
		if !t.backedOff { // wait for one more attempt
			t.backedOff = true
			w.extend(r.retry + takeoverEvery)
		}
	}
	w.pollAt(t, time.Now().Add(wait))
}

// maxBackoffPoll is the longest interval between polls during a backoff, which an operator may end early.
const maxBackoffPoll = 5 * time.Second

// isFlushing reports whether a resource belongs to a call that waits for a flush. Another such call must not wait for
// it, or they could wait for each other.
func (x *executor) isFlushing(resource string) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	for c := range x.flushing {
		if slices.ContainsFunc(c.batch, func(c *job) bool { return c.Resource == resource }) {
			return true
		}
	}
	return false
}

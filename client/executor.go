package client

import (
	"context"
	"slices"
	"sync"
	"time"
)

// handler describes the completions of an executor, and how to execute them.
type handler struct {
	selector
	prefix string
	// wants reports whether the executor takes over a completion that no process has claimed.
	wants func(resource, recordType string) bool
	// decode prepares a claim for execute. If it is set, completions without a payload are not executed.
	decode  func(c *job) (any, error)
	execute func(ctx context.Context, batch []*job, values []any) error
	onError func(resource string, err error)

	batchSize   int
	concurrency int           // calls of execute at a time
	capacity    int           // claims at a time
	headroom    int           // further claims, as long as they wait only for the cluster; see [executor.room]
	timeout     time.Duration // for a call of execute; 0 for none
	maxTracked  int           // see [executor.tracked]
}

const (
	// maxHeldBytes bounds the payloads of an executor's claims, apart from those of pipelines in flight.
	maxHeldBytes = 64 << 20
	// reportDepth is the number of concurrent pipelines that report outcomes.
	reportDepth = 3
	// gatherDelay is how long a pipeline that is not full waits for more commands, if more are expected.
	gatherDelay = 2 * time.Millisecond
	// stalledAfter is how long an executor may be unable to start a call before it leaves its queue to others.
	stalledAfter = 10 * time.Second
	// suspectCrashes is the number of crashes from which a record is suspected of causing them. When a session expires,
	// the cluster counts a crash against all records that it had claimed, so one bad record could turn the others into
	// dead letters. A process therefore holds only one suspect at a time. A single crash is not enough: it usually
	// means that a worker was killed, and its thousands of claims must not be taken over one by one.
	suspectCrashes = 2
)

// executor is the stage that executes completions. Merges, flushes and takeover hand it claims and never wait for a
// callback. A claim passes from the queue to a worker, and then to a reporter; both kinds of goroutine exist only
// while they have work. Records that fail, or find no room, wait in the cluster.
//
// Lock order: Cache.mu, executor.mu, then the locks of the Process.
//
// A claim is the exclusive right to execute one completion. A worker calls the application for a batch of claims, and a
// reporter sends their outcomes to the cluster, which ends them.
type executor struct {
	handler
	p      *Process
	policy *retryPolicy
	rescan chan struct{} // requests an immediate poll for takeover
	freed  chan struct{} // signalled when there may be room again

	polling     context.Context // ends with the process, or when another executor replaces this one
	stopPolling context.CancelFunc
	retired     bool // the cache is closed; guarded by p.mu

	mu      sync.Mutex
	queue   []*job     // claims that wait for a worker
	parts   [][]*job   // parts of failed batches, and claims that must run alone; they precede the queue
	reports []*outcome // outcomes that wait for a reporter
	// active counts, by resource, the claims and the requests for one that are in flight. Each ends with an event.
	active    map[string]int
	held      int // claims, and room reserved for more
	inTransit int // the part of held whose merge or report is in flight
	heldBytes int
	suspects  int // claims with at least suspectCrashes

	workers, reporters int
	gathering          bool              // a reporter is about to take the reports
	lastStart          time.Time         // when a call or a worker last started, or a worker ended
	executing          map[*job]struct{} // the claims that have had a call
	abandoned          int               // calls that are still running after their deadline
	hung               map[string]int    // the resources of abandoned calls for a single record
	flushing           map[*call]int     // calls that wait for a flush of their own cache

	tracked  tracker
	watchers map[*watcher]struct{}
	refused  time.Time // when a refusal was last reported
}

// newExecutor returns an executor that takes over completions until the process ends, or it is replaced.
func (p *Process) newExecutor(h handler, policy *retryPolicy) *executor {
	x := &executor{
		handler:   h,
		p:         p,
		policy:    policy,
		rescan:    make(chan struct{}, 1),
		freed:     make(chan struct{}, 1),
		active:    map[string]int{},
		executing: map[*job]struct{}{},
		hung:      map[string]int{},
		flushing:  map[*call]int{},
		tracked:   tracker{limit: h.maxTracked, generations: map[string][]uint64{}},
		watchers:  map[*watcher]struct{}{},
	}
	x.polling, x.stopPolling = context.WithCancel(p.ctx)

	var earlier []*executor
	p.mu.Lock()
	// An executor without types comes from OnCompletion, and must leave alone what the existing executors handle.
	if x.types == nil {
		earlier = slices.Clone(p.executors)
	}
	p.executors = append(p.executors, x)
	p.replaceRetired(x.types)
	p.mu.Unlock()

	p.start(func() {
		x.takeOverLoop(earlier)
		x.drain()
	})
	return x
}

// drain waits until all outcomes are reported. It gives up the queued claims of an ended process or a stalled executor.
func (x *executor) drain() {
	for {
		x.mu.Lock()
		x.dispatch()
		idle := x.workers == 0 && x.reporters == 0
		x.mu.Unlock()
		if idle {
			return
		}
		select {
		case <-x.freed:
		case <-time.After(takeoverEvery):
		}
	}
}

// room returns how many more claims fit under limit. Up to x.headroom claims that are being merged or reported do not
// count, since they are no sign that the database lags. x.mu must be held.
func (x *executor) room(limit int) int {
	if x.heldBytes >= maxHeldBytes || x.stalled() {
		return 0
	}
	return max(limit-x.held+min(x.inTransit+len(x.reports), x.headroom), 0)
}

// canStart reports whether another worker may start. x.mu must be held.
func (x *executor) canStart() bool {
	return x.workers < x.concurrency+len(x.flushing) && x.abandoned < maxAbandoned
}

// stalled reports whether all workers have been busy for a long time. x.mu must be held.
func (x *executor) stalled() bool { return !x.canStart() && time.Since(x.lastStart) >= stalledAfter }

// reserve reserves room for up to n claims that merges may win, and returns the number. Merges leave a quarter of
// the capacity to older records, which would otherwise starve under overload.
func (x *executor) reserve(n int) int {
	x.mu.Lock()
	defer x.mu.Unlock()
	n = min(n, x.room(x.capacity-x.capacity/4))
	x.held += n
	x.inTransit += n
	return n
}

// merged ends a reservation. It tracks the generations that the merges have ended, and queues their claims.
//
// spilled says that a merge has left a record unclaimed for lack of room, so that a poll has to find it.
func (x *executor) merged(reserved int, ended []generationID, claims []*job, spilled bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.held -= reserved
	x.inTransit -= reserved
	for _, id := range ended {
		x.tracked.add(id)
	}
	for _, c := range claims {
		x.admit(c)
	}
	if spilled {
		signal(x.rescan)
	}
	x.dispatch()
	x.notify()
}

// stateDeferred is the state of a claimResult for which there was no room, and stateActive that of one whose
// resource the executor is working on.
const (
	stateDeferred = "deferred"
	stateActive   = "active"
)

// claim claims completions as far as there is room, or regardless of that if force is set, and queues them.
func (x *executor) claim(ctx context.Context, requests []claimRequest, force bool) []claimResult {
	results := make([]claimResult, len(requests))
	var indexes []int
	var send []claimRequest
	x.mu.Lock()
	// Each request reserves its room and its resource, because x.mu is released while the cluster is asked.
	room := x.room(x.capacity)
	for i, q := range requests {
		switch {
		case q.verify: // asks about a generation that has left the queue, so it needs no room
		case x.active[q.resource] > 0:
			results[i].state = stateActive
			continue
		case room <= 0 && !force:
			results[i].state = stateDeferred
			continue
		default:
			room--
			x.held++
			x.active[q.resource]++
		}
		indexes = append(indexes, i)
		send = append(send, q)
	}
	x.mu.Unlock()
	if len(send) == 0 {
		return results
	}

	answers := x.p.claimAll(ctx, send, x.selector)
	x.mu.Lock()
	defer x.mu.Unlock()
	for n, r := range answers {
		results[indexes[n]] = r
		if !send[n].verify {
			x.held--
			decrement(x.active, send[n].resource)
		}
		if r.claim != nil {
			x.admit(r.claim)
		} else if !send[n].verify {
			// A watcher that found the resource active waits for an event, even if nothing was claimed.
			x.publish(event{generationID: generationID{resource: send[n].resource}})
		}
	}
	x.dispatch()
	x.notify()
	return results
}

// admit takes responsibility for a claim. x.mu must be held.
func (x *executor) admit(c *job) {
	x.held++
	x.heldBytes += len(c.Payload)
	x.active[c.Resource]++
	suspect := c.crashes >= suspectCrashes
	if suspect {
		x.suspects++
	}
	switch {
	case suspect && x.suspects > 1:
		x.p.delays.set(c.Resource, delay{until: time.Now().Add(takeoverEvery)})
		x.reports = append(x.reports, &outcome{job: c, yield: true})
	case suspect || x.active[c.Resource] > 1:
		// A suspect runs alone. So does a second claim of a resource, since a batch must have distinct names: the first
		// claim may still be queued here after the cluster has revoked it.
		x.parts = append(x.parts, []*job{c})
	default:
		x.queue = append(x.queue, c)
	}
}

// dispatch starts the workers and reporters that have something to do. x.mu must be held.
func (x *executor) dispatch() {
	// Claims that cannot be executed here are given back, so that other processes can take them.
	if x.p.ended() != nil || x.stalled() {
		for _, c := range append(x.queue, slices.Concat(x.parts...)...) {
			x.reports = append(x.reports, &outcome{job: c, yield: true})
		}
		x.queue = nil
		x.parts = nil
	}

	for x.canStart() && len(x.parts)+len(x.queue) > 0 {
		var batch []*job
		isPart := len(x.parts) > 0
		if isPart {
			batch = takeFirst(&x.parts, 1)[0]
		} else {
			batch = takeFirst(&x.queue, x.batchSize)
		}
		x.workers++
		x.lastStart = time.Now()
		go x.work(batch, isPart)
	}

	if len(x.reports) > 0 && x.reporters < reportDepth && !x.gathering {
		x.reporters++
		x.gathering = true
		go x.sendReports(x.workers > 0 && len(x.reports) < flushBatch)
	}
}

// finish queues outcomes for a reporter.
func (x *executor) finish(all []*outcome) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, o := range all {
		waiting := x.tracked.generations[o.Resource]
		succeeded := o.err == nil && !o.yield
		laterWaits := len(waiting) > 0 && waiting[len(waiting)-1] > o.Generation
		// Claim the resource's next completion along with the report, if there may be one. Nothing was queued behind a
		// fresh claim, so it is worth asking only if this cache has ended a later generation since.
		o.chain = succeeded && (!o.fresh || laterWaits)
	}
	x.reports = append(x.reports, all...)
	x.dispatch()
}

// sendReports reports one pipeline of outcomes, and releases their claims.
//
// If gather is set, it first waits briefly for the running workers to add more outcomes.
func (x *executor) sendReports(gather bool) {
	if gather {
		pause(x.p.ctx, gatherDelay)
	}
	x.mu.Lock()
	all := takeFirst(&x.reports, x.p.c.window.size())
	x.inTransit += len(all)
	x.gathering = false
	x.dispatch()
	x.mu.Unlock()

	x.p.report(x.p.ctx, all, x.selector)

	var failed []event
	x.mu.Lock()
	for _, o := range all {
		e := x.release(o)
		x.publish(e)
		if e.err != nil {
			failed = append(failed, e)
		}
	}
	x.inTransit -= len(all)
	x.reporters--
	x.dispatch()
	x.notify()
	x.mu.Unlock()

	for _, e := range failed { // onError may call the cache, so this goroutine must hold nothing by now
		if x.p.ended() == nil {
			x.onError(e.resource, e.callbackError())
		}
	}
}

// release forgets a reported claim, admits the one that was chained to it, and returns the event. x.mu must be held.
func (x *executor) release(o *outcome) event {
	x.held--
	x.heldBytes -= len(o.Payload)
	decrement(x.active, o.Resource)
	delete(x.executing, o.job)
	if o.crashes >= suspectCrashes {
		x.suspects--
	}
	if o.next != nil {
		x.admit(o.next)
	} else if o.dead {
		signal(x.rescan) // another completion may have become ready
	}

	e := event{
		generationID: generationID{resource: o.Resource, generation: o.Generation},
		stored:       o.stored(),
		dead:         o.dead,
	}
	switch {
	case e.stored:
		x.tracked.remove(e.generationID)
	case o.yield:
	case o.err != nil:
		e.err = o.failure()
	default:
		e.err = o.unreported()
	}
	return e
}

// notify wakes all that wait for room or for events. x.mu must be held.
func (x *executor) notify() {
	signal(x.freed)
	for w := range x.watchers {
		signal(w.wake)
	}
}

// takeFirst removes and returns up to n elements from the front of a queue.
func takeFirst[E any](queue *[]E, n int) []E {
	n = min(n, len(*queue))
	first := slices.Clone((*queue)[:n])
	clear((*queue)[:n])
	*queue = (*queue)[n:]
	return first
}

func decrement[K comparable](counts map[K]int, key K) {
	counts[key]--
	if counts[key] <= 0 {
		delete(counts, key)
	}
}

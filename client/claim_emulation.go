package client

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/admin"
	"phonond/client/internal/wire"
)

// This file emulates REF.CLAIM, and the backoff of REF.FAIL, for clusters and users that do not have them.

// pendingCompletion is a resource's final payload that waits to be stored, as REF.INFO describes it.
type pendingCompletion struct {
	Generation uint64 `json:"generation"`
	Executor   string `json:"executor"`
	Type       string `json:"type"`
}

// emulateClaims answers the requests with the given indexes by means of REF.INFO and REF.WAITLAST.
//
// REF.WAITLAST claims a resource's oldest completion, whatever its type or generation. So a first pipeline inspects the
// completions, and a second claims those that are wanted. The answers are written to results.
func (p *Process) emulateClaims(
	ctx context.Context, s session, requests []claimRequest, results []claimResult, indexes []int, sel selector,
) {
	var inspected []int
	var commands [][]any
	for _, i := range indexes {
		results[i] = claimResult{state: stateNone}
		if !requests[i].verify { // these commands know no dead letters
			inspected = append(inspected, i)
			commands = append(commands, []any{"REF.INFO", requests[i].resource})
		}
	}
	infos := p.c.pipeline(ctx, commands)

	var asked []int
	var who []claimant
	commands = nil
	for n, i := range inspected {
		q := requests[i]
		pending, err := parsePending(infos[n])
		results[i].err = err
		if len(pending) == 0 || q.until != 0 && pending[0].Generation > q.until {
			continue
		}
		results[i] = claimResult{state: admin.RecordReady, generation: pending[0].Generation, recordType: pending[0].Type}
		if pending[0].Executor != "" {
			results[i].state = admin.RecordExecuting
		} else if sel.accepts == nil || sel.accepts(q.resource, pending) {
			w := p.newClaimant(s)
			asked = append(asked, i)
			who = append(who, w)
			commands = append(commands, []any{"REF.WAITLAST", q.resource, w.owner, "SESSION", s.id})
		}
	}

	replies := p.c.pipeline(ctx, commands)
	p.c.window.observe(replies)
	var unwanted []*outcome
	for n, i := range asked {
		r := &results[i]
		r.state = admin.RecordExecuting
		done, err := parseWaitLast(requests[i].resource, replies[n])
		if _, err = p.noteUnknownOutcome(nil, err); err != nil {
			who[n].unregister()
			if !errors.Is(err, redis.Nil) { // nil means that another process was faster
				r.err = p.wrapSessionLost(s.id, err)
			}
			continue
		}
		c := &job{Completion: done, recordType: r.recordType, lease: s.lease, unregister: who[n].unregister}
		// If the inspected completion has left the queue between the two pipelines, the claim is for another one, whose
		// type was not checked. It is given back.
		if r.generation != 0 && r.generation != c.Generation {
			unwanted = append(unwanted, &outcome{job: c, yield: true})
		} else {
			r.state = stateClaimed
			r.claim = c
		}
	}
	p.report(ctx, unwanted, sel)
}

// parsePending returns the completions in a reply to REF.INFO.
func parsePending(r result) ([]pendingCompletion, error) {
	// Users created for earlier releases may not run REF.INFO: assume one without a type.
	if redis.HasErrorPrefix(r.err, "NOPERM") {
		return make([]pendingCompletion, 1), nil
	}
	info, err := wire.Decode[struct {
		Completions []pendingCompletion `json:"completions"`
	}](r.value, r.err)
	return info.Completions, err
}

// parseWaitLast parses the reply to REF.WAITLAST: the final payload that this process must now handle.
//
//	times-modified generation token payload
func parseWaitLast(resource string, r result) (c Completion, err error) {
	if r.err != nil {
		return c, r.err
	}
	list, ok := r.value.([]any)
	if !ok || len(list) != 4 {
		return c, wire.ErrBadReply
	}
	ns, err := wire.Numbers(list[:3], nil)
	if err != nil {
		return c, err
	}
	return Completion{
		Resource:      resource,
		TimesModified: ns[0],
		Generation:    uint64(ns[1]),
		Token:         uint64(ns[2]),
		Payload:       payloadOf(list[3]),
	}, nil
}

// The backoff after a failure triples from minBackoff to maxBackoff, as that of REF.FAIL does.
const (
	minBackoff = time.Second
	maxBackoff = 30 * time.Second
)

// backoffAfter returns the delay after this many consecutive failures.
func backoffAfter(failures int) time.Duration {
	d := minBackoff
	for ; failures > 1 && d < maxBackoff; failures-- {
		d *= 3
	}
	return min(d, maxBackoff)
}

// maxDelays bounds the resources in a delayTable.
const maxDelays = 50_000

// delayTable holds the resources whose completions this process does not claim for a while. Once it is full, all
// other resources share one delay.
type delayTable struct {
	mu     sync.Mutex
	delays map[string]delay
	shared delay
	swept  time.Time
}

type delay struct {
	until     time.Time
	failures  int
	lastError string
}

func (d delay) left() time.Duration { return time.Until(d.until) }

func (t *delayTable) get(resource string) delay {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d, ok := t.delays[resource]; ok {
		return d
	}
	return t.shared
}

// backOff counts a failure, and delays the resource accordingly.
func (t *delayTable) backOff(resource string, err error) {
	d := delay{failures: t.get(resource).failures + 1, lastError: errorText(err)}
	d.until = time.Now().Add(backoffAfter(d.failures))
	t.set(resource, d)
}

func (t *delayTable) set(resource string, d delay) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.swept) > maxBackoff { // forget the resources that other processes have stored
		maps.DeleteFunc(t.delays, func(_ string, d delay) bool { return d.left() < -maxBackoff })
		t.swept = time.Now()
	}
	if t.delays == nil {
		t.delays = map[string]delay{}
	}
	if _, known := t.delays[resource]; known || len(t.delays) < maxDelays {
		t.delays[resource] = d
	} else if t.shared.left() <= 0 {
		t.shared = delay{until: time.Now().Add(maxBackoff), lastError: d.lastError}
	}
}

func (t *delayTable) clear(resource string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.delays, resource)
}

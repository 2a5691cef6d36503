package client

import (
	"context"
	"fmt"
	"slices"
	"time"

	"phonond/client/admin"
	"phonond/client/internal/wire"
)

// job is a completion that this process has claimed, and alone may execute. [Process.report] ends the claim.
type job struct {
	Completion
	recordType        string
	attempts, crashes int64
	lease             context.Context // cancelled once another process may have taken over
	unregister        func()          // releases the owner name; see [Process.registerOwner]
	// fresh is set if the claim came with the end of its generation, when no other completion was waiting.
	fresh   bool
	started time.Time // when its latest call started; guarded by executor.mu
}

// selector says which types of completions a process may claim. The zero value selects all.
type selector struct {
	types []string
	// shares reports whether a completion of a type not in types may be executed to reach one behind it.
	shares func(recordType string) bool
}

// sharesOnly reports whether a type is not selected, but may be executed to reach a completion behind it.
func (s selector) sharesOnly(recordType string) bool {
	return s.shares != nil && !slices.Contains(s.types, recordType) && s.shares(recordType)
}

// claimRequest asks for the oldest completion of a resource.
type claimRequest struct {
	resource string
	until    uint64 // the latest generation to claim; 0 for any
	// verify is set if generation until has left the queue, and the question is only whether it is a dead letter.
	verify bool
}

// The states of a claimResult, besides [admin.RecordReady], [admin.RecordExecuting], [admin.RecordBackoff] and [admin.RecordDead].
const (
	stateClaimed = "claimed"
	stateNone    = "none" // no completion up to the requested generation waits
)

// claimResult is the answer to a claimRequest.
type claimResult struct {
	state string
	claim *job // in stateClaimed
	// If another completion is in the way, these describe it. generation is 0 if unknown.
	generation uint64
	recordType string
	retry      time.Duration // the rest of its backoff
	lastError  string        // also that of a dead letter
	err        error
}

// deadLetter returns the error for a result in state [admin.RecordDead].
func (r *claimResult) deadLetter() error { return fmt.Errorf("%w: %s", ErrDeadLetter, r.lastError) }

// claimant is the identity under which one completion is claimed.
//
// Unlike a lock, such a claim does not count as a holding: losing the session cancels only the execution.
type claimant struct {
	session    session
	owner      string
	unregister func()
}

func (p *Process) newClaimant(s session) claimant {
	owner := p.newOwner()
	return claimant{session: s, owner: owner, unregister: p.registerOwner(owner)}
}

// newOwner returns a single-use owner name.
func (p *Process) newOwner() string { return p.o.Name + "/" + randomID() }

// command returns the REF.CLAIM for a request.
func (who claimant) command(q claimRequest, types []string) []any {
	args := append(make([]any, 0, 7+2*len(types)), "REF.CLAIM", q.resource, who.owner, "SESSION", who.session.id)
	if q.until != 0 {
		args = append(args, "UNTIL", wire.Uint(q.until))
	}
	for _, t := range types {
		args = append(args, "TYPE", t)
	}
	return args
}

// claimAll makes one attempt for each request, without waiting for other executors.
func (p *Process) claimAll(ctx context.Context, requests []claimRequest, sel selector) []claimResult {
	s := p.current()
	results := make([]claimResult, len(requests))
	var open []int // the indexes of the requests that still need an answer
	for i, q := range requests {
		if s.lease.Err() != nil {
			results[i].err = errUnconfirmed
		} else if d := p.delays.get(q.resource); d.left() > 0 && !q.verify {
			results[i] = claimResult{state: admin.RecordBackoff, retry: d.left(), lastError: d.lastError}
		} else {
			open = append(open, i)
		}
	}

	send := func(indexes []int, types func(i int) []string) {
		who := make([]claimant, len(indexes))
		commands := make([][]any, len(indexes))
		for n, i := range indexes {
			who[n] = p.newClaimant(s)
			commands[n] = who[n].command(requests[i], types(i))
		}
		replies := p.c.pipeline(ctx, commands)
		p.c.window.observe(replies)
		for n, i := range indexes {
			results[i] = p.claimReply(who[n], requests[i].resource, replies[n])
		}
	}
	send(open, func(int) []string { return sel.types })

	// Completions run in order. If one of another type precedes the wanted generation, claim it too, provided
	// that this process can execute its type.
	var shared []int
	for _, i := range open {
		inTheWay := results[i].state == admin.RecordReady && requests[i].until != 0
		if inTheWay && sel.sharesOnly(results[i].recordType) {
			shared = append(shared, i)
		}
	}
	send(shared, func(i int) []string { return []string{results[i].recordType} })
	return results
}

// claimReply interprets the reply to REF.CLAIM. It unregisters the claimant unless that has won the claim.
func (p *Process) claimReply(who claimant, resource string, reply result) claimResult {
	value, err := p.noteUnknownOutcome(reply.value, reply.err)
	r := claimResult{err: p.wrapSessionLost(who.session.id, err)}
	if err == nil {
		r = parseClaim(resource, value)
	}
	if r.claim == nil {
		who.unregister()
	} else {
		r.claim.lease = who.session.lease
		r.claim.unregister = who.unregister
	}
	return r
}

// parseClaim parses a reply of REF.CLAIM, which is one of these lists:
//
//	claimed generation token times-modified payload type attempts crashes
//	busy generation state type retry-ms last-error
//	dead generation last-error
//	none
func parseClaim(resource string, reply any) claimResult {
	list, _ := reply.([]any)
	num := func(i int) int64 {
		n, _ := list[i].(int64)
		return n
	}
	str := func(i int) string {
		s, _ := list[i].(string)
		return s
	}

	switch {
	case len(list) >= 8 && list[0] == stateClaimed:
		done := Completion{
			Resource:      resource,
			Generation:    uint64(num(1)),
			Token:         uint64(num(2)),
			TimesModified: num(3),
			Payload:       payloadOf(list[4]),
		}
		return claimResult{
			state: stateClaimed,
			claim: &job{Completion: done, recordType: str(5), attempts: num(6), crashes: num(7)},
		}
	case len(list) >= 6 && list[0] == "busy":
		return claimResult{
			state:      str(2),
			generation: uint64(num(1)),
			recordType: str(3),
			retry:      time.Duration(num(4)) * time.Millisecond,
			lastError:  str(5),
		}
	case len(list) >= 3 && list[0] == admin.RecordDead:
		return claimResult{state: admin.RecordDead, lastError: str(2)}
	case len(list) >= 1 && list[0] == stateNone:
		return claimResult{state: stateNone}
	}
	return claimResult{err: wire.ErrBadReply}
}

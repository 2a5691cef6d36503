package client

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/redis/go-redis/v9"

	"phonond/client/admin"
	"phonond/client/internal/wire"
)

// Up to 0.3.0: nodes lack REF.CLAIM, REF.FAIL and REF.RECORDS, and users created for them may not run those. This file
// does their work with older commands.

func (c *Client) legacyLacksClaim() bool { return !c.legacy.claim.usable() }

// legacyClaimRefused reports whether err means that REF.CLAIM is unavailable, and remembers that.
func (c *Client) legacyClaimRefused(err error) bool { return c.legacy.claim.refusedBy(err) }

// legacyRetryClaims is [Process.legacyClaimAll] for the requests for which the server has refused REF.CLAIM itself.
func (p *Process) legacyRetryClaims(
	ctx context.Context, s session, requests []claimRequest, results []claimResult, indexes []int, sel selector,
) {
	indexes = slices.DeleteFunc(indexes, func(i int) bool { return !p.c.legacyClaimRefused(results[i].err) })
	p.legacyClaimAll(ctx, s, requests, results, indexes, sel)
}

// legacyClaimAll answers the requests with the given indexes by means of REF.INFO and REF.WAITLAST.
//
// REF.WAITLAST claims a resource's oldest completion, whatever its type or generation. So a first pipeline inspects the
// completions, and a second claims those that are wanted. The answers are written to results.
func (p *Process) legacyClaimAll(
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
		} else if sel.legacy == nil || sel.legacy(q.resource, pending) {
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

// legacySelector replaces a selector's types and shares. It sees all of a resource's completions.
type legacySelector func(resource string, pending []pendingCompletion) bool

// legacyAccepts reports whether this cache may store the oldest of a resource's pending payloads. That payload, or
// one queued behind it, must have the cache's type.
func (c *Cache[T]) legacyAccepts(resource string, pending []pendingCompletion) bool {
	own := func(p pendingCompletion) bool { return c.owns(resource, p.Type) }
	typed := func(p pendingCompletion) bool { return p.Type == c.recordType }
	return own(pending[0]) || c.shares(pending[0].Type) && slices.ContainsFunc(pending, typed)
}

// legacyLeaveTo returns a selector that refuses the completions of the caches among the executors.
func legacyLeaveTo(executors []*executor) legacySelector {
	return func(resource string, pending []pendingCompletion) bool {
		return !slices.ContainsFunc(executors, func(e *executor) bool {
			return e.types != nil && e.legacy(resource, pending)
		})
	}
}

// legacyReplaceFails turns each REF.FAIL into REF.YIELD while it is unavailable. A failed claim is then merely given
// up, and the process keeps the backoff itself.
func (c *Client) legacyReplaceFails(commands [][]any) {
	if c.legacy.fail.usable() {
		return
	}
	for i, args := range commands {
		if args[0] == "REF.FAIL" {
			commands[i] = []any{"REF.YIELD", args[1], args[2]} // the resource and the token
		}
	}
}

// legacyFailRefused reports whether an outcome must be reported again, because REF.FAIL is unavailable. That is
// remembered, so the next report uses REF.YIELD.
func (c *Client) legacyFailRefused(command []any, err error) bool {
	return command[0] == "REF.FAIL" && c.legacy.fail.refusedBy(err)
}

func (c *Client) legacyLacksRecords() bool { return !c.legacy.records.usable() }

// legacyRecordsRefused reports whether err means that REF.RECORDS is unavailable, and remembers that.
func (c *Client) legacyRecordsRefused(err error) bool { return c.legacy.records.refusedBy(err) }

// legacySkipsPoll reports whether a poll is not worth the costly REF.PENDING that it would need.
func (x *executor) legacySkipsPoll(routine bool) bool { return routine && x.p.c.legacyLacksRecords() }

// anyGeneration stands for the generations of a resource that REF.PENDING has listed.
const anyGeneration = math.MaxInt64

// legacyListed reports whether a row comes from REF.PENDING, which has no types or generations. Only a [legacySelector]
// can tell whose it is. So a flush executes it if it can be claimed, and reports no error otherwise.
func legacyListed(row admin.RecordInfo) bool { return row.Generation == anyGeneration }

// legacyList returns the resources with unclaimed completions, as untyped records of anyGeneration.
func (x *executor) legacyList(ctx context.Context) (rows []admin.RecordInfo, err error) {
	reply, err := x.p.c.doCancelable(ctx, "REF.PENDING")
	resources, _ := reply.([]any)
	for _, e := range resources {
		resource, _ := e.(string)
		if x.wants(resource, "") || x.types != nil && x.wants(resource, x.types[0]) {
			rows = append(rows, admin.RecordInfo{
				Resource:   resource,
				Generation: anyGeneration,
				State:      admin.RecordReady,
				AgeMs:      -1,
			})
		}
	}
	return rows, err
}

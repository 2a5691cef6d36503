package rpc

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/placement"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// generationMark separates a group's name from the number of its last recovery. No group name contains it.
const generationMark = "#"

// GroupAddress returns the name of a group as used in frames. The address of a recovered group includes its
// recovery generation, so that a request is executed only in the generation that its sender knows.
func GroupAddress(name string, generation uint64) string {
	if generation > 0 {
		return name + generationMark + strconv.FormatUint(generation, 10)
	}
	return name
}

// Forward sends a request to the peer's replica; address is a [GroupAddress]. done is called once,
// unless the request is withdrawn, and must not block. The result is the frame id, or 0 if nothing was sent.
//
// If the address has changed when the reply arrives, the caller must treat the outcome as unknown.
func (p *Peer) Forward(address string, r *groupapi.Request, done func(Reply)) (id uint64) {
	kind := frameWrite
	switch {
	case r.Wait != nil:
		kind = frameWait
	case r.Encoded == nil && r.Claim.Part != 0:
		kind = frameReadPart
	case r.Encoded == nil:
		kind = frameRead
	case r.Retry:
		kind = frameRetry
	}

	return p.sendFrom(Origin{}, pendingFrame{kind: kind, hold: r.Claim.Hold, done: done}, func(b []byte) []byte {
		if kind == frameReadPart {
			b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(r.Claim.Part)), uint64(r.Claim.Large))
		}
		if w := r.Wait; w != nil {
			ended := byte(0)
			if w.Ended {
				ended = 1
			}
			b = binary.AppendUvarint(append(b, ended), uint64(max(time.Since(w.Since), 0).Microseconds()))
		}
		b = AppendString(b, address)
		if kind == frameRead || kind == frameReadPart {
			return oplog.AppendCalls(b, r.Calls)
		}
		// The frame has no field for [groupapi.Wait.Term], so the term travels in the request's field Acked, which
		// blocking calls do not use otherwise.
		if w := r.Wait; w != nil && w.Term != 0 {
			withTerm := r.Request
			withTerm.Acked = w.Term
			return withTerm.Append(b)
		}
		return append(b, r.Encoded...)
	})
}

// serveRequest submits a forwarded read or write to the local replica.
func (p *Peers) serveRequest(f frame, done func(Reply)) {
	d := Decoder{Rest: f.payload}
	var claim replybudget.Claim
	if f.kind == frameReadPart {
		claim.Part = int64(max(min(d.Uvarint(), uint64(p.Replies.Limits().Part)), 1))
		claim.Large = int(min(d.Uvarint(), math.MaxInt32))
	}
	name, g, body, err := p.cutAddress(d.Rest) // fails if the claim was malformed
	switch {
	case err != nil:
		done(failed(err))
		return
	case !g.IsLeader():
		done(withLeader(g, groupapi.Result{Err: groupapi.ErrNotLeader}))
		return
	}

	r := groupapi.Request{Retry: f.kind == frameRetry}
	if f.kind == frameRead || f.kind == frameReadPart {
		r.Calls, body, err = oplog.DecodeCalls(body)
	} else {
		r.Encoded = body
		r.Request, body, err = oplog.DecodeRequest(body)
	}
	calls := r.Calls
	malformed := err != nil || len(body) > 0
	leaderOnly := r.Kind == oplog.FromLeader || r.Kind == oplog.Chunk
	if malformed || leaderOnly || !p.resolveSpecs(name, calls) {
		done(failed(ErrRejected))
		return
	}

	g.Submit(r, func(res groupapi.Result) {
		if res.Deferred != nil {
			// The leader has confirmed the read, but has left its execution to us. This callback must not block.
			go func(read groupapi.Deferred) { done(p.resolve(read, calls, claim)) }(res.Deferred)
		} else if redirect, ok := errors.AsType[*fsm.WrongGroup](res.Err); ok {
			// A wrong-group redirect means that no script has run.
			done(Reply{Result: groupapi.Result{Replies: slices.Repeat([]resp.Value{redirect.Reply()}, len(calls))}})
		} else {
			done(withLeader(g, res))
		}
	})
}

// resolve executes a read for another node, within the budget for replies. The result holds its part of that.
func (p *Peers) resolve(read groupapi.Deferred, calls []command.Call, claim replybudget.Claim) Reply {
	claim.Hold = p.Replies.NewHold(len(calls))
	replies, err := read.Read(calls, claim)
	if errors.Is(err, replybudget.ErrNoRoom) && (claim.Part == 0 || claim.Large > 0) {
		// The other node may have reserved its own budget for this reply, while it serves one of this node's reads. The
		// timeout ends such a deadlock, and its jitter a repetition.
		ctx, cancel := context.WithTimeout(p.Ctx, p.ReplyWait/2+rand.N(p.ReplyWait/2+1))
		defer cancel()
		for errors.Is(err, replybudget.ErrNoRoom) {
			if err = claim.Hold.Wait(ctx); err != nil {
				break
			}
			replies, err = read.Read(calls, claim)
		}
	}
	claim.Hold.Trim()

	switch tooLarge := errors.Is(err, replybudget.ErrTooLarge); {
	case tooLarge && (claim.Part != 0 || len(calls) == 1):
		replies, err = make([]resp.Value, len(calls)), nil
		replies[0] = resp.ErrReplyTooLarge
	case tooLarge:
		err = ErrTooLarge
	case errors.Is(err, replybudget.ErrNoRoom) && claim.Part != 0:
		replies, err = make([]resp.Value, len(calls)), nil
	case errors.Is(err, replybudget.ErrNoRoom):
		err = groupapi.ErrBusy
	}
	return Reply{Result: groupapi.Result{Replies: replies, Err: err}, hold: claim.Hold}
}

// withLeader returns the reply for res, with a leader hint if the local replica g is not the leader.
func withLeader(g Replica, res groupapi.Result) Reply {
	if errors.Is(res.Err, groupapi.ErrNotLeader) {
		return Reply{Result: res, Leader: g.Leader(), Term: g.TermWithLeader()}
	}
	return Reply{Result: res}
}

// resolveSpecs sets the command spec of each call, and reports whether the group supports all of them. An entry
// with an unknown command would halt every replica.
func (p *Peers) resolveSpecs(group string, calls []command.Call) bool {
	table := p.Commands
	if group == placement.System {
		table = p.System
	}
	for i := range calls {
		c := &calls[i]
		cmd := table.Lookup(c.Args)
		if cmd == nil || !cmd.ArityOK(len(c.Args)) {
			return false
		}
		c.Spec = cmd
	}
	return true
}

// cutAddress parses the [GroupAddress] at the start of payload. It returns the local replica and the rest of
// payload.
func (p *Peers) cutAddress(payload []byte) (name string, g Replica, body []byte, err error) {
	name, body, err = cutString(payload)
	if err != nil {
		return "", nil, nil, ErrRejected
	}
	name, text, recovered := strings.Cut(name, generationMark)
	generation := uint64(0)
	if recovered {
		if generation, err = strconv.ParseUint(text, 10, 64); err != nil {
			return "", nil, nil, ErrRejected
		}
	}
	g, ok := p.Replicas.Replica(name)
	if !ok || placement.ReplicaNumber(g.Replica()) < generation || p.Replaced(Origin{Group: name, Replica: generation}) {
		return "", nil, nil, ErrNoReplica
	}
	return name, g, body, nil
}

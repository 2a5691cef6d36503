package followerread

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/fsm/oplog"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Not every node has a replica of every group. A node without one reads from a neighbor: another node in its
// region.

const (
	// neighborTimeout is the time limit for a read from a neighbor.
	neighborTimeout = 500 * time.Millisecond
	// A neighbor is skipped for neighborBackoff after maxFailures consecutive failures. A single failure may be
	// just a slow read.
	neighborBackoff = 5 * time.Second
	maxFailures     = 2
)

// readFromNeighbor is like readLocal, but reads from a neighbor's replica.
func (r *Reads) readFromNeighbor(ctx context.Context, q readRequest) (replies []resp.Value, p position, ok bool) {
	node := r.pickNeighbor(q.group)
	if node == "" {
		return nil, p, false
	}
	asked := r.Uptime()
	short, cancel := context.WithTimeout(ctx, neighborTimeout)
	defer cancel()
	b, err := r.peers.Call(short, node, methodNear, q.append(nil))
	if ctx.Err() == nil { // a client disconnect is not the neighbor's failure
		r.recordOutcome(node, err == nil)
	}
	if err != nil {
		return nil, p, false
	}
	return parseReply(b, asked, q.batch)
}

// neighborHealth tracks the recent failures of a neighbor.
type neighborHealth struct {
	failures int           // consecutive failures
	until    time.Duration // skip the neighbor until this uptime
}

func (r *Reads) recordOutcome(node string, answered bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if answered {
		delete(r.failing, node)
		return
	}
	if r.failing == nil {
		r.failing = map[string]neighborHealth{}
	}
	s := r.failing[node]
	s.failures++
	if s.failures >= maxFailures {
		s = neighborHealth{until: r.Uptime() + neighborBackoff}
	}
	r.failing[node] = s
}

// pickNeighbor returns a random healthy neighbor with a replica of the group, or "".
func (r *Reads) pickNeighbor(name string) string {
	all := r.node.neighbors(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, i := range rand.Perm(len(all)) {
		if r.Uptime() >= r.failing[all[i]].until {
			return all[i]
		}
	}
	return ""
}

// serve handles a [readRequest] from a neighbor. An empty reply makes the neighbor fall back to the leader.
func (r *Reads) serve(b []byte) ([]byte, error) {
	q, err := parseRequest(b)
	if err != nil {
		return nil, err
	}
	for i := range q.calls {
		q.calls[i].Spec = r.commands.Lookup(q.calls[i].Args)
		if q.calls[i].Spec == nil || !readableLocally(q.calls[i].Spec) {
			return nil, errRequest
		}
		if owner, whole := r.router.Owner(q.calls[i]); !whole || owner != q.group {
			return nil, nil // this node and the caller disagree about a migration
		}
	}
	g := r.node.replica(q.group)
	if g == nil || !r.node.enabled() {
		return nil, nil // the neighbor falls back to the leader
	}

	// The replies are encoded as a whole, so large ones are left to the leader, which sends them in chunks.
	q.claim = replybudget.Claim{Hold: r.replies.NewHold(len(q.calls)), Part: r.replies.Limits().Part}
	defer q.claim.Hold.Release()
	var replies []resp.Value
	var p position
	var ok bool
	if q.latest {
		replies, p, ok = readLatestLocal(g, q.seen, q.batch)
		p.asked = r.Uptime()
	} else {
		replies, p, ok = r.readLocal(q.group, g, q.seen, q.batch)
	}
	if !ok || answered(replies) < len(q.calls) {
		return nil, nil
	}

	b = binary.AppendUvarint(nil, uint64(r.Uptime()-p.asked))
	b = binary.AppendUvarint(b, p.epoch)
	b = binary.AppendUvarint(b, p.index)
	for _, v := range replies {
		b = v.AppendBinary(b)
	}
	return b, nil
}

var errRequest = errors.New("malformed local read request")

// readRequest asks another node in the region to execute calls on a state no older than the position seen.
type readRequest struct {
	group  string
	seen   position
	latest bool // the keys are under a read-everywhere prefix, and the read must be linearizable
	batch       // only its calls are sent
}

func (q readRequest) append(b []byte) []byte {
	b = rpc.AppendString(b, q.group)
	b = binary.AppendUvarint(b, q.seen.epoch)
	b = binary.AppendUvarint(b, q.seen.index)
	latest := byte(0)
	if q.latest {
		latest = 1
	}
	b = append(b, latest)
	return oplog.AppendCalls(b, q.calls)
}

func parseRequest(b []byte) (q readRequest, err error) {
	d := rpc.Decoder{Rest: b}
	q.group = string(d.Bytes())
	q.seen.epoch = d.Uvarint()
	q.seen.index = d.Uvarint()
	q.latest = d.Uvarint() == 1
	calls, rest, err := oplog.DecodeCalls(d.Rest) // fails if an earlier field was malformed
	if err != nil || len(rest) > 0 || len(calls) == 0 {
		return q, errRequest
	}
	q.calls = calls
	return q, nil
}

// parseReply decodes the reply to a [readRequest] that was sent at uptime asked. It consists of the age of the
// neighbor's state in ns, its epoch and index, and one value per call. The neighbor sends an age because the uptimes of
// two nodes are not comparable. Counting it back from when the request was sent can only overestimate the staleness.
func parseReply(b []byte, asked time.Duration, q batch) (replies []resp.Value, p position, ok bool) {
	d := rpc.Decoder{Rest: b}
	p = position{asked: asked - time.Duration(d.Uvarint()), epoch: d.Uvarint(), index: d.Uvarint()}
	b = d.Rest
	if q.claim.Hold.Charge(int64(len(b))+resp.CountBinary(b)*resp.ValueBytes) != nil {
		return nil, p, false
	}
	for range q.calls {
		v, rest, err := resp.DecodeBinary(b)
		if err != nil {
			return nil, p, false
		}
		replies, b = append(replies, v), rest
	}
	return replies, p, len(b) == 0
}

package localread

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Not every node has a replica of every group. A node without one asks another node of its region.

const (
	// neighborTimeout is how long a node of the same region may take to answer.
	neighborTimeout = 500 * time.Millisecond
	// neighborBackoff is how long a node is not asked after it has not answered maxFailures questions in a row. A single one may have been a read that
	// takes long.
	neighborBackoff = 5 * time.Second
	maxFailures     = 2
)

// readFromNeighbor reads from a replica on another node of the region. The results are those of here.
func (r *Reads) readFromNeighbor(ctx context.Context, q readRequest) (replies []resp.Value, p position, ok bool) {
	node := r.pickNeighbor(q.group)
	if node == "" {
		return nil, p, false
	}
	asked := r.Uptime()
	short, cancel := context.WithTimeout(ctx, neighborTimeout)
	defer cancel()
	b, err := r.Call(short, node, q.append(nil))
	if ctx.Err() == nil { // else the client has gone, which says nothing about the node
		r.recordOutcome(node, err == nil)
	}
	if err != nil {
		return nil, p, false
	}
	return parseReply(b, asked, len(q.calls))
}

// neighborHealth says how a node has answered lately.
type neighborHealth struct {
	failures int           // how many questions in a row it has not answered
	until    time.Duration // until then it is not asked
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
	if s.failures++; s.failures >= maxFailures {
		s = neighborHealth{until: r.Uptime() + neighborBackoff}
	}
	r.failing[node] = s
}

// pickNeighbor returns a node to ask, "" if there is none.
func (r *Reads) pickNeighbor(name string) string {
	all := r.Neighbors(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, i := range rand.Perm(len(all)) {
		if r.Uptime() >= r.failing[all[i]].until {
			return all[i]
		}
	}
	return ""
}

// serve reads for another node.
func (r *Reads) serve(b []byte) ([]byte, error) {
	q, err := parseRequest(b)
	if err != nil {
		return nil, err
	}
	for i := range q.calls {
		if q.calls[i].Spec = r.Spec(q.calls[i].Args); q.calls[i].Spec == nil || !readableLocally(q.calls[i].Spec) {
			return nil, errRequest
		}
		if owner, _ := r.Owner(q.calls[i]); owner != q.group { // one of the two nodes does not know yet that the keys have moved
			return nil, nil
		}
	}
	g := r.Replica(q.group)
	if g == nil || !r.Enabled() {
		return nil, nil // no answer: the node asks the leader
	}
	var replies []resp.Value
	var p position
	var ok bool
	if q.latest {
		replies, p, ok = readLatestLocal(g, q.seen, q.calls)
		p.asked = r.Uptime()
	} else {
		replies, p, ok = r.readLocal(q.group, g, q.seen, q.calls)
	}
	if !ok {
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

var errRequest = errors.New("a question for old reads is malformed")

// readRequest asks for the replies to calls from a state that is not older than the point seen.
type readRequest struct {
	group  string
	seen   position
	latest bool // the keys are read in every region, and the replies must not be old
	calls  []command.Call
}

func (q readRequest) append(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(q.group)))
	b = append(b, q.group...)
	b = binary.AppendUvarint(b, q.seen.epoch)
	b = binary.AppendUvarint(b, q.seen.index)
	latest := byte(0)
	if q.latest {
		latest = 1
	}
	b = append(b, latest)
	return fsm.AppendCalls(b, q.calls)
}

func parseRequest(b []byte) (q readRequest, err error) {
	n, b := number(b)
	if n > uint64(len(b)) {
		return q, errRequest
	}
	q.group, b = string(b[:n]), b[n:]
	q.seen.epoch, b = number(b)
	q.seen.index, b = number(b)
	latest, b := number(b)
	q.latest = latest == 1
	calls, rest, err := fsm.DecodeCalls(b)
	if err != nil || len(rest) > 0 || len(calls) == 0 {
		return q, errRequest
	}
	q.calls = calls
	return q, nil
}

// parseReply returns what an answer says. The question was sent at the time asked.
func parseReply(b []byte, asked time.Duration, calls int) (replies []resp.Value, p position, ok bool) {
	age, b := number(b)
	p.epoch, b = number(b)
	p.index, b = number(b)
	p.asked = asked - time.Duration(age)
	for range calls {
		v, rest, err := resp.DecodeBinary(b)
		if err != nil {
			return nil, p, false
		}
		replies, b = append(replies, v), rest
	}
	return replies, p, len(b) == 0
}

// number reads a number. It returns 0 and nothing more if there is none.
func number(b []byte) (uint64, []byte) {
	n, used := binary.Uvarint(b)
	if used <= 0 {
		return 0, nil
	}
	return n, b[used:]
}

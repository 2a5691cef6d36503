package rpc

import (
	"maps"
	"sync"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
)

// remoteWaits tracks the blocking calls received over one connection, by frame id.
type remoteWaits struct {
	mu   sync.Mutex
	byID map[uint64]remoteWait
}

type remoteWait struct {
	group Replica
	wait  *groupapi.Wait
}

func (ws *remoteWaits) add(id uint64, w remoteWait) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.byID == nil {
		ws.byID = map[uint64]remoteWait{}
	}
	ws.byID[id] = w
}

func (ws *remoteWaits) remove(id uint64) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	delete(ws.byID, id)
}

func (ws *remoteWaits) any() bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return len(ws.byID) > 0
}

// end ends the blocking call with the given frame id, because its client has stopped waiting. It does nothing
// if the call has been answered.
func (ws *remoteWaits) end(id uint64) {
	ws.mu.Lock()
	w, ok := ws.byID[id]
	ws.mu.Unlock()
	if ok {
		w.group.EndWait(w.wait)
	}
}

// cancelAll cancels all blocking calls after the connection is lost. The peer resends them.
func (ws *remoteWaits) cancelAll() {
	ws.mu.Lock()
	all := ws.byID
	ws.byID = nil
	ws.mu.Unlock()
	for _, w := range all {
		w.group.CancelWait(w.wait)
	}
}

// serveWait submits a forwarded blocking call to the local replica. The payload consists of a byte that is 1 if the
// client has stopped waiting, the time that it has waited in µs, the [GroupAddress], and the encoded request.
func (p *Peers) serveWait(ws *remoteWaits, f frame, done func(Reply)) {
	d := Decoder{Rest: f.payload}
	ended, age := d.Byte() != 0, d.Uvarint()
	name, g, body, err := p.cutAddress(d.Rest) // fails if the header was malformed
	if err != nil {
		done(failed(err))
		return
	}
	req, body, err := oplog.DecodeRequest(body)
	malformed := err != nil || len(body) > 0 || req.Kind != oplog.Wait
	if malformed || !p.resolveSpecs(name, req.Calls) || !req.Calls[0].Spec.Has(command.Blocking) {
		done(failed(ErrRejected))
		return
	}

	since := time.Now().Add(-time.Duration(min(age, maxAge)) * time.Microsecond)
	since, ok := p.waitSources.admit(&req, ws, f.id, since)
	if !ok {
		done(failed(groupapi.ErrUncertain))
		return
	}

	w := &groupapi.Wait{
		ProposerID: req.ProposerID,
		Seq:        req.Seq,
		Done:       req.Done,
		Call:       fsm.ParseBlocking(req.Calls[0]),
		Since:      since,
		Ended:      ended,
		Term:       req.Acked, // the sender reuses this field for the term: see [Peer.Forward]
	}
	ws.add(f.id, remoteWait{group: g, wait: w})
	g.Submit(groupapi.Request{Wait: w}, func(res groupapi.Result) {
		ws.remove(f.id)
		if read := res.Deferred; read != nil {
			go func() { done(p.resolve(read, req.Calls, replybudget.Claim{})) }()
		} else {
			done(withLeader(g, res))
		}
	})
}

// maxAge caps the time, in µs, that a peer may report its client has already waited.
const maxAge = 365 * 24 * 60 * 60 * 1e6

// waitSources tracks the connection on which each proposer sends its blocking calls. A frame from a broken
// connection may be read after frames from its replacement. Its call may have finished by then, and restarting
// it would take an element or a lock that no client receives.
type waitSources struct {
	mu         sync.Mutex
	byProposer map[uint64]waitSource
}

type waitSource struct {
	conn *remoteWaits
	last uint64 // id of the proposer's last frame; a peer's frame ids keep growing across connections
	at   time.Time

	seq   uint64    // the highest sequence number among the proposer's blocking calls
	since time.Time // when the call with sequence number seq started waiting
}

// sourceExpiry is how long an idle proposer is remembered.
const sourceExpiry = time.Hour

// admit returns when a blocking call started waiting, or false if the frame comes from a replaced connection.
//
// A frame carries the time waited so far but not its own transit time, which varies. To keep waiters in order,
// a call never counts as older than an earlier call (by sequence number) from the same proposer.
func (s *waitSources) admit(req *oplog.Request, conn *remoteWaits, frame uint64, since time.Time) (time.Time, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	known, ok := s.byProposer[req.ProposerID]
	switch {
	case ok && known.conn != conn && frame <= known.last:
		return since, false
	case !ok:
		if s.byProposer == nil {
			s.byProposer = map[uint64]waitSource{}
		}
		maps.DeleteFunc(s.byProposer, func(_ uint64, c waitSource) bool { return now.Sub(c.at) > sourceExpiry })
	}
	seq, began := known.seq, known.since
	if req.Seq > seq {
		if since.Before(began) {
			since = began
		}
		seq, began = req.Seq, since
	}
	s.byProposer[req.ProposerID] = waitSource{conn: conn, last: frame, at: now, seq: seq, since: began}
	return since, true
}

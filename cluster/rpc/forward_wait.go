package rpc

import (
	"encoding/binary"
	"maps"
	"sync"
	"time"

	"phonond/cluster/group"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// remoteWaits are the blocked calls that came over one connection, by the ids of their frames.
type remoteWaits struct {
	mu   sync.Mutex
	byID map[uint64]remoteWait
}

type remoteWait struct {
	group *group.Group
	wait  *group.Wait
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

// end ends the blocked call with an id, whose client does not wait any more, unless it is answered
// already.
func (ws *remoteWaits) end(id uint64) {
	ws.mu.Lock()
	w, ok := ws.byID[id]
	ws.mu.Unlock()
	if ok {
		w.group.EndWait(w.wait)
	}
}

// cancelAll ends all blocked calls, because the connection is lost. The other node sends them
// again.
func (ws *remoteWaits) cancelAll() {
	ws.mu.Lock()
	all := ws.byID
	ws.byID = nil
	ws.mu.Unlock()
	for _, w := range all {
		w.group.CancelWait(w.wait)
	}
}

// forwardedWait passes a blocking call of another node to the replica here.
func (p *Peers) serveWait(ws *remoteWaits, f frame, done func(Reply)) {
	if len(f.payload) == 0 {
		done(failed(ErrRejected))
		return
	}
	ended := f.payload[0] != 0
	age, n := binary.Uvarint(f.payload[1:])
	if n <= 0 {
		done(failed(ErrRejected))
		return
	}
	name, g, body, err := p.cutAddress(f.payload[1+n:])
	if err != nil {
		done(failed(err))
		return
	}
	req, body, err := fsm.DecodeRequest(body)
	if err != nil || len(body) > 0 || req.Kind != fsm.Wait || !p.resolveSpecs(name, req.Calls) || !req.Calls[0].Spec.Has(command.Blocking) {
		done(failed(ErrRejected))
		return
	}
	since := time.Now().Add(-time.Duration(min(age, maxAge)) * time.Microsecond)
	since, ok := p.waitSources.admit(&req, ws, f.id, since)
	if !ok {
		done(failed(group.ErrUncertain))
		return
	}
	w := &group.Wait{Origin: req.ProposerID, Seq: req.Seq, Done: req.Done, Call: fsm.ParseBlocking(req.Calls[0]), Since: since, Ended: ended}
	ws.add(f.id, remoteWait{g, w})
	g.Submit(group.Request{Wait: w}, func(res group.Result) {
		ws.remove(f.id)
		done(withLeader(g, res))
	})
}

// maxAge is the longest time, in µs, for which another node may say that its client has waited.
const maxAge = 365 * 24 * 60 * 60 * 1e6

// waitSources holds, for each origin, the connection over which its blocking calls come. Frames of a
// broken connection may be read after those of the next one. Such a call may be over by then: if it
// began again, it would take an element or a lock for nobody.
type waitSources struct {
	mu         sync.Mutex
	byProposer map[uint64]waitSource
}

type waitSource struct {
	conn *remoteWaits
	last uint64 // the id of the last frame; a node's ids grow from one connection to the next
	at   time.Time

	seq   uint64    // the highest number of the origin's blocking calls
	since time.Time // when the call with that number began to wait
}

// sourceExpiry is the time after which a silent origin is forgotten.
const sourceExpiry = time.Hour

// begun returns the time since when a blocked call has waited. ok is false for a frame of an old
// connection.
//
// A frame contains how long the call has waited, but not the time that the frame itself was on its
// way, which differs from frame to frame. So a call never counts as older than a call of the same
// origin with a lower number.
func (wc *waitSources) admit(req *fsm.Request, conn *remoteWaits, frame uint64, since time.Time) (time.Time, bool) {
	wc.mu.Lock()
	defer wc.mu.Unlock()
	now := time.Now()
	known, ok := wc.byProposer[req.ProposerID]
	switch {
	case ok && known.conn != conn && frame <= known.last:
		return since, false
	case !ok:
		if wc.byProposer == nil {
			wc.byProposer = map[uint64]waitSource{}
		}
		maps.DeleteFunc(wc.byProposer, func(_ uint64, c waitSource) bool { return now.Sub(c.at) > sourceExpiry })
	}
	seq, began := known.seq, known.since
	if req.Seq > seq {
		if since.Before(began) {
			since = began
		}
		seq, began = req.Seq, since
	}
	wc.byProposer[req.ProposerID] = waitSource{conn, frame, now, seq, began}
	return since, true
}

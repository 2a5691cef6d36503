package route

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/placement"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// forwarded passes a request of another node to the replica here.
func (r *Router) forwarded(f frame, done func(answer)) {
	name, g, body, err := r.addressed(f.payload)
	switch {
	case err != nil:
		done(answer{err: err})
		return
	case !g.Leads():
		done(answer{err: group.ErrNotLeader, hint: g.Leader()})
		return
	}
	q := request{group: name, maybe: f.kind == frameAgain}
	if f.kind == frameRead {
		q.calls, body, err = fsm.DecodeCalls(body)
		q.readOnly = true
	} else {
		var req fsm.Request
		encoded := body
		req, body, err = fsm.DecodeRequest(body)
		q.calls, q.watched, q.decoded, q.body = req.Calls, req.Reads, req, encoded
	}
	if err != nil || len(body) > 0 || q.decoded.Kind == fsm.Lead || q.decoded.Kind == fsm.Piece || !r.knowsCommands(name, q.calls) {
		done(answer{err: ErrRefused})
		return
	}
	r.local(g, &q, func(a answer) {
		if a.at.Ready() {
			go func() {
				replies, err := a.at.Read(q.calls)
				done(answer{replies: replies, err: err})
			}()
			return
		}
		if errors.Is(a.err, group.ErrNotLeader) {
			a.hint = g.Leader()
		}
		if away, ok := errors.AsType[*fsm.Elsewhere](a.err); ok { // no script has run
			a = answer{replies: slices.Repeat([]resp.Value{away.Reply()}, len(q.calls))}
		}
		done(a)
	})
}

// addressed reads the name of the group from a frame's payload. It returns the group's replica here
// and the rest of the payload.
func (r *Router) addressed(payload []byte) (name string, g *group.Group, body []byte, err error) {
	name, body, err = cutString(payload)
	if err != nil {
		return "", nil, nil, ErrRefused
	}
	name, text, recovered := strings.Cut(name, lifeMark)
	life := uint64(0)
	if recovered {
		if life, err = strconv.ParseUint(text, 10, 64); err != nil {
			return "", nil, nil, ErrRefused
		}
	}
	if g = r.cfg.Groups()[name]; g == nil || placement.ReplicaNumber(g.Replica()) < life {
		return "", nil, nil, ErrNoReplica
	}
	return name, g, body, nil
}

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
func (r *Router) forwardedWait(ws *remoteWaits, f frame, done func(answer)) {
	if len(f.payload) == 0 {
		done(answer{err: ErrRefused})
		return
	}
	ended := f.payload[0] != 0
	age, n := binary.Uvarint(f.payload[1:])
	if n <= 0 {
		done(answer{err: ErrRefused})
		return
	}
	name, g, body, err := r.addressed(f.payload[1+n:])
	if err != nil {
		done(answer{err: err})
		return
	}
	req, body, err := fsm.DecodeRequest(body)
	if err != nil || len(body) > 0 || req.Kind != fsm.Wait || !r.knowsCommands(name, req.Calls) || !req.Calls[0].Spec.Has(command.Blocking) {
		done(answer{err: ErrRefused})
		return
	}
	since := time.Now().Add(-time.Duration(min(age, maxAge)) * time.Microsecond)
	w := wait{origin: req.Origin, seq: req.Seq, done: req.Done, call: fsm.ParseBlocking(req.Calls[0]), ended: ended}
	var ok bool
	if w.since, ok = r.waitConns.begun(&req, ws, f.id, since); !ok {
		done(answer{err: group.ErrUncertain})
		return
	}
	at := w.attempt(func(a answer) {
		ws.remove(f.id)
		if errors.Is(a.err, group.ErrNotLeader) {
			a.hint = g.Leader()
		}
		done(a)
	})
	ws.add(f.id, remoteWait{g, at})
	g.Wait(at)
}

// maxAge is the longest time, in µs, for which another node may say that its client has waited.
const maxAge = 365 * 24 * 60 * 60 * 1e6

// waitConns holds, for each origin, the connection over which its blocking calls come. Frames of a
// broken connection may be read after those of the next one. Such a call may be over by then: if it
// began again, it would take an element or a lock for nobody.
type waitConns struct {
	mu       sync.Mutex
	byOrigin map[uint64]waitConn
}

type waitConn struct {
	conn *remoteWaits
	last uint64 // the id of the last frame; a node's ids grow from one connection to the next
	at   time.Time

	seq   uint64    // the highest number of the origin's blocking calls
	since time.Time // when the call with that number began to wait
}

// staleConn is the time after which a silent origin is forgotten.
const staleConn = time.Hour

// begun returns the time since when a blocked call has waited. ok is false for a frame of an old
// connection.
//
// A frame contains how long the call has waited, but not the time that the frame itself was on its
// way, which differs from frame to frame. So a call never counts as older than a call of the same
// origin with a lower number.
func (wc *waitConns) begun(req *fsm.Request, conn *remoteWaits, frame uint64, since time.Time) (time.Time, bool) {
	wc.mu.Lock()
	defer wc.mu.Unlock()
	now := time.Now()
	known, ok := wc.byOrigin[req.Origin]
	switch {
	case ok && known.conn != conn && frame <= known.last:
		return since, false
	case !ok:
		if wc.byOrigin == nil {
			wc.byOrigin = map[uint64]waitConn{}
		}
		maps.DeleteFunc(wc.byOrigin, func(_ uint64, c waitConn) bool { return now.Sub(c.at) > staleConn })
	}
	seq, began := known.seq, known.since
	if req.Seq > seq {
		if since.Before(began) {
			since = began
		}
		seq, began = req.Seq, since
	}
	wc.byOrigin[req.Origin] = waitConn{conn, frame, now, seq, began}
	return since, true
}

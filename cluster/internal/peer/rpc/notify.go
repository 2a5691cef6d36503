package rpc

import (
	"encoding/binary"
	"sync"

	"phonond/cluster/internal/group/groupapi"
)

// maxUnacked bounds the bytes of unacknowledged notifications to one peer, so that a slow peer cannot exhaust
// this node's memory. Each notification counts as its length plus notifyOverhead.
const (
	maxUnacked     = 16 << 20
	notifyOverhead = 128
)

// MaxNotification is the length of the longest notification.
const MaxNotification = maxFrame / 2

// RegisterNotify registers the handler of notifications, whose reply is the acknowledgement. It must be called before
// [Peers.Serve], and h must not block.
func (p *Peers) RegisterNotify(h Handler) { p.onNotify = h }

// Notify sends body to another node, without blocking. Delivery is in order and at most once.
// A node that knows that a recovery has replaced origin rejects the notification with [ErrNoReplica].
//
// done is called once, with the acknowledgement or an error, and must not block. If too many bytes are
// unacknowledged, nothing is sent and the error is [groupapi.ErrBusy].
func (p *Peers) Notify(node string, origin Origin, body []byte, done func(ack []byte, err error)) {
	if len(body) > MaxNotification {
		done(nil, ErrTooLarge)
		return
	}
	peer, size := p.Peer(node), len(body)+notifyOverhead
	peer.mu.Lock()
	busy := peer.unacked > 0 && peer.unacked+size > maxUnacked
	if !busy {
		peer.unacked += size
	}
	peer.mu.Unlock()
	if busy {
		done(nil, groupapi.ErrBusy)
		return
	}

	acknowledged := func(r Reply) {
		peer.mu.Lock()
		peer.unacked -= size
		peer.mu.Unlock()
		done(r.data, r.Err)
	}
	peer.sendFrom(origin, pendingFrame{kind: frameNotify, done: acknowledged}, func(b []byte) []byte {
		return append(binary.BigEndian.AppendUint64(AppendString(b, p.Self), p.runID), body...)
	})
}

// notifySender tracks the last notification received from one node.
type notifySender struct {
	mu    sync.Mutex // held while a notification is handled
	runID uint64     // the sender's [Peers.runID]
	last  uint64     // frame id of the last notification handled
}

// serveNotify handles a notification. Frames of a broken connection may still be read while its replacement is
// in use, so a notification older than the last one handled is rejected.
func (p *Peers) serveNotify(origin Origin, f frame) Reply {
	if p.Replaced(origin) {
		return failed(ErrNoReplica)
	}
	node, body, err := cutString(f.payload)
	if err != nil || len(body) < 8 {
		return failed(ErrRejected)
	}

	p.mu.Lock()
	s := p.senders[node]
	if s == nil {
		s = new(notifySender)
		p.senders[node] = s
	}
	p.mu.Unlock()

	s.mu.Lock()
	defer s.mu.Unlock()
	runID := binary.BigEndian.Uint64(body)
	body = body[8:]
	if runID == s.runID && f.id <= s.last {
		return failed(ErrRejected)
	}
	s.runID = runID
	s.last = f.id

	ack, err := p.onNotify(body)
	if err != nil {
		p.Log.Warn("dropped a malformed notification from a peer", "from", node, "error", err)
		return failed(ErrRejected)
	}
	return Reply{data: ack}
}

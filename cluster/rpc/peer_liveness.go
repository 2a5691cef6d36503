package rpc

import "time"

// reach is what a link knows of whether the other node can be reached. The lock of the link guards it.
type liveness struct {
	heard   time.Time // the last sign of life
	silent  time.Time // when the first question since then was asked, zero if there was none
	failed  time.Time // when the last attempt to connect failed
	probing bool      // a ping is in flight that asks for a sign of life
}

func (r *liveness) expectReply() {
	if r.silent.IsZero() {
		r.silent = time.Now()
	}
}

func (r *liveness) markHeard() { r.heard, r.silent = time.Now(), time.Time{} }

// failedRecently is how long the failure of an attempt to connect says that a node cannot be reached. The next attempt, and
// what has to happen before it, take less.
const failedRecently = DialTimeout + time.Second

// alive reports whether the other node has given a sign of life just now.
func (l *Peer) Alive() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.heard) < pingInterval
}

// LostFor reports whether dialing fails and the peer has left frames unanswered for at least d.
func (l *Peer) LostFor(d time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.silent.IsZero() && time.Since(l.silent) >= d && time.Since(l.failed) < failedRecently
}

// probe asks the other node for a sign of life, unless it has given one just now.
func (l *Peer) Probe() {
	l.mu.Lock()
	ask := !l.probing && time.Since(l.heard) >= pingInterval
	l.probing = l.probing || ask
	l.mu.Unlock()
	if !ask {
		return
	}
	l.send(framePing, noPayload, func(Reply) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.probing = false
	})
}

package rpc

import "time"

// liveness tracks whether a peer is reachable. Peer.mu guards it.
type liveness struct {
	heard   time.Time // when data last arrived
	spoke   time.Time // when frames were last written
	silent  time.Time // since when a frame has gone without any data arriving from the peer; zero if none
	failed  time.Time // when the last dial failed
	refused bool      // the peer's machine refused that dial
	probing bool      // a Probe ping is in flight
}

func (r *liveness) expectReply() {
	if r.silent.IsZero() {
		r.silent = time.Now()
	}
}

// recentTraffic is how long frames in both directions stand in for a ping. It leaves the ping's reply time to arrive
// before [Peer.Alive] turns false.
const recentTraffic = pingInterval * 3 / 4

// pingIfQuiet queues a ping if frames are unanswered, unless each end has just heard from the other. Replies alone are
// not enough, because the peer checks this node's liveness too. It returns when to call it again. The caller holds l.mu.
func (l *Peer) pingIfQuiet() (again time.Duration) {
	if len(l.pending) == 0 {
		return pingInterval
	}
	if quiet := max(time.Since(l.heard), time.Since(l.spoke)); quiet < recentTraffic {
		return recentTraffic - quiet
	}
	l.add(framePing, controlID, noPayload)
	return pingInterval
}

// failedRecently is how long a failed dial marks a peer as unreachable. It outlasts the next dial, including
// the backoff before it.
const failedRecently = DialTimeout + time.Second

// Alive reports whether the peer has shown activity within the last ping interval.
func (l *Peer) Alive() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.heard) < pingInterval
}

// SilentFor reports whether the peer has left frames unanswered for at least d.
func (l *Peer) SilentFor(d time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.silent.IsZero() && time.Since(l.silent) >= d
}

// LostFor reports whether dialing fails and the peer has left frames unanswered for at least d.
func (l *Peer) LostFor(d time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.silent.IsZero() && time.Since(l.silent) >= d && time.Since(l.failed) < failedRecently
}

// RedialDelay returns how much longer frames fail without a new dial, because the last one has just failed.
func (l *Peer) RedialDelay() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(time.Until(l.failed.Add(redialInterval)), 0)
}

// Probe pings the peer in the background, unless it is [Peer.Alive].
func (l *Peer) Probe() {
	l.mu.Lock()
	ping := !l.probing && time.Since(l.heard) >= pingInterval
	l.probing = l.probing || ping
	l.mu.Unlock()
	if !ping {
		return
	}
	l.send(framePing, noPayload, func(Reply) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.probing = false
	})
}

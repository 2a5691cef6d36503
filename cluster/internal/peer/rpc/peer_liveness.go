package rpc

import "time"

// liveness tracks whether a peer is reachable. Peer.mu guards it.
type liveness struct {
	heard   time.Time // when data last arrived
	spoke   time.Time // when frames were last written
	silent  time.Time // since when a frame has gone without any data arriving from the peer; zero if none
	asked   time.Time // like silent, but not set by the loss of an idle connection
	dropped time.Time // when a connection was last lost
	dialed  time.Time // when the last dial began
	failed  time.Time // when the last dial failed
	refused bool      // the peer's machine refused that dial
	probing bool      // a Probe ping is in flight
}

func (l *liveness) expectReply() {
	if l.silent.IsZero() {
		l.silent = time.Now()
	}
}

// recentTraffic is how long frames in both directions stand in for a ping. It leaves the ping's reply time to arrive
// before [Peer.Alive] turns false.
const recentTraffic = pingInterval * 3 / 4

// pingIfQuiet queues a ping if frames are unanswered, unless each end has just heard from the other. Replies alone are
// not enough, because the peer checks this node's liveness too. It returns when to call it again. The caller holds p.mu.
func (p *Peer) pingIfQuiet() (again time.Duration) {
	if len(p.pending) == 0 {
		return pingInterval
	}
	if quiet := max(time.Since(p.heard), time.Since(p.spoke)); quiet < recentTraffic {
		return recentTraffic - quiet
	}
	p.add(framePing, controlID, noPayload)
	return pingInterval
}

// failedRecently is how long a failed dial marks a peer as unreachable. It outlasts the next dial, including
// the backoff before it.
const failedRecently = DialTimeout + time.Second

// Alive reports whether the peer has shown activity within the last ping interval.
func (p *Peer) Alive() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.heard) < pingInterval
}

// SilentFor reports whether the peer has left frames unanswered for at least d.
func (p *Peer) SilentFor(d time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.silent.IsZero() && time.Since(p.silent) >= d
}

// Silent reports whether a call that need not reach every node should skip this one, because a frame to it has gone
// unanswered for [Timeout]. It then pings the node, so that a later call finds out if it is back.
func (p *Peers) Silent(node string) bool {
	if node == p.Self {
		return false
	}
	peer := p.Peer(node)
	peer.mu.Lock()
	silent := !peer.asked.IsZero() && time.Since(peer.asked) >= Timeout
	peer.mu.Unlock()
	if silent {
		peer.Probe()
	}
	return silent
}

// LostFor reports whether dialing fails and the peer has left frames unanswered for at least d.
func (p *Peer) LostFor(d time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.silent.IsZero() && time.Since(p.silent) >= d && time.Since(p.failed) < failedRecently
}

// DisconnectedSince reports whether a connection to the peer has been lost since t.
func (p *Peer) DisconnectedSince(t time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.dropped.Before(t)
}

// RedialDelay returns how much longer frames fail without a new dial, because the last one has just failed.
func (p *Peer) RedialDelay() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(time.Until(p.failed.Add(redialInterval)), 0)
}

// Probe pings the peer in the background, unless it is [Peer.Alive].
func (p *Peer) Probe() {
	p.mu.Lock()
	ping := !p.probing && time.Since(p.heard) >= pingInterval
	p.probing = p.probing || ping
	p.mu.Unlock()
	if !ping {
		return
	}
	p.send(framePing, noPayload, func(Reply) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.probing = false
	})
}

package client

import (
	"context"
	"time"

	"phonond/client/internal/wire"
)

// A heartbeat is sent every TTL/heartbeatsPerTTL and times out after TTL/heartbeatTimeoutDivisor. That leaves
// time for two retries over new connections, possibly to other nodes. Distance adds to both: see [Process.distance].
const (
	heartbeatsPerTTL        = 3
	heartbeatTimeoutDivisor = 6
	minHeartbeatTimeout     = 250 * time.Millisecond // exceeds a slow cross-region round trip
	heartbeatBackoff        = 50 * time.Millisecond  // initial delay after a failed heartbeat; doubles each time
	// connectTrips is how many round trips a connection needs before its first command: TCP's, PING and go-redis's.
	connectTrips = 4
)

// distance estimates the round-trip time of the next connection for heartbeats, from the duration of the last dial.
// After repeated failures, only more distant nodes may be left, so the estimate is at least TTL/32 for each failure
// after the first. The cap of TTL/8 keeps one slow dial from using up the TTL.
func (p *Process) distance(failures int) time.Duration {
	measured := time.Duration(p.c.dialer.latency.Load())
	return min(max(measured, time.Duration(failures-1)*p.o.TTL/32), p.o.TTL/8)
}

// keepAlive sends heartbeats until the process ends. It uses a dedicated connection, because the pool may be
// exhausted.
func (p *Process) keepAlive() {
	limit := max(p.o.TTL/heartbeatTimeoutDivisor, minHeartbeatTimeout)
	perNode := max(limit/2, minHeartbeatTimeout) // dial timeout per node
	trip := p.distance(0)
	conn := p.c.newDedicatedConn(perNode+2*trip, 0)
	failed := 0
	connecting := connectTrips * trip // extra time for a heartbeat that has to connect first
	defer func() { conn.close() }()

	backoff := heartbeatBackoff
	wait := jitter(max(p.o.TTL/heartbeatsPerTTL-connecting, heartbeatBackoff))
	for p.ctx.Err() == nil {
		select {
		case <-p.ctx.Done():
			return
		case <-time.After(wait):
		case <-p.renewNow:
		}

		renew := p.heartbeat
		if p.needsNewSession() {
			renew = p.reopenSession
		}
		err := renew(conn, limit+trip+connecting)
		if err == nil {
			wait = jitter(p.o.TTL / heartbeatsPerTTL)
			backoff = heartbeatBackoff
			failed = 0
			connecting = 0
			continue
		}

		if isUnavailable(err) {
			conn.close()
			failed++
			// The preferred node may accept connections although it is cut off from its cluster. So the dials alternate
			// between starting further down the list and starting at its top: skip is 1, 0, 2, 0, 3 and so on.
			skip := 0
			if failed%2 == 1 {
				skip = (failed + 1) / 2
			}
			trip = p.distance(failed)
			conn = p.c.newDedicatedConn(perNode+2*trip, skip)
			connecting = connectTrips * trip
		}
		wait = jitter(backoff)
		backoff = min(2*backoff, limit)
	}
}

// heartbeat renews the session once. If the cluster reports lost grants, heartbeat first finds out which; only
// then does the reply confirm the remaining grants.
//
// SESSION.KEEPALIVE replies with the TTL, and the total number of grants that the session has lost.
func (p *Process) heartbeat(conn *dedicatedConn, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(p.ctx, limit)
	defer cancel()
	id, sent := p.ID(), p.c.now()
	reply, err := wire.Numbers(conn.do(ctx, "SESSION.KEEPALIVE", id))
	switch {
	case err != nil:
		return p.wrapSessionLost(id, err)
	case len(reply) < 2:
		return wire.ErrBadReply
	}

	p.mu.Lock()
	hasLosses := reply[1] > p.losses
	mayHaveOrphans := time.Now().Before(p.orphansUntil)
	p.mu.Unlock()
	if !hasLosses {
		p.confirm(sent) // a search for orphans that times out must not cost the session
	}
	if hasLosses || mayHaveOrphans {
		if err := p.reconcile(conn, p.reconcileTimeout(limit)); err != nil {
			return err
		}
	}

	p.mu.Lock()
	p.losses = reply[1]
	p.mu.Unlock()
	p.confirm(sent)
	return nil
}

// reconcileTimeout limits the search that follows a heartbeat with the given limit. That grows after failures, which
// include searches that time out, until the search and the pause after it would outlast the session.
func (p *Process) reconcileTimeout(limit time.Duration) time.Duration {
	return min(max(limit, time.Second), p.o.TTL/heartbeatsPerTTL)
}

package sentinel

import (
	"context"
	"sync"
	"time"

	"phonond/cluster/shared/input"
	"phonond/fsm/system"
)

// A sentinel probes the client ports of the other nodes that answer its polls, and passes the results on in those
// polls. A probe only opens a connection, so it needs neither a password nor a certificate.

const (
	// masterProbeInterval applies to masters and leaders, and otherProbeInterval to the nodes that could become one.
	masterProbeInterval = 2 * time.Second
	otherProbeInterval  = 30 * time.Second
	// probeTimeout allows for one lost SYN.
	probeTimeout = 1500 * time.Millisecond
)

// probes holds the latest probe of each node.
type probes struct {
	mu     sync.Mutex
	byNode map[string]*probe
}

type probe struct {
	began         time.Time // when the last one began
	due           bool      // the next one need not wait for its interval
	running       bool
	done, reached bool      // the result of the last one that ended
	reachedAt     time.Time // when the last successful one began
	blockedSince  time.Time // since when the port is known to be unreachable, or zero
}

// of returns a node's record. The caller must hold mu.
func (ps *probes) of(node string) *probe {
	if ps.byNode[node] == nil {
		ps.byNode[node] = &probe{}
	}
	return ps.byNode[node]
}

// begin returns the node's record if a probe is due. The caller must then call end.
func (ps *probes) begin(node string, interval time.Duration, now time.Time) *probe {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.of(node)
	if p.running || !p.due && now.Sub(p.began) < interval {
		return nil
	}
	p.began = now
	p.running = true
	p.due = false
	return p
}

// end records a result.
func (ps *probes) end(p *probe, reached bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p.running = false
	p.done = true
	p.reached = reached
	if reached {
		p.reachedAt = p.began
		p.blockedSince = time.Time{}
	} else {
		ps.markBlocked(p, p.began)
	}
}

// setOwnPort records since when the other sentinels cannot reach this node, which does not probe itself. The time is
// zero if they can.
func (ps *probes) setOwnPort(self string, blockedSince time.Time) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if blockedSince.IsZero() {
		delete(ps.byNode, self)
	} else {
		ps.markBlocked(ps.of(self), blockedSince)
	}
}

// markBlocked records that a port is unreachable. If that is news, the other ports may be blocked too, so their probes
// become due. The caller must hold mu.
func (ps *probes) markBlocked(p *probe, since time.Time) {
	if !p.blockedSince.IsZero() {
		return
	}
	p.blockedSince = since
	for _, other := range ps.byNode {
		other.due = true
	}
}

// forget discards the results for a node that does not respond, including that of a running probe.
func (ps *probes) forget(node string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	delete(ps.byNode, node)
}

// resultsFor returns the probe results to send to a node: whether each client port was reached. Normally the node needs
// only its own result. If its port is blocked, or it has a substitute already, it gets all of them, so that it can
// choose the node that sentinels name in its place: see [substitution].
//
// For the first choice, successes from before the node's port was blocked are omitted, because one firewall rule may
// have blocked both ports.
func (ps *probes) resultsFor(node string, substituted bool) map[string]bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	var blockedSince time.Time
	if p := ps.byNode[node]; p != nil && !substituted {
		if p.reached {
			return map[string]bool{node: true}
		}
		blockedSince = p.blockedSince
	}
	results := map[string]bool{}
	for id, p := range ps.byNode {
		outdated := p.reached && p.reachedAt.Before(blockedSince)
		if p.done && !outdated {
			results[id] = p.reached
		}
	}
	return results
}

// cutOffFrom reports whether this node reaches some client port, but not that of the given node. If it reaches none,
// as behind NAT, its probes say nothing about what clients reach.
func (ps *probes) cutOffFrom(node string) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p := ps.byNode[node]; p != nil && p.reached {
		return false
	}
	for _, p := range ps.byNode {
		if p.reached {
			return true
		}
	}
	return false
}

// probeIfDue starts a probe of a node's client port, if one is due.
func (s *Sentinel) probeIfDue(ctx context.Context, node string) {
	interval := otherProbeInterval
	if s.view.Load().dependsOn(node) {
		interval = masterProbeInterval
	}
	p := s.probes.begin(node, interval, time.Now())
	if p == nil {
		return
	}
	protected := !s.clients.HasPassword() && s.Settings.RESP.TLS.ClientCA == ""
	for _, n := range s.Membership.Nodes() {
		if n.ID == node && worthProbing(n, protected) {
			s.Tasks.Go(func() { s.probes.end(p, s.connects(ctx, n.RESPAddr)) })
			return
		}
	}
	s.probes.skip(p)
}

// skip ends a probe without a result.
func (ps *probes) skip(p *probe) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p.running = false
	p.done = false
	p.reached = false
	p.blockedSince = time.Time{}
}

// worthProbing reports whether a probe would tell anything about a node's client port. Another machine's loopback
// address would lead to this one, and a node in protected mode rejects other machines.
func worthProbing(n system.Node, protected bool) bool {
	if input.Loopback(n.RESPAddr) {
		return input.Loopback(n.ClusterAddr)
	}
	return !protected
}

func (s *Sentinel) connects(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := s.Network.Dial(ctx, addr)
	if err == nil {
		conn.Close()
	}
	return err == nil
}

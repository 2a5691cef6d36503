package sentinel

import (
	"context"
	"sync"
	"time"

	"phonond/cluster/config/input"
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
	began         time.Time // zero if the next one is due
	running       bool
	done, reached bool // the result of the last one that ended
}

// begin returns the node's record if a probe is due. The caller must then call end.
func (ps *probes) begin(node string, interval time.Duration, now time.Time) *probe {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.byNode[node]
	if p == nil {
		p = &probe{}
		ps.byNode[node] = p
	}
	if p.running || now.Sub(p.began) < interval {
		return nil
	}
	p.began, p.running = now, true
	return p
}

// end records a result. If a port has become unreachable, the others may have too, and must not be chosen as its
// substitute on an old result.
func (ps *probes) end(p *probe, reached bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p.reached && !reached {
		for _, other := range ps.byNode {
			other.began = time.Time{}
		}
	}
	p.running, p.done, p.reached = false, true, reached
}

// forget discards the results for a node that does not respond, including that of a running probe.
func (ps *probes) forget(node string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	delete(ps.byNode, node)
}

// resultsFor returns the results that a node needs: only its own, unless it may have to choose a substitute.
func (ps *probes) resultsFor(node string, substituted bool) map[string]bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p := ps.byNode[node]; p != nil && p.reached && !substituted {
		return map[string]bool{node: true}
	}
	results := map[string]bool{}
	for id, p := range ps.byNode {
		if p.done {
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
	for _, n := range s.Nodes() {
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
	p.running, p.done, p.reached = false, false, false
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
	conn, err := s.Dial(ctx, addr)
	if err == nil {
		conn.Close()
	}
	return err == nil
}

package transport

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// headStart is how long the current path may take to answer before other paths are probed too.
	headStart = tick
	// minLead is how long the current path may still take after another one has answered.
	minLead = time.Second
	// slowLead is added to minLead while connections on the current path make progress.
	slowLead = 2 * time.Second
	// maxCandidates bounds the relays that one check tries. Later checks try the others.
	maxCandidates = 8
)

// check probes the path of route r, and changes the route if another path works and that one does not.
//
// Silence alone changes nothing, because it cannot tell a failed path from a peer that is dead, paused or overloaded.
// A path is given up only if it stays silent for a while after the peer has answered on another one.
func (l *link) check(r *route) {
	next := *r
	if !r.failed() {
		next.since = time.Now()
	}
	if !r.down {
		next.downAt = l.mux.ticks.Load()
	}
	// The link works one way if this node cannot reach the peer, but has heard from it since it went down. Look before
	// probing: a peer that comes back just after the probes have failed would otherwise seem to be such a case.
	next.oneWay = r.down && l.mux.heardAt(l.peer) > r.downAt

	// Probe the current path, and if it does not succeed at once, the others too. Past this step, either the current
	// path has answered, or other holds the fastest alternative.
	current := l.newProbes()
	defer current.close()
	current.start(r.via)
	var other *answer
	if !current.succeedWithin(headStart) {
		others := l.newProbes()
		defer others.close()
		others.start(l.otherPaths(r.via)...)
		other = others.first(current)
		if other != nil {
			current.start(r.via) // the first probe may have failed just before the peer came back
			current.succeedWithin(max(minLead, other.took))
		} else if current.first(nil) == nil {
			next.listening = current.opened || others.opened
			l.markDown(r, next, current)
			return
		}
	}

	// A path whose probe fails may still carry its open connections. It is dead only if those are silent too, or if it
	// drops large packets. A change of route closes the connections on a dead path, and leaves others to their users.
	dead := !l.heardWithin(r.via, minLead)
	if !dead && !current.succeeded() && current.pending > 0 {
		// Something gets through: the path is congested, drops new connections, or carries only small packets.
		end := time.Now().Add(slowLead)
		if r.via == direct && current.hung() && l.dropsLarge() {
			next.dropsLarge = true
			dead = true
		} else {
			current.succeedWithin(time.Until(end))
			dead = !l.heardWithin(r.via, slowLead)
		}
	}

	if current.succeeded() {
		if r.down {
			l.reroute(r, route{}, false)
		}
		return
	}
	// Switch to the other path, and ask the peer to close its ends of the dead connections. It cannot tell which path a
	// connection takes, and closes all silent ones. So do not ask if there are connections on the new path already.
	if dead && !l.connectedVia(other.via) {
		other.reportAbandoned()
	}
	next.via = other.via
	next.down = false
	if other.via == direct {
		next = route{}
	}
	l.reroute(r, next, dead)
}

// markDown replaces route r with next, marked as down, after no path has answered. current holds the failed probes of
// the path of r.
func (l *link) markDown(r *route, next route, current *probes) {
	next.via = direct
	next.down = true
	next.dropsLarge = (r.via != direct || current.hung()) && l.dropsLarge()
	if r.via != direct && l.heardWithin(r.via, minLead) {
		return // the relay is slow to open tunnels, or at its limit, but no path is better
	}
	l.reroute(r, next, next.dropsLarge)
}

// retryDirect probes the direct link while route r uses a relay, and returns to it once it has proved stable.
func (l *link) retryDirect(r *route) {
	p := l.newProbes()
	defer p.close()
	p.start(direct)
	works := p.first(nil) != nil
	if l.noteRetry(works) {
		l.reroute(r, route{}, false)
	}
	if works {
		return
	}
	next := *r
	next.dropsLarge = p.hung() && l.dropsLarge()
	if next != *r {
		l.reroute(r, next, false)
	}
	// Direct connections were left open if they still made progress when the route changed to the relay. Once the
	// direct link is dead, close those that are stuck.
	if next.dropsLarge || !l.heardWithin(direct, minLead) {
		l.abandon(func(f *flow) bool { return f.via == direct && f.stalled() && l.route.Load().via != direct })
	}
}

// otherPaths returns the paths to try instead of the given one. The relays are taken from all regions in turn,
// because links tend to fail by region, and within a region those tried least recently come first.
func (l *link) otherPaths(except string) (paths []string) {
	if except != direct {
		paths = append(paths, direct)
	}
	if !l.mux.cfg.Relay {
		return paths
	}
	relays := slices.DeleteFunc(slices.Clone(l.mux.allLinks()), func(r *link) bool {
		return r.peer == l.peer || r.peer == except || r.route.Load().down
	})
	slices.SortStableFunc(relays, func(a, b *link) int { return l.triedIn[a.peer] - l.triedIn[b.peer] })
	rank, taken := map[*link]int{}, map[string]int{}
	for _, r := range relays {
		rank[r] = taken[r.region]
		taken[r.region]++
	}
	slices.SortStableFunc(relays, func(a, b *link) int { return rank[a] - rank[b] })
	l.searches++
	for _, r := range relays[:min(len(relays), maxCandidates)] {
		paths = append(paths, r.peer)
		l.triedIn[r.peer] = l.searches
	}
	return paths
}

// probes is a set of concurrent probes of one peer. Only the goroutine that made it may call its methods.
type probes struct {
	link    *link
	ctx     context.Context
	cancel  context.CancelFunc
	work    sync.WaitGroup
	results chan answer
	pending int
	best    *answer // the first success
	opened  bool    // a probe has failed after it had connected
	refused bool    // a probe has failed without hanging
}

func (l *link) newProbes() *probes {
	p := &probes{link: l, results: make(chan answer, maxCandidates+1)}
	p.ctx, p.cancel = context.WithCancel(l.mux.ctx)
	return p
}

func (p *probes) start(paths ...string) {
	for _, via := range paths {
		p.pending++
		p.work.Go(func() { p.results <- p.link.probe(p.ctx, via, probeTimeout) })
	}
}

func (p *probes) note(a answer) {
	p.pending--
	if a.err == nil && p.best == nil {
		p.best = &a
		return
	}
	p.opened = p.opened || a.opened
	p.refused = p.refused || !a.hung
	a.close()
}

func (p *probes) succeeded() bool { return p.best != nil }

// hung reports whether every probe that has ended did so by a timeout on an open connection.
func (p *probes) hung() bool { return !p.refused }

// first waits for the first success, which is that of the fastest path. It returns nil if all probes fail, or as soon
// as one of rival, which may be nil, succeeds.
func (p *probes) first(rival *probes) *answer {
	var rivals chan answer
	if rival != nil {
		rivals = rival.results
	}
	for p.best == nil && p.pending > 0 && (rival == nil || !rival.succeeded()) {
		select {
		case a := <-p.results:
			p.note(a)
		case a := <-rivals:
			rival.note(a)
		}
	}
	return p.best
}

// succeedWithin waits up to d for a success. It waits in steps, so that a pause of this process uses up only one.
func (p *probes) succeedWithin(d time.Duration) bool {
	step := time.NewTicker(tick)
	defer step.Stop()
	for p.best == nil && p.pending > 0 && d > 0 {
		select {
		case a := <-p.results:
			p.note(a)
		case <-step.C:
			d -= tick
		}
	}
	return p.succeeded()
}

// close ends the probes and closes their connections.
func (p *probes) close() {
	p.cancel()
	p.work.Wait()
	for p.pending > 0 {
		p.note(<-p.results)
	}
	if p.best != nil {
		p.best.close()
	}
}

package transport

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A path to a peer is either direct, or leads through one other member, the relay. The route is the path that new
// connections take. A probe tests one path by opening a connection on it. When a connection stalls or a dial fails, a
// check probes the current path and, if necessary, the others, and may change the route: see [link.check].

// direct stands for the direct path, where the name of a relay is expected.
const direct = ""

const (
	// checkGap is the minimum pause between two checks of a link.
	checkGap = time.Second
	// While no path works, the pause between checks doubles up to maxDownGap. Any contact with the peer ends it.
	maxDownGap = 4 * time.Second
	// retryGap is the pause between the probes of a direct link that is not in use.
	retryGap = 2 * time.Second
	// A relayed link is used again once its probes have succeeded for minReturnDelay. The delay doubles, up to
	// maxReturnDelay, whenever the link fails within flapWindow of its return.
	minReturnDelay = 10 * time.Second
	maxReturnDelay = 160 * time.Second
	flapWindow     = 10 * time.Minute
)

// ErrDropsLarge is returned for a dial to a member whose link drops large packets, if no node can relay. Such a link
// is worse than none: heartbeats keep a leader in office that cannot replicate.
var ErrDropsLarge = errors.New("transport: the link drops large packets; check the MTU")

// errRerouted ends a dial whose path was given up meanwhile.
var errRerouted = errors.New("transport: the route has changed")

// route says how a peer is dialled. It is immutable.
type route struct {
	via        string    // the relay, or direct
	down       bool      // no path works; the peer is dialled directly, so that it is reached as soon as it is back
	listening  bool      // the peer is down, but its port accepts connections on some path, so it may only be paused
	dropsLarge bool      // the direct link drops large packets
	since      time.Time // when the direct link failed
	downAt     int64     // the tick at which the check began that found the peer down
	oneWay     bool      // the peer is still down, but connections that it dialled have carried data after downAt
}

func (r *route) failed() bool { return r.down || r.via != direct }

// link holds the route to one other member, and the connections dialled to it. No other lock is taken under mu.
type link struct {
	mux          *Mux
	peer, region string
	route        atomic.Pointer[route] // stored under mu

	// Only the running check uses these.
	searches int            // the number of searches for a relay
	triedIn  map[string]int // the last search that tried each relay

	mu    sync.Mutex
	flows []*flow

	checking  bool
	checkedAt time.Time
	requested bool          // something other than a stalled connection calls for a check
	downGap   time.Duration // the current pause between checks while the peer is down

	retrying     bool // the direct link is being probed while a relay is in use
	retriedAt    time.Time
	workingSince time.Time     // since when those probes have succeeded
	returnedAt   time.Time     // when the route last changed from a relay to a working direct link
	returnDelay  time.Duration // how long the probes must succeed before the direct link is used again
}

func newLink(m *Mux, peer, region string) *link {
	l := &link{mux: m, peer: peer, region: region, triedIn: map[string]int{}}
	l.route.Store(&route{})
	return l
}

// beginDial registers a dial that abort cancels. It takes the current route if routed is set, and otherwise the
// direct path.
func (l *link) beginDial(routed bool, abort func()) (*flow, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.route.Load()
	if r.down && r.dropsLarge {
		return nil, ErrDropsLarge
	}
	f := l.mux.newFlow()
	f.link = l
	f.dialling = true
	f.abort = abort
	if routed {
		f.via = r.via
	}
	f.askedAt.Store(f.now.Load())
	l.flows = append(l.flows, f)
	return f, nil
}

// endDial records the result of a dial. It returns errRerouted, and closes c, if the path was given up meanwhile.
func (l *link) endDial(f *flow, c *conn, err error) error {
	l.mu.Lock()
	abandoned := f.abandoned.Load()
	if err == nil && !abandoned {
		f.heard()
		f.dialling = false
		f.abort = func() { c.raw.Close() } // closing TLS would block on the failed path
	}
	// Check the link if a peer that counts as down has answered, or one that counts as up has not. A rejected handshake
	// is an answer too.
	answered := err == nil || errors.Is(err, ErrRefused)
	if !abandoned && answered == l.route.Load().down {
		l.requested = true
	}
	l.mu.Unlock()
	if err != nil {
		l.forget(f)
	} else if abandoned {
		c.raw.Close()
		c.Close()
	}
	if abandoned {
		return errRerouted
	}
	return err
}

func (l *link) forget(f *flow) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flows = slices.DeleteFunc(l.flows, func(other *flow) bool { return other == f })
}

// requestCheck has the link checked as soon as checkGap allows.
func (l *link) requestCheck() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.requested = true
}

// checkIfDown is called on a hint that the peer may be reachable again.
func (l *link) checkIfDown() {
	if l.route.Load().down {
		l.requestCheck()
	}
}

// heardWithin reports whether a connection on the given path has made progress in the last d.
func (l *link) heardWithin(via string, d time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	since := l.mux.ticks.Load() - int64(d/tick)
	return slices.ContainsFunc(l.flows, func(f *flow) bool { return f.via == via && f.heardAt.Load() > max(since, 0) })
}

// connectedVia reports whether a connection is open on the given path.
func (l *link) connectedVia(via string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.flows, func(f *flow) bool { return f.via == via && !f.dialling })
}

// abandon ends the dials and connections that match.
func (l *link) abandon(match func(*flow) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.abandonLocked(match)
}

func (l *link) abandonLocked(match func(*flow) bool) {
	l.flows = slices.DeleteFunc(l.flows, func(f *flow) bool {
		if !match(f) {
			return false
		}
		f.abandoned.Store(true)
		l.mux.work.Go(f.abort) // in parallel, because closing a delayed connection takes a while
		return true
	})
}

// onTick starts the probes that are due, and closes the tunnels that linger in connection pools.
func (l *link) onTick() {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.route.Load()
	l.abandonLocked(func(f *flow) bool { return f.via != direct && f.via != r.via && f.unused() })
	if !l.checking && l.checkIsDue(r) {
		l.checking = true
		l.requested = false
		l.mux.work.Go(func() {
			l.check(r)
			l.mu.Lock()
			defer l.mu.Unlock()
			l.checking = false
			l.checkedAt = time.Now()
		})
	}
	if r.via != direct && !l.retrying && time.Since(l.retriedAt) >= retryGap {
		l.retrying = true
		l.mux.work.Go(func() {
			l.retryDirect(r)
			l.mu.Lock()
			defer l.mu.Unlock()
			l.retrying = false
			l.retriedAt = time.Now()
		})
	}
}

// checkIsDue reports whether route r should be checked. The caller holds l.mu.
func (l *link) checkIsDue(r *route) bool {
	switch gap := time.Since(l.checkedAt); {
	case gap < checkGap:
		return false
	case l.requested:
		return true
	case r.down:
		return gap >= l.downGap
	}
	return slices.ContainsFunc(l.flows, func(f *flow) bool { return f.via == r.via && f.stalled() })
}

// noteRetry records a probe of the direct link, and reports whether that has worked for long enough to be used again.
func (l *link) noteRetry(works bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !works {
		l.workingSince = time.Time{}
	} else if l.workingSince.IsZero() {
		l.workingSince = time.Now()
	}
	return works && time.Since(l.workingSince) >= l.returnDelay
}

// reroute replaces the route, unless its path has changed since old was read. If dead is set, it closes the
// connections on the old path. Otherwise their users replace them without haste: see [Rerouted].
func (l *link) reroute(old *route, next route, dead bool) {
	l.mu.Lock()
	if was := l.route.Load(); was.via != old.via || was.down != old.down || l.mux.ctx.Err() != nil {
		l.mu.Unlock()
		return
	}
	l.updateDelays(old, &next)
	l.route.Store(&next)
	l.abandonLocked(func(f *flow) bool {
		outdatedDial := f.dialling && next.via != old.via
		return f.via == old.via && (dead || outdatedDial)
	})
	l.mu.Unlock()
	l.logChange(old, &next)
	if old.down && !next.down { // this peer may be the relay that others lack
		for _, other := range l.mux.allLinks() {
			other.checkIfDown()
		}
	}
}

// updateDelays adapts the backoffs to a change of route. The caller holds l.mu.
func (l *link) updateDelays(old, next *route) {
	if !old.down {
		l.downGap = 0
	}
	l.downGap = min(max(2*l.downGap, checkGap), maxDownGap)
	switch {
	case old.via == direct && next.via != direct:
		l.workingSince = time.Time{}
		if time.Since(l.returnedAt) > flapWindow {
			l.returnDelay = 0
		}
		l.returnDelay = min(max(2*l.returnDelay, minReturnDelay), maxReturnDelay)
	case old.via != direct && !next.failed():
		l.returnedAt = time.Now()
	}
}

func (l *link) logChange(old, next *route) {
	log := l.mux.cfg.Log
	if next.dropsLarge && !old.dropsLarge {
		log.Warn("the link to a peer drops large packets and is not used; check the MTU along its path", "other", l.peer)
	}
	switch {
	case next.via != old.via && next.via != direct:
		log.Warn("the link to a peer has failed; relaying through another node", "other", l.peer, "via", next.via)
	case next.down && old.via != direct:
		log.Warn("no node can relay to a peer", "other", l.peer)
	case !next.failed() && (old.via != direct || old.dropsLarge):
		log.Info("the link to a peer works again", "other", l.peer)
	}
}

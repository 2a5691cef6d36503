package transport

import (
	"sync/atomic"
	"time"
)

// tick is the resolution at which connections are watched. Time is counted in ticks of this process, so that its own
// pauses do not look like a peer's silence, and so that reads and writes need no clock.
const tick = 250 * time.Millisecond

// stallTicks is how long a connection may wait for an answer before its path is checked.
const stallTicks = 4

// flow records the progress of one connection, from the start of its dial. Every service answers what the dialler
// writes, so a write that nothing follows is a reason to check the path. It is no proof: the peer may be slow.
type flow struct {
	now     *atomic.Int64 // the Mux's count of ticks, which starts at 1
	askedAt atomic.Int64  // the tick of the first unanswered write, or 0
	heardAt atomic.Int64  // the tick of the last sign that the path works

	// The remaining fields are set only for connections dialled to a member.
	link      *link
	via       string // the relay, or direct
	abandoned atomic.Bool
	dialling  bool   // guarded by link.mu
	abort     func() // ends the dial or the connection; guarded by link.mu
}

func (f *flow) heard() {
	f.askedAt.Store(0)
	f.heardAt.Store(f.now.Load())
}

func (f *flow) stalled() bool {
	asked := f.askedAt.Load()
	return asked != 0 && f.now.Load()-asked >= stallTicks
}

// unusedTicks is how long an idle connection may keep a relay that the route has left.
const unusedTicks = 40

func (f *flow) unused() bool {
	return f.askedAt.Load() == 0 && f.now.Load()-f.heardAt.Load() >= unusedTicks
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.flow.heard()
	}
	return n, err
}

func (c *conn) Write(b []byte) (int, error) {
	f := c.flow
	began := f.now.Load()
	f.askedAt.CompareAndSwap(0, began)
	n, err := c.Conn.Write(b)
	// During a long upload, such as a snapshot, the peer sends nothing, so the connection would seem stalled. But a
	// write that has blocked on a full socket buffer completes only when the peer takes data, which shows that the path
	// works. We assume that a write has blocked if a tick has passed during it. If that was a coincidence, the next
	// check of the path is merely delayed.
	if now := f.now.Load(); err == nil && now > began {
		f.askedAt.Store(now)
		f.heardAt.Store(now)
	}
	return n, err
}

// Rerouted is implemented by the connections that [Mux.Dial] returns, also after [WithProgress]. A connection keeps
// its path for life, so its user must replace it when the route to the peer changes.
type Rerouted interface {
	// Superseded reports whether a new connection would take a better path. This one may still work.
	Superseded() bool
	// Abandoned reports whether the Mux has closed the connection because its path failed.
	Abandoned() bool
}

func (c *conn) Superseded() bool {
	if c.flow.link == nil {
		return false
	}
	r := c.flow.link.route.Load()
	return !r.down && r.via != c.flow.via
}

func (c *conn) Abandoned() bool { return c.flow.abandoned.Load() }

func (p *progress) Superseded() bool {
	r, ok := p.Conn.(Rerouted)
	return ok && r.Superseded()
}

func (p *progress) Abandoned() bool {
	r, ok := p.Conn.(Rerouted)
	return ok && r.Abandoned()
}

package owners

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"phonond/fsm"
)

const (
	longTTL  = time.Hour // outlasts a run
	shortTTL = 9 * time.Second
	// thinkTime is the longest pause between two steps of an application.
	thinkTime = time.Second
	// poolSize is the number of connections that an application keeps, besides those of its session.
	poolSize = 3
)

// application uses one session after the other.
type application struct {
	*Workload
	name string

	// turn is held by the application's running goroutine, except while that waits.
	turn       sync.Mutex
	rng        *rand.Rand
	background sync.WaitGroup
	serial     int
	pool       []*conn // of the session's owner; they outlast a session
	formers    []*conn // the pool of the user who had the id before
	target     *session
	intruding  chan struct{} // holds a token during an intrusion
}

// Run runs an application until the clients must stop.
func (w *Workload) Run(rng *rand.Rand, name string) {
	a := &application{Workload: w, name: name, rng: rng, intruding: make(chan struct{}, 1)}
	defer a.background.Wait()
	a.turn.Lock()
	defer a.turn.Unlock()
	a.spawn(&a.background, a.intrudeUntilStopped)
	for !a.stopped() {
		a.useID()
		a.think()
	}
}

// unlocked lets the application's other goroutines run during wait.
func (a *application) unlocked(wait func()) {
	a.turn.Unlock()
	defer a.turn.Lock()
	wait()
}

func (a *application) spawn(group *sync.WaitGroup, f func()) {
	group.Go(func() {
		a.turn.Lock()
		defer a.turn.Unlock()
		f()
	})
}

// race runs functions concurrently, each after a short random delay.
func (a *application) race(racers ...func()) {
	var group sync.WaitGroup
	for _, f := range racers {
		a.spawn(&group, func() {
			a.sleep(a.moment())
			f()
		})
	}
	a.unlocked(group.Wait)
}

// moment returns a time from a fraction of a round trip within a region to several between regions.
func (a *application) moment() time.Duration { return 100 * time.Microsecond << a.rng.IntN(12) }

func (a *application) sleep(d time.Duration) {
	a.unlocked(func() {
		select {
		case <-time.After(d):
		case <-a.Stop:
		}
	})
}

func (a *application) think() {
	rng := rand.New(rand.NewPCG(a.rng.Uint64(), 0))
	a.unlocked(func() { a.Think(rng, thinkTime) })
}

// unique returns a name that no other has, or starts with.
func (a *application) unique() string {
	a.serial++
	return fmt.Sprint(a.name, "-", a.serial, "_")
}

// pooled returns a connection of the session's owner.
func (a *application) pooled(s *session) *conn {
	a.pool = slices.DeleteFunc(a.pool, func(c *conn) bool { return c.broken })
	if i := a.rng.IntN(poolSize); i < len(a.pool) {
		return a.pool[i]
	}
	c := a.dialAny(s.owner)
	a.pool = append(a.pool, c)
	return c
}

// useID runs sessions with the same id, for as long as each is known to have ended.
func (a *application) useID() {
	l := &lineage{name: a.unique(), region: pick(a.rng, a.Regions...), since: a.Now()}
	owner := pick(a.rng, tenants...)
	for s := a.open(l, owner); s != nil; s = a.open(l, owner) {
		a.target = s
		if !a.use(s) || l.spent || l.contested || a.stopped() || a.rng.IntN(6) == 0 {
			break
		}
		if a.Migrates && !s.released { // the next session could inherit a migrating grant, as the guarantees allow
			break
		}
		a.count(Reuses)
		if a.rng.IntN(4) == 0 {
			owner = pick(a.rng, owner.otherTenants()...)
			a.changeOwner()
			if l.spent {
				break
			}
		}
	}
	a.changeOwner()
	a.changeOwner() // which leaves no connections
}

// changeOwner waits for the intrusion in progress, whose user may be the next owner. It then leaves the pool to the
// intruder, because a node may remember what a connection was allowed to do.
func (a *application) changeOwner() {
	a.target = nil
	a.unlocked(func() { a.intruding <- struct{}{} })
	<-a.intruding
	for _, c := range a.formers {
		c.close()
	}
	a.formers, a.pool = a.pool, nil
}

// open opens a session, and resends the command on another connection if that fails. It returns nil if it gives up.
func (a *application) open(l *lineage, owner user) *session {
	s := &session{lineage: l, owner: owner, meta: a.unique(), ttl: longTTL}
	var options []string
	if kind := a.rng.IntN(8); kind > 0 {
		s.grace = pick(a.rng, 0, 500*time.Millisecond, time.Second, time.Second, 2*time.Second, 3*time.Second)
		options = []string{"CONN", "GRACE", milliseconds(s.grace)}
		if kind == 1 {
			s.ttl = shortTTL
		}
	}
	args := []string{"SESSION.OPEN", milliseconds(s.ttl), "ID", l.name, "NAME", owner.name, "META", s.meta}
	args = append(args, options...)
	for range 3 {
		if s.main = a.connFor(s); !a.opensAtHome(s.main, l) {
			s.main.close()
			continue
		}
		finish := func(result) {}
		if options != nil {
			finish = s.request(s.main)
		}
		s.main.used = true
		r := a.do(s.main, args...)
		finish(r)
		if s.opened.conn == nil || !l.spent { // the TTL counts from the first attempt that may have been applied
			s.opened = r
		}
		l.spent = l.spent || r.unknown
		switch {
		case r.ok() && (l.id == "" || l.id == r.Str):
			l.id = r.Str
			a.count(Sessions)
			return s
		case !r.unknown && !r.unavailable():
			a.report(s, wrongReply, r)
		}
		s.main.close()
		a.think()
	}
	return nil
}

// opensAtHome reports whether SESSION.OPEN on c yields the lineage's id. A node chooses the group for its sessions when
// it starts, so after a migration the nodes of one region can differ.
func (a *application) opensAtHome(c *conn, l *lineage) bool {
	if migration, _ := a.Migration(); migration == 0 || l.id == "" {
		return true
	}
	probe := a.do(c, "SESSION.OPEN", milliseconds(time.Second))
	return probe.ok() && fsm.SessionGroup(probe.Str) == fsm.SessionGroup(l.id)
}

// connFor takes a connection from the pool, or makes one, on which SESSION.OPEN yields the session's id.
func (a *application) connFor(s *session) *conn {
	i := slices.IndexFunc(a.pool, func(c *conn) bool { return !c.broken && slices.Contains(s.region, c.node) })
	if i < 0 || a.rng.IntN(2) == 0 {
		return a.dial(s.owner, pick(a.rng, s.region...))
	}
	c := a.pool[i]
	a.pool = slices.Delete(a.pool, i, i+1)
	return c
}

// use uses a session, and reports whether it is known to have ended.
func (a *application) use(s *session) (ended bool) {
	defer func() { a.pool = append(a.pool, s.main) }()
	if s.ttl == shortTTL {
		a.rely(s)
		return a.close(s)
	}
	steps := []func(*session){
		a.acquirePooled, a.acquirePooled, a.query, a.reconnect, a.reconnect, a.share, a.askAsColleague, a.openAsStranger,
	}
	for n := 1 + a.rng.IntN(5); n > 0 && !s.over && !a.stopped(); n-- {
		pick(a.rng, steps...)(s)
		a.think()
	}
	if a.rng.IntN(4) > 0 { // a session with keys in other regions leaves the most behind
		a.acquirePooled(s)
	}
	a.verify(s)
	if len(s.candidates) > 0 && a.rng.IntN(4) == 0 && a.abandon(s) {
		return true
	}
	return a.close(s)
}

// query sends a command that changes nothing.
func (a *application) query(s *session) {
	switch kind := a.rng.IntN(3); {
	case kind == 0:
		c := a.dialAny(operator)
		defer c.close()
		r := a.do(c, "SESSION.LIST", "HOLDER", s.id)
		if a.succeeded(s, r) && (len(r.Elems) != 1 || !s.isDescribedBy(r.Elems[0])) {
			a.mustHaveEnded(s, endedEarly, r)
		}
	case kind == 1:
		c := a.dialAny(s.owner)
		defer c.close()
		a.succeeded(s, a.do(c, "SUBSCRIBE", "__session__:"+s.id))
	default:
		a.checkKeepAlive(s, a.do(a.pooled(s), "SESSION.KEEPALIVE", s.id))
	}
}

// maxProbeGap is how long a node may go without proof that it reaches a session's groups. It is a small part of
// shortTTL, so that the node has time for a keep-alive that has met the same delay.
const maxProbeGap = 2 * time.Second

// rely leaves a session to the keep-alives of its node for longer than the TTL. It may expire if the node cannot reach
// the leaders, so its connection keeps sending SESSION.INFO, which needs the same groups but renews nothing.
func (a *application) rely(s *session) {
	a.acquire(s, s.main, a.newAcquisition(s, s.owner))
	for last := s.opened.sent; last < s.opened.sent+shortTTL*4/3 && !s.over && !a.stopped(); {
		migrated := a.watchMigrations()
		r := a.do(s.main, "SESSION.INFO", s.id)
		if r.returned-last > maxProbeGap || !r.ok() && !r.is("NOSESSION") {
			break
		}
		last, s.reached = r.sent, r.returned
		a.checkInfo(s, r, migrated())
		a.sleep(maxProbeGap / 2)
	}
	a.proveOpen(s)
}

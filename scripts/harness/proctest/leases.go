package proctest

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/redisproto/resp"
)

// Leases opens very many sessions in one group and keeps them alive over a few connections. Then
// all clients stop at the same time, and the sessions end.
type Leases struct {
	Sessions int
	Conns    int
	TTL      time.Duration // the time to live of each session; a keep-alive is sent after a third of it
	Keep     time.Duration
	Locks    bool // each session holds a lock
}

// Tenure has the measurements of [Leases].
type Tenure struct {
	Opened     time.Duration // how long it took to open all sessions
	KeepAlives int
	Kept       time.Duration
	Entries    int64         // log entries while the sessions were kept alive
	CPU        time.Duration // CPU time of all nodes meanwhile
	FirstEnd   time.Duration // from the last keep-alive until the first session ended
	LastEnd    time.Duration // the same until the last session ended
	Opening    Phase         // what another client measured while the sessions were opened
	Ending     Phase         // the same while they ended
	Memory     map[string]Memory
}

// leaseBatch is how many keep-alives a connection sends together.
const leaseBatch = 64

// Run does this with a cluster of one region. It returns an error if a session ends before its time
// to live has passed since the last keep-alive.
func (l Leases) Run(ctx context.Context, c *Cluster) (t Tenure, err error) {
	work, err := c.Nodes()[0].Dial()
	if err != nil {
		return t, err
	}
	defer work.Close()
	var conns []*Conn
	defer func() {
		for _, conn := range conns {
			conn.Close()
		}
	}()
	for i := range l.Conns {
		conn, err := c.Nodes()[i%len(c.Nodes())].Dial()
		if err != nil {
			return t, err
		}
		conns = append(conns, conn)
	}
	// The open sessions are kept alive while more are opened.
	var tenants []*tenant
	for i, conn := range conns {
		tenants = append(tenants, &tenant{Leases: l, conn: conn, number: i})
	}
	began := time.Now()
	if t.Opening, err = during(ctx, work, func(ctx context.Context) { err = together(tenants, func(x *tenant) error { return x.open(ctx) }) }); err != nil {
		return t, err
	}
	t.Opened = time.Since(began)
	if t.Opening.Resident, err = c.Nodes()[0].resident(); err != nil {
		return t, err
	}
	if t.KeepAlives, t.Entries, t.CPU, err = l.keep(ctx, c, tenants); err != nil {
		return t, err
	}
	silent, earliest := time.Now(), time.Now().Add(l.TTL)
	for _, x := range tenants {
		earliest = slices.MinFunc(append(x.heard, earliest.Add(-l.TTL)), time.Time.Compare).Add(l.TTL)
	}
	t.Kept = l.Keep
	if t.Memory, err = c.Memory(); err != nil {
		return t, err
	}
	t.Ending, err = during(ctx, work, func(ctx context.Context) {
		for left := l.Sessions; left > 0 && ctx.Err() == nil; time.Sleep(pollEvery) {
			now, err := sessions(c)
			if err != nil {
				continue
			}
			if now < left && left == l.Sessions {
				t.FirstEnd = time.Since(silent)
			}
			left = now
		}
		t.LastEnd = time.Since(silent)
	})
	if err != nil {
		return t, err
	}
	if early := earliest.Sub(silent.Add(t.FirstEnd)); early > 0 {
		return t, fmt.Errorf("a session ended %v too early", early)
	}
	t.Ending.Resident, err = c.Nodes()[0].resident()
	return t, err
}

// keep keeps all sessions alive for a while.
func (l Leases) keep(ctx context.Context, c *Cluster, tenants []*tenant) (said int, entries int64, cpu time.Duration, err error) {
	before, used, err := c.Spent()
	if err != nil {
		return 0, 0, 0, err
	}
	until := time.Now().Add(l.Keep)
	if err := together(tenants, func(x *tenant) error { return x.keep(ctx, until) }); err != nil {
		return 0, 0, 0, err
	}
	for _, x := range tenants {
		said += x.said
	}
	after, now, err := c.Spent()
	if err != nil {
		return 0, 0, 0, err
	}
	if open, err := sessions(c); err != nil || open != l.Sessions {
		return 0, 0, 0, fmt.Errorf("%d sessions are open, not %d: %w", open, l.Sessions, err)
	}
	return said, after - before, now - used, nil
}

// together calls f for all tenants at the same time, and returns the first error.
func together(tenants []*tenant, do func(*tenant) error) error {
	var doing sync.WaitGroup
	errs := make(chan error, len(tenants))
	for _, x := range tenants {
		doing.Go(func() { errs <- do(x) })
	}
	doing.Wait()
	close(errs)
	for err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// tenant is a connection with its share of the sessions.
type tenant struct {
	Leases
	conn   *Conn
	number int
	ids    []string
	heard  []time.Time // when each session was opened or kept alive last
	said   int         // how many keep-alives it has sent
}

func (x *tenant) open(ctx context.Context) error {
	ttl := strconv.FormatInt(x.TTL.Milliseconds(), 10)
	for i := x.number; i < x.Sessions; i += x.Conns {
		n := strconv.Itoa(i)
		v, err := x.insist(ctx, "SESSION.OPEN", ttl, "ID", "tenant-"+n)
		if err != nil {
			return err
		}
		x.ids, x.heard = append(x.ids, v.Str), append(x.heard, time.Now())
		if x.Locks {
			if _, err := x.insist(ctx, "LOCK.ACQUIRE", "lease:"+n, "me", "0", "SESSION", v.Str); err != nil {
				return err
			}
		}
		if err := x.speak(ctx); err != nil {
			return err
		}
	}
	return nil
}

// leasePause is how long a tenant waits after it was told that there is no leader.
const leasePause = 100 * time.Millisecond

// insist sends a command until it succeeds. All commands here may be repeated.
func (x *tenant) insist(ctx context.Context, args ...string) (resp.Value, error) {
	for {
		v, err := x.conn.Do(args...)
		switch {
		case err != nil:
			return v, err
		case ctx.Err() != nil:
			return v, ctx.Err()
		case !v.IsError():
			return v, nil
		case strings.HasPrefix(v.Str, "NOSESSION"):
			return v, fmt.Errorf("%s: %s", args[0], v.Str)
		}
		time.Sleep(leasePause)
	}
}

// speak sends the keep-alives that are due: a batch of those that were sent longest ago.
func (x *tenant) speak(ctx context.Context) error {
	n := 0
	for n < len(x.ids) && n < leaseBatch && time.Since(x.heard[n]) > x.TTL/3 {
		n++
	}
	if n == 0 {
		return ctx.Err()
	}
	var calls [][]string
	for _, id := range x.ids[:n] {
		calls = append(calls, []string{"SESSION.KEEPALIVE", id})
	}
	began := time.Now()
	replies, err := x.conn.Pipe(calls)
	if err != nil {
		return err
	}
	for i, v := range replies {
		if strings.HasPrefix(v.Str, "NOSESSION") {
			return fmt.Errorf("a session with the last keep-alive %v ago: %s", began.Sub(x.heard[i]), v.Str)
		}
		if v.IsError() { // there is no leader: this session and the rest are still due
			n = i
			time.Sleep(leasePause)
			break
		}
	}
	x.said += n
	x.ids = append(x.ids[n:], x.ids[:n]...)
	x.heard = x.heard[n:]
	for range n {
		x.heard = append(x.heard, began)
	}
	return ctx.Err()
}

func (x *tenant) keep(ctx context.Context, until time.Time) error {
	x.said = 0
	for time.Now().Before(until) {
		if err := x.speak(ctx); err != nil {
			return err
		}
		if len(x.heard) > 0 {
			time.Sleep(min(time.Until(x.heard[0].Add(x.TTL/3)), time.Until(until)))
		}
	}
	return nil
}

// sessions returns how many sessions are open, according to the leaders.
func sessions(c *Cluster) (n int, err error) {
	for _, node := range c.Nodes() {
		open, err := node.info("locks", "sessions_open")
		if err != nil {
			return 0, err
		}
		n += int(open)
	}
	return n, nil
}

// Spent returns how many entries the logs have, and how much CPU time all nodes have used.
func (c *Cluster) Spent() (entries int64, used time.Duration, err error) {
	if entries, err = c.Entries(); err != nil {
		return 0, 0, err
	}
	for _, n := range c.Nodes() {
		for _, field := range []string{"used_cpu_user", "used_cpu_sys"} {
			seconds, err := n.info("cpu", field)
			if err != nil {
				return 0, 0, err
			}
			used += time.Duration(seconds * float64(time.Second))
		}
	}
	return entries, used, nil
}

// info returns a number from the node's INFO.
func (n *Node) info(section, field string) (float64, error) {
	v, err := n.Ask("INFO", section)
	if err != nil {
		return 0, err
	}
	_, text, _ := strings.Cut(v.Str, "\n"+field+":")
	text, _, _ = strings.Cut(text, "\r")
	return strconv.ParseFloat(text, 64)
}

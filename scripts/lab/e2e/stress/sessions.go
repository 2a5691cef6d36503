//go:build unix

package stress

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// Sessions runs the subcommand "sessions": see [ManySessions]. It prints the cost of the sessions, and fails if
// one expires early.
func Sessions(ctx context.Context, args []string) error {
	l := ManySessions{}
	fs := flag.NewFlagSet("sessions", flag.ContinueOnError)
	fs.IntVar(&l.Sessions, "sessions", 100_000, "number of sessions")
	fs.IntVar(&l.Conns, "conns", 64, "number of `connections` that the sessions share")
	fs.DurationVar(&l.TTL, "ttl", 30*time.Second, "`TTL` of each session")
	fs.DurationVar(&l.Keep, "keep", 2*time.Minute, "how long to keep the sessions alive")
	fs.BoolVar(&l.Locks, "locks", true, "make each session hold a lock")
	timeout := fs.Duration("patience", 30*time.Minute, "timeout for the whole run")
	if err := fs.Parse(args); err != nil {
		return err
	}
	threeNodes := proctest.Options{Regions: []proctest.Region{{Name: "east", Nodes: 3}}}
	return withCluster(ctx, threeNodes, l.Conns, *timeout, func(ctx context.Context, c *proctest.Cluster) error {
		t, err := l.Run(ctx, c)
		if err == nil {
			reportSessions(l, t)
		}
		return err
	})
}

func reportSessions(l ManySessions, t SessionsResult) {
	t.Opening.Name, t.Ending.Name = "while sessions are opened", "while sessions expire"
	fmt.Printf("%d sessions opened in %v\n", l.Sessions, t.Opened.Round(time.Millisecond))
	fmt.Printf("%d keep-alives in %v, %.0f a second, %d log entries, %.2f CPUs of all nodes\n",
		t.KeepAlives, t.Kept, float64(t.KeepAlives)/t.Kept.Seconds(), t.Entries, t.CPU.Seconds()/t.Kept.Seconds())
	fmt.Printf("without keep-alives the first session expired after %v, the last after %v\n",
		t.FirstEnd.Round(time.Millisecond), t.LastEnd.Round(time.Millisecond))
	for _, id := range slices.Sorted(maps.Keys(t.Memory)) {
		fmt.Printf("%s: %d MiB in use, %d resident\n", id, t.Memory[id].Used>>20, t.Memory[id].Resident>>20)
	}
	fmt.Println("another client:")
	fmt.Println(t.Opening)
	fmt.Println(t.Ending)
}

// ManySessions opens many sessions in one group, keeps them alive over a few connections, and then lets them
// all expire together.
type ManySessions struct {
	Sessions int
	Conns    int
	TTL      time.Duration // the time to live of each session; a keep-alive is sent after a third of it
	Keep     time.Duration
	Locks    bool // each session holds a lock
}

// SessionsResult has the measurements of [ManySessions].
type SessionsResult struct {
	Opened     time.Duration // how long it took to open all sessions
	KeepAlives int
	Kept       time.Duration
	Entries    int64         // log entries while the sessions were kept alive
	CPU        time.Duration // CPU time of all nodes while the sessions were kept alive
	FirstEnd   time.Duration // from the last keep-alive until the first session expired
	LastEnd    time.Duration // from the last keep-alive until the last session expired
	Opening    Phase         // another client's latencies while the sessions were opened
	Ending     Phase         // another client's latencies while the sessions expired
	Memory     map[string]proctest.Memory
}

// keepAliveBatch is the number of keep-alives in one pipeline.
const keepAliveBatch = 64

// Run runs the test on a single-region cluster. It returns an error if a session expires less than its TTL
// after its last keep-alive.
func (l ManySessions) Run(ctx context.Context, c *proctest.Cluster) (t SessionsResult, err error) {
	work, err := c.Nodes()[0].Dial()
	if err != nil {
		return t, err
	}
	defer work.Close()
	var conns []*sessionConn
	for i := range l.Conns {
		conn, err := c.Nodes()[i%len(c.Nodes())].Dial()
		if err != nil {
			return t, err
		}
		defer conn.Close()
		conns = append(conns, &sessionConn{ManySessions: l, conn: conn, number: i})
	}
	began := time.Now()
	t.Opening, err = openAll(ctx, conns, work)
	if err != nil {
		return t, err
	}
	t.Opened = time.Since(began)
	t.Opening.Resident, err = c.Nodes()[0].Resident()
	if err != nil {
		return t, err
	}
	t.KeepAlives, t.Entries, t.CPU, err = l.keep(ctx, c, conns)
	if err != nil {
		return t, err
	}
	silent := time.Now()
	earliest := time.Now().Add(l.TTL)
	for _, x := range conns {
		earliest = slices.MinFunc(append(x.renewed, earliest.Add(-l.TTL)), time.Time.Compare).Add(l.TTL)
	}
	t.Kept = l.Keep
	t.Memory, err = c.Memory()
	if err != nil {
		return t, err
	}
	t.Ending, err = during(ctx, work, func(ctx context.Context) {
		for left := l.Sessions; left > 0 && ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			now, err := openSessions(c)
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
		return t, fmt.Errorf("a session expired %v too early", early)
	}
	t.Ending.Resident, err = c.Nodes()[0].Resident()
	return t, err
}

// openAll opens the sessions of all connections, and measures the latency of work meanwhile. A connection can finish
// more than a TTL before the others or the measurement, so each goes on sending keep-alives until the end.
func openAll(ctx context.Context, conns []*sessionConn, work *proctest.Conn) (Phase, error) {
	var opening sync.WaitGroup
	opening.Add(len(conns))
	var measured atomic.Bool
	kept := make(chan error)
	go func() {
		kept <- proctest.Parallel(len(conns), func(i int) error {
			err := conns[i].open(ctx)
			opening.Done()
			for err == nil && !measured.Load() {
				err = conns[i].keep(ctx, time.Now().Add(retryDelay))
			}
			return err
		})
	}()
	phase, err := during(ctx, work, func(context.Context) { opening.Wait() })
	measured.Store(true)
	return phase, errors.Join(err, <-kept)
}

// keep keeps all sessions alive for l.Keep, and returns the keep-alives sent and the log entries and CPU time
// that they cost.
func (l ManySessions) keep(
	ctx context.Context, c *proctest.Cluster, conns []*sessionConn,
) (sent int, entries int64, cpu time.Duration, err error) {
	before, used, err := c.Usage()
	if err != nil {
		return 0, 0, 0, err
	}
	until := time.Now().Add(l.Keep)
	if err := proctest.Parallel(len(conns), func(i int) error { return conns[i].keep(ctx, until) }); err != nil {
		return 0, 0, 0, err
	}
	for _, x := range conns {
		sent += x.sent
	}
	after, now, err := c.Usage()
	if err != nil {
		return 0, 0, 0, err
	}
	if open, err := openSessions(c); err != nil || open != l.Sessions {
		return 0, 0, 0, fmt.Errorf("%d sessions are open, want %d: %w", open, l.Sessions, err)
	}
	return sent, after - before, now - used, nil
}

// sessionConn is a connection with its share of the sessions.
type sessionConn struct {
	ManySessions
	conn    *proctest.Conn
	number  int
	ids     []string
	renewed []time.Time // when each session was opened or kept alive last
	sent    int         // number of keep-alives sent on the connection
}

func (x *sessionConn) open(ctx context.Context) error {
	ttl := strconv.FormatInt(x.TTL.Milliseconds(), 10)
	for i := x.number; i < x.Sessions; i += x.Conns {
		n := strconv.Itoa(i)
		v, err := x.retry(ctx, "SESSION.OPEN", ttl, "ID", "tenant-"+n)
		if err != nil {
			return err
		}
		x.ids = append(x.ids, v.Str)
		x.renewed = append(x.renewed, time.Now())
		if x.Locks {
			if _, err := x.retry(ctx, "LOCK.ACQUIRE", "lease:"+n, "me", "0", "SESSION", v.Str); err != nil {
				return err
			}
		}
		if err := x.sendKeepAlives(ctx); err != nil {
			return err
		}
	}
	return nil
}

// retryDelay is the pause before a retry while the group has no leader.
const retryDelay = 100 * time.Millisecond

// retry retries an idempotent command until it succeeds or its session is gone.
func (x *sessionConn) retry(ctx context.Context, args ...string) (resp.Value, error) {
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
		time.Sleep(retryDelay)
	}
}

// sendKeepAlives sends one batch of the keep-alives that are due, oldest first.
func (x *sessionConn) sendKeepAlives(ctx context.Context) error {
	n := 0
	for n < len(x.ids) && n < keepAliveBatch && time.Since(x.renewed[n]) > x.TTL/3 {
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
			return fmt.Errorf("session lost %v after its last keep-alive: %s", began.Sub(x.renewed[i]), v.Str)
		}
		if v.IsError() { // there is no leader: this session and the rest are still due
			n = i
			time.Sleep(retryDelay)
			break
		}
	}
	x.sent += n
	x.ids = append(x.ids[n:], x.ids[:n]...)
	x.renewed = x.renewed[n:]
	for range n {
		x.renewed = append(x.renewed, began)
	}
	return ctx.Err()
}

func (x *sessionConn) keep(ctx context.Context, until time.Time) error {
	x.sent = 0
	for time.Now().Before(until) {
		if err := x.sendKeepAlives(ctx); err != nil {
			return err
		}
		if len(x.renewed) > 0 {
			time.Sleep(min(time.Until(x.renewed[0].Add(x.TTL/3)), time.Until(until)))
		}
	}
	return nil
}

// openSessions returns how many sessions are open, according to the leaders.
func openSessions(c *proctest.Cluster) (n int, err error) {
	for _, node := range c.Nodes() {
		open, err := proctest.Info(node.Call, "locks", "sessions_open")
		if err != nil {
			return 0, err
		}
		n += int(open)
	}
	return n, nil
}

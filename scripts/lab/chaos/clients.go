package chaos

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/respclient"
	"phonond/scripts/lab/history"
)

// The time-outs of clients. A node answers within request_timeout, which is 10 s, and this machine
// may be busy. A client waits longer, so that a late reply is recorded as late.
const (
	answerWithin = 15 * time.Second
	callTimeout  = 20 * time.Second
	dialTimeout  = 5 * time.Second
	redialPause  = 200 * time.Millisecond
	maxThink     = 20 * time.Millisecond // the longest pause of a client between two operations
)

// clients are the clients whose histories are judged. They are spread over all nodes. Every second
// one uses go-redis, in either protocol; the others are plain connections.
type clients struct {
	r *rig
	// gate is held for reading during every operation, also those of probes. So whoever holds it
	// for writing knows that no operation is under way.
	gate   sync.RWMutex
	window *window // the current window; only the holder of gate for writing changes it
}

func newClients(r *rig) *clients {
	c := &clients{r: r}
	c.gate.Lock() // held until the first window opens
	return c
}

// enter takes the gate for an operation. It returns false when the run ends.
func (c *clients) enter(ctx context.Context) bool {
	c.gate.RLock()
	if ctx.Err() == nil {
		return true
	}
	c.gate.RUnlock()
	return false
}

// caller is the connection of a client. It never sends a command again.
type caller interface {
	// Pipe sends several commands together and returns their replies, or those received before the
	// connection broke.
	Pipe(commands [][]string) ([]resp.Value, error)
	Close() error
}

// workers starts the clients.
func (c *clients) workers() (list []func(context.Context)) {
	for i := range c.r.o.clients {
		k := c.r.keepers[i%len(c.r.keepers)]
		round := i / len(c.r.keepers) // one round over all nodes
		connect := func() (caller, error) { return k.node.Dial() }
		if (i+round)%2 == 0 {
			protocol := 2 + round/2%2
			connect = func() (caller, error) { return newRedisCaller(k.node.Addr(), c.r.password, protocol) }
		}
		turn := func(ctx context.Context, conn caller) bool { return c.turn(ctx, i, k.node.ID, conn) }
		list = append(list, func(ctx context.Context) { c.work(ctx, maxThink, connect, turn) })
	}
	plain := func(number int, think time.Duration, turn func(i int, node string, conn *proctest.Conn) error) {
		for i := range number {
			k := c.r.keepers[i%len(c.r.keepers)]
			connect := func() (caller, error) { return k.node.Dial() }
			list = append(list, func(ctx context.Context) {
				c.work(ctx, think, connect, func(_ context.Context, conn caller) bool { return turn(i, k.node.ID, conn.(*proctest.Conn)) == nil })
			})
		}
	}
	plain(queueClients, maxBringing, c.bring)
	plain(queueClients, maxThink, c.await)
	plain(claimants, maxThink, c.hold)
	plain(mergers, maxThink, c.merge)
	plain(history.StreamClients, maxBringing, c.stream)
	plain(cachers, maxBringing, c.cache)
	plain(1, maxBringing, c.change)
	plain(1, maxBringing, func(_ int, _ string, conn *proctest.Conn) error { return c.window.near.Change(conn.Do) })
	plain(1, maxBringing, func(_ int, _ string, conn *proctest.Conn) error { return c.window.latest.Change(conn.Do) })
	plain(readers, maxThink, c.readLatest)
	plain(readers, maxThink, c.readNear())
	return list
}

// The clients of queues.
const (
	queueClients   = 4    // the number of clients that push elements, and of those that wait for them
	clientsOfQueue = 2    // of each kind for one queue
	firstOfQueues  = 1000 // the number of the first one in the history
	maxBringing    = 150 * time.Millisecond
)

// claimants is how many clients take locks and permits. firstOfClaimants is the number of the first
// one in the history.
const claimants, firstOfClaimants = 4, 2000

// hold executes one step of a client that takes locks and permits.
func (c *clients) hold(i int, node string, conn *proctest.Conn) error {
	return c.window.claimants[i].Turn(c.window.rec, node, conn.Pipe, conn.HangUp, c.window.leave)
}

// mergers is how many clients merge events into shared payloads. firstOfMergers is the number of the
// first one in the history.
const mergers, firstOfMergers = 2, 2500

// merge executes one step of a client that merges events.
func (c *clients) merge(i int, node string, conn *proctest.Conn) error {
	return c.window.mergers[i].Turn(c.window.rec, node, conn.Pipe, conn.HangUp, c.window.leave)
}

// firstOfStreamers is the number of the first client of streams in the history.
const firstOfStreamers = 3000

// stream executes one step of a client that adds entries to a stream, or reads them.
func (c *clients) stream(i int, node string, conn *proctest.Conn) error {
	return c.window.streamers[i].Turn(c.window.rec, node, conn.Pipe, conn.HangUp, c.window.leave)
}

// cachers is how many clients cache keys, with CLIENT TRACKING.
const cachers = 4

// cache executes one step of a client that caches keys.
func (c *clients) cache(i int, node string, conn *proctest.Conn) error {
	err := c.window.cachers[i].Turn(node, conn.Do, conn.Next)
	if err != nil {
		c.window.cachers[i] = c.window.caches.Cache()
	}
	return err
}

// change changes a key that clients cache.
func (c *clients) change(_ int, _ string, conn *proctest.Conn) error {
	return c.window.caches.Change(conn.Do)
}

// readers is how many clients read after READONLY, and how many read keys that are read in every region. latestKeys is the beginning of
// these keys. staleness is how old replies may be after READONLY, and maxStaleness allows for the way of a reply.
const (
	readers                 = 4
	latestKeys              = "latest:"
	staleness, maxStaleness = time.Second, 2 * time.Second
)

func (c *clients) readLatest(i int, node string, conn *proctest.Conn) error {
	return c.window.latest.Read(node, i == 0, conn.Do)
}

// readNear returns what executes a step of a client that reads after READONLY.
func (c *clients) readNear() func(i int, node string, conn *proctest.Conn) error {
	type reader struct {
		*history.NearReader
		window *window
		conn   *proctest.Conn
	}
	var all [readers]reader // each is used by one goroutine
	number := new(atomic.Int64)
	return func(i int, node string, conn *proctest.Conn) error {
		r := &all[i]
		if r.conn != conn || r.window != c.window {
			*r = reader{c.window.near.Reader(strconv.FormatInt(number.Add(1), 10)), c.window, conn}
		}
		return r.Turn(node, rand.IntN(8) == 0, conn.Do)
	}
}

// bring executes one step of a client that pushes elements.
func (c *clients) bring(i int, node string, conn *proctest.Conn) error {
	return c.window.producers[i].Turn(c.window.rec, node, conn.Pipe)
}

// await executes one step of a client that waits for elements.
func (c *clients) await(i int, node string, conn *proctest.Conn) error {
	return c.window.consumers[i].Turn(c.window.rec, node, conn.Pipe, conn.HangUp, c.window.leave)
}

// work runs one client. When its connection breaks, it connects again.
func (c *clients) work(ctx context.Context, think time.Duration, connect func() (caller, error), turn func(context.Context, caller) bool) {
	var conn caller
	for ctx.Err() == nil {
		pause := rand.N(think)
		if !c.enter(ctx) {
			break
		}
		if conn == nil {
			var err error
			if conn, err = connect(); err != nil {
				conn, pause = nil, redialPause
			}
		}
		if conn != nil && !turn(ctx, conn) {
			conn.Close()
			conn = nil
		}
		c.gate.RUnlock()
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
	if conn != nil {
		conn.Close()
	}
}

// brokenPause is how long a client waits after its connection broke, before it asks whether the
// node had a reason. The keeper learns later than the clients that a process has ended by itself.
const brokenPause = time.Second

// turn executes one step and judges how it was answered. It returns false if the connection cannot
// be used any more.
func (c *clients) turn(ctx context.Context, client int, node string, conn caller) bool {
	var start time.Time
	var commands [][]string
	var took time.Duration
	silent := false
	err := c.window.clients[client].Turn(c.window.rec, node, func(list [][]string) ([]resp.Value, error) {
		start, commands = time.Now(), list
		replies, err := conn.Pipe(list)
		took, silent = time.Since(start), c.r.health.silentSince(node, start)
		c.r.measure.countTurn(list, replies, err, took, silent)
		if took > answerWithin && !silent {
			c.r.faults.add("%.300q through %s: after %v there were %d replies and the error %v", list, node, took.Round(time.Millisecond), len(replies), err)
		}
		return replies, err
	})
	if err == nil {
		return true
	}
	select {
	case <-time.After(brokenPause):
	case <-ctx.Done():
		return false
	}
	if !silent && took <= answerWithin && c.r.health.readySince(node, start) && len(c.r.health.excuses(node)) == 0 {
		c.r.faults.add("%s, with which nothing was wrong, broke a connection after %v: %v (%.300q)", node, took.Round(time.Millisecond), err, commands)
	}
	return false
}

// outcomeOf returns the name of an outcome for the report.
func outcomeOf(v resp.Value, err error) string {
	outcome := history.Classify(v, err)
	switch {
	case err != nil:
		return outcome.String() + ", no reply"
	case v.IsError():
		word, _, _ := strings.Cut(v.Str, " ")
		return outcome.String() + ", " + word
	}
	return outcome.String()
}

// redisCaller uses go-redis. It has one connection outside the pool, because WATCH belongs to a
// connection. The retries of go-redis are off. With them an operation could be executed twice after
// a broken connection, or only the outcome of the last attempt would be known, and the history
// would be wrong.
type redisCaller struct {
	client *redis.Client
	conn   *redis.Conn
}

func newRedisCaller(addr, password string, protocol int) (*redisCaller, error) {
	c := redis.NewClient(&redis.Options{
		Addr: addr, Password: password, Protocol: protocol, MaxRetries: -1, DialerRetries: 1, PoolSize: 1, DialTimeout: dialTimeout,
		ReadTimeout: callTimeout, WriteTimeout: callTimeout,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	conn := c.Conn()
	if err := conn.Ping(ctx).Err(); err != nil {
		return nil, errors.Join(err, conn.Close(), c.Close())
	}
	return &redisCaller{c, conn}, nil
}

func (c *redisCaller) Pipe(commands [][]string) (replies []resp.Value, err error) {
	ctx := context.Background() // the time-outs of the client limit it
	cmds := make([]*redis.RawCmd, len(commands))
	for i, args := range commands {
		words := make([]any, len(args))
		for i, a := range args {
			words[i] = a
		}
		cmds[i] = redis.NewRawCmd(ctx, words...)
	}
	if len(cmds) == 1 {
		c.conn.Process(ctx, cmds[0])
	} else {
		c.conn.Pipelined(ctx, func(p redis.Pipeliner) error {
			for _, cmd := range cmds {
				p.Process(ctx, cmd)
			}
			return nil
		})
	}
	for _, cmd := range cmds {
		b, err := cmd.Result()
		if err != nil {
			return replies, err
		}
		v, err := respclient.Read(bufio.NewReader(bytes.NewReader(b)))
		if err != nil {
			return replies, fmt.Errorf("go-redis accepted %.200q as a reply: %w", b, err)
		}
		replies = append(replies, v)
	}
	return replies, nil
}

func (c *redisCaller) Close() error { return errors.Join(c.conn.Close(), c.client.Close()) }

var _ caller = (*proctest.Conn)(nil)

// reachable waits until the probes of some nodes have written to every group after a moment.
func (r *rig) reachable(ctx context.Context, through []*keeper, since time.Time) error {
	return proctest.Until(ctx, func() error {
		for _, k := range through {
			for _, g := range r.groups {
				if !r.measure.lastWrite(seat{k.node.ID, g}).After(since) {
					return fmt.Errorf("no write to group %s through %s", g, k.node.ID)
				}
			}
		}
		return nil
	})
}

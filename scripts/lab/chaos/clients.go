package chaos

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/respclient"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/suite"
)

// The timeouts of clients. A node replies within request_timeout (10 s), and the machine may be busy. Clients
// wait longer than answerWithin, so that a late reply is recorded as late.
const (
	answerWithin   = 15 * time.Second
	callTimeout    = 20 * time.Second
	dialTimeout    = 5 * time.Second
	redialPause    = 200 * time.Millisecond
	maxWriterThink = 150 * time.Millisecond // the longest pause between operations of producers, stream clients and cache clients
	maxThink       = 20 * time.Millisecond  // the longest pause of a client between two operations
)

// clients runs the workload clients, spread over all nodes. Half of the key-value clients use go-redis, with
// RESP2 or RESP3; all others use plain connections.
type clients struct {
	r *harness
	// gate is read-locked during every operation, including those of probes. Holding the write lock therefore
	// guarantees that none is in flight.
	gate   sync.RWMutex
	window *window // the history of the current round; changed only with gate write-locked
}

func newClients(r *harness) *clients {
	c := &clients{r: r, window: r.newWindow(0)} // a placeholder until the first round; only its list of clients is used
	c.gate.Lock()                               // blocks all clients until the first round starts
	return c
}

// enter read-locks the gate for one operation. It returns false, without the lock, once ctx is done.
func (c *clients) enter(ctx context.Context) bool {
	c.gate.RLock()
	if ctx.Err() == nil {
		return true
	}
	c.gate.RUnlock()
	return false
}

// caller is a client connection that never retries a command.
type caller interface {
	// Pipe sends commands as one pipeline and returns their replies. On error it returns the replies received
	// so far.
	Pipe(commands [][]string) ([]resp.Value, error)
	Close() error
}

// workers returns one function per client, which runs it until its context is done.
func (c *clients) workers() (list []func(context.Context)) {
	for i := range c.r.o.clients {
		k := c.r.supervisors[i%len(c.r.supervisors)]
		round := i / len(c.r.supervisors) // the number of clients already assigned to this node
		connect := func() (caller, error) { return k.node.Dial() }
		if (i+round)%2 == 0 {
			protocol := 2 + round/2%2
			connect = func() (caller, error) { return newRedisCaller(k.node.Addr(), c.r.password, protocol) }
		}
		step := func(ctx context.Context, conn caller) bool { return c.step(ctx, i, k.node.ID, conn) }
		list = append(list, func(ctx context.Context) { c.work(ctx, maxThink, connect, step) })
	}
	for i, a := range c.window.Actors {
		k := c.r.supervisors[i%len(c.r.supervisors)]
		think := maxWriterThink
		if a.Role == suite.Consumer || a.Role == suite.LockClient || a.Role == suite.Merger {
			think = maxThink
		}
		connect := func() (caller, error) { return k.node.Dial() }
		step := func(_ context.Context, conn caller) bool {
			return c.window.Actors[i].Step(k.node.ID, conn.(suite.Conn)) == nil
		}
		list = append(list, func(ctx context.Context) { c.work(ctx, think, connect, step) })
	}
	return list
}

// work runs one client, and reconnects when its connection breaks.
func (c *clients) work(ctx context.Context, think time.Duration, connect func() (caller, error), step func(context.Context, caller) bool) {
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
		if conn != nil && !step(ctx, conn) {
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

// brokenPause is how long a client waits after its connection broke before it checks whether a fault explains
// that. The supervisor notices a process exit later than the clients do.
const brokenPause = time.Second

// step performs one step of a key-value client, and reports late replies and unexplained disconnects. It
// returns false if the connection must be closed.
func (c *clients) step(ctx context.Context, client int, node string, conn caller) bool {
	var start time.Time
	var commands [][]string
	var took time.Duration
	silent := false
	err := c.window.KVClients[client].Step(c.window.Recorder, node, func(list [][]string) ([]resp.Value, error) {
		start, commands = time.Now(), list
		replies, err := conn.Pipe(list)
		took, silent = time.Since(start), c.r.health.silentSince(node, start)
		c.r.stats.countStep(list, replies, err, took, silent)
		if took > answerWithin && !silent {
			c.r.violations.Add("late reply to %.300q through %s: after %v got %d replies and error %v",
				list, node, took.Round(time.Millisecond), len(replies), err)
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
	if !silent && took <= answerWithin && c.r.health.readySince(node, start) && len(c.r.health.allowedReasons(node)) == 0 {
		c.r.violations.Add("healthy node %s closed a connection after %v: %v (%.300q)", node, took.Round(time.Millisecond), err, commands)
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

// redisCaller sends commands through go-redis. It uses a dedicated connection, because WATCH is per connection.
// Retries are off: they could execute an operation twice, or hide the outcome of earlier attempts, and so
// falsify the history.
type redisCaller struct {
	client *redis.Client
	conn   *redis.Conn
}

func newRedisCaller(addr, password string, protocol int) (*redisCaller, error) {
	c := redis.NewClient(&redis.Options{
		Addr:                     addr,
		Password:                 password,
		Protocol:                 protocol,
		MaxRetries:               -1,
		DialerRetries:            1,
		PoolSize:                 1,
		DialTimeout:              dialTimeout,
		ReadTimeout:              callTimeout,
		WriteTimeout:             callTimeout,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	conn := c.Conn()
	if err := conn.Ping(ctx).Err(); err != nil {
		return nil, errors.Join(err, conn.Close(), c.Close())
	}
	return &redisCaller{client: c, conn: conn}, nil
}

func (c *redisCaller) Pipe(commands [][]string) (replies []resp.Value, err error) {
	ctx := context.Background() // no deadline is needed: go-redis applies its own timeouts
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

// awaitWritable waits until a write to every group has succeeded through each given node after the given time.
func (r *harness) awaitWritable(ctx context.Context, through []*supervisor, since time.Time) error {
	return proctest.Until(ctx, func() error {
		for _, k := range through {
			for _, g := range r.groups {
				if !r.stats.lastWrite(accessPath{node: k.node.ID, group: g}).After(since) {
					return fmt.Errorf("no write to group %s has succeeded through node %s", g, k.node.ID)
				}
			}
		}
		return nil
	})
}

package proctest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
)

// LoadOptions are the settings of a [Load].
type LoadOptions struct {
	Name    string   // key prefix, unique per load
	Addrs   []string // the nodes to which the clients connect
	Clients int
	Shared  int // number of counters that all clients increment, in addition to their private ones
}

// Load is a counter workload for [Traffic]. Each client alternates INCR on a private and a shared counter, one
// command at a time, and never reconnects. After each private increment it reads the counter through another node,
// which checks that reads are linearizable.
type Load struct {
	opts    LoadOptions
	clients []*loadClient
	stop    func() error
}

// ack is a reply to an increment of a shared counter.
type ack struct {
	counter int
	value   int64
}

// loadClient is one client of a Load.
type loadClient struct {
	addr   string
	own    string
	conn   *Conn
	reader *Conn        // a connection to another node, if there is one
	count  atomic.Int64 // number of replies that the client has received

	// The fields below belong to the client's goroutine until it has stopped.
	acked   int64 // last acknowledged value of the private counter
	shared  []ack
	times   []time.Time // the time of every reply
	pending string      // the counter with an unanswered INCR

	failed atomic.Bool // the client has stopped with an error
}

var (
	// ErrMiscount is returned if a counter's value contradicts the acknowledged increments.
	ErrMiscount = errors.New("miscount")
	// ErrStale is returned if a read returned an older value than an earlier reply.
	ErrStale = errors.New("stale read")
)

// StartLoad connects the clients, which count until [Load.Stop].
func StartLoad(o LoadOptions) (*Load, error) {
	l := &Load{opts: o}
	for i := range o.Clients {
		c := &loadClient{addr: o.Addrs[i%len(o.Addrs)], own: fmt.Sprintf("%s:own:%d", o.Name, i)}
		var err error
		c.conn, err = Dial(c.addr)
		if err == nil {
			l.clients = append(l.clients, c)
			c.reader, err = Dial(o.Addrs[(i+1)%len(o.Addrs)])
		}
		if err != nil {
			for _, c := range l.clients {
				c.close()
			}
			return nil, err
		}
	}
	l.stop = Traffic{Clients: o.Clients, Send: func(op Op) error {
		c := l.clients[op.Client]
		err := l.count(c, op.Client+op.N)
		if err != nil {
			c.close()
			c.failed.Store(true)
		}
		return err
	}}.Start(context.Background())
	return l, nil
}

func (l *Load) sharedKey(i int) string { return fmt.Sprintf("%s:shared:%d", l.opts.Name, i) }

// count increments a client's private counter, reads it back, and increments the shared counter whose turn it is.
func (l *Load) count(c *loadClient, turn int) error {
	c.pending = c.own
	v, err := c.incr(c.own)
	if err != nil {
		return err
	}
	if v != c.acked+1 {
		return fmt.Errorf("%w: %s went from %d to %d", ErrMiscount, c.own, c.acked, v)
	}
	c.acked = v
	c.pending = ""
	if err := c.read(); err != nil || l.opts.Shared == 0 {
		return err
	}
	i := turn % l.opts.Shared
	c.pending = l.sharedKey(i)
	if v, err = c.incr(c.pending); err != nil {
		return err
	}
	c.shared = append(c.shared, ack{counter: i, value: v})
	c.pending = ""
	return nil
}

func (c *loadClient) close() {
	c.conn.Close()
	if c.reader != nil {
		c.reader.Close()
	}
}

// read checks that the private counter has its last acknowledged value.
func (c *loadClient) read() error {
	v, err := c.reader.Do("GET", c.own)
	switch {
	case err != nil:
		return fmt.Errorf("read-back for the client of %s: GET %s: %w", c.addr, c.own, err)
	case v.Kind != resp.Bulk && v.Kind != resp.Nil:
		return fmt.Errorf("read-back for the client of %s: GET %s: %s", c.addr, c.own, v.Str)
	case v.Str != strconv.FormatInt(c.acked, 10):
		return fmt.Errorf("%w: %s = %q after %d was acknowledged", ErrStale, c.own, v.Str, c.acked)
	}
	c.times = append(c.times, time.Now())
	c.count.Add(1)
	return nil
}

func (c *loadClient) incr(key string) (int64, error) {
	v, err := c.conn.Do("INCR", key)
	if err != nil {
		return 0, fmt.Errorf("client of %s: INCR %s: %w", c.addr, key, err)
	}
	if v.Kind != resp.Integer {
		return 0, fmt.Errorf("client of %s: INCR %s: %s", c.addr, key, v.Str)
	}
	c.times = append(c.times, time.Now())
	c.count.Add(1)
	return v.Int, nil
}

// Progress waits until every client has got n more replies.
func (l *Load) Progress(ctx context.Context, n int64) error {
	from := make([]int64, len(l.clients))
	for i, c := range l.clients {
		from[i] = c.count.Load()
	}
	return Until(ctx, func() error {
		for i, c := range l.clients {
			if c.failed.Load() {
				return nil // this client has failed; Load.Stop returns its error
			}
			if got := c.count.Load() - from[i]; got < n {
				return fmt.Errorf("client %d of %s has %d of %d replies", i, c.addr, got, n)
			}
		}
		return nil
	})
}

// Stop lets each client finish its current command, and returns the clients' errors.
func (l *Load) Stop() error {
	err := l.stop()
	for _, c := range l.clients {
		c.close()
	}
	return err
}

// Acked returns how many increments were acknowledged. Call it after Stop.
func (l *Load) Acked() (n int64) {
	for _, c := range l.clients {
		n += c.acked + int64(len(c.shared))
	}
	return n
}

// Pause returns the longest gap between two replies to one client, among the gaps that overlap [from, to]. Call
// it after Stop.
func (l *Load) Pause(from, to time.Time) (longest time.Duration) {
	for _, c := range l.clients {
		for i := 1; i < len(c.times); i++ {
			if c.times[i].After(from) && c.times[i-1].Before(to) {
				longest = max(longest, c.times[i].Sub(c.times[i-1]))
			}
		}
	}
	return longest
}

// Check verifies the counters through the node at addr: every acknowledged increment was applied exactly once,
// and no two replies have the same value. Unanswered increments may or may not have been applied. Call it after
// Stop.
func (l *Load) Check(addr string) error {
	conn, err := Dial(addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	pending := map[string]int64{}
	for _, c := range l.clients {
		if c.pending != "" {
			pending[c.pending]++
		}
	}
	check := func(key string, acked int64) error {
		v, err := conn.Must("GET", key)
		if err != nil {
			return err
		}
		value := int64(0)
		if v.Kind == resp.Bulk {
			if _, err := fmt.Sscan(v.Str, &value); err != nil {
				return fmt.Errorf("GET %s: %q", key, v.Str)
			}
		}
		if value < acked || value > acked+pending[key] {
			return fmt.Errorf("%w: %s is %d, but %d increments were acknowledged, and %d got no reply",
				ErrMiscount, key, value, acked, pending[key])
		}
		return nil
	}
	var errs []error
	replies := make([][]int64, l.opts.Shared)
	for _, c := range l.clients {
		errs = append(errs, check(c.own, c.acked))
		for _, a := range c.shared {
			replies[a.counter] = append(replies[a.counter], a.value)
		}
	}
	for i, values := range replies {
		slices.Sort(values)
		for j := 1; j < len(values); j++ {
			if values[j] == values[j-1] {
				errs = append(errs, fmt.Errorf("%w: %s: two replies have the value %d", ErrMiscount, l.sharedKey(i), values[j]))
			}
		}
		errs = append(errs, check(l.sharedKey(i), int64(len(values))))
	}
	return errors.Join(errs...)
}

// MutexChecker checks mutual exclusion and the order of fencing tokens for one lock. Each client calls
// Enter after it has acquired the lock, and Leave before it releases it.
type MutexChecker struct{ holders, token atomic.Int64 }

// Enter returns an error if another client holds the lock, or if token is not above the previous holder's.
func (m *MutexChecker) Enter(token int64) error {
	holders := m.holders.Add(1)
	last := m.token.Swap(token)
	if holders > 1 {
		return fmt.Errorf("%d clients hold the lock at the same time", holders)
	}
	if token <= last {
		return fmt.Errorf("fencing token %d was granted after %d", token, last)
	}
	return nil
}

// Leave records that a holder is about to release the lock.
func (m *MutexChecker) Leave() { m.holders.Add(-1) }

//go:build unix

package keymigration

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

const (
	movingCounters = 4 // clients that increment migrating counters
	lockers        = 2 // clients that contend for a migrating lock
	counters       = 500
	// thinkTime is the pause between commands on migrating keys. It keeps these clients' CPU use low, so that
	// the other clients gain little while these are blocked.
	thinkTime = 10 * time.Millisecond
)

// workers are clients that increment counters or contend for a lock. Each stops at its first violation.
type workers struct {
	moving, staying stats
	counters        []*counterClient
	stop            func() error

	mutex    proctest.MutexChecker
	grants   atomic.Int64
	rejected atomic.Int64 // increments that got an error reply
}

// stats counts the completed commands of one kind of client, and tracks their worst latency.
type stats struct{ done, worst atomic.Int64 }

func (t *stats) note(took time.Duration) {
	t.done.Add(1)
	for worst := t.worst.Load(); int64(took) > worst && !t.worst.CompareAndSwap(worst, int64(took)); {
		worst = t.worst.Load()
	}
}

func (t *stats) pause() time.Duration { return time.Duration(t.worst.Load()).Round(time.Millisecond) }

// counters is a client with private counters.
type counterClient struct {
	name    string
	values  [counters]int64 // last acknowledged value of each counter
	unknown [counters]int64 // increments of unknown outcome since each counter's last acknowledgement
}

func (c *counterClient) key(i int) string { return c.name + strconv.Itoa(i) }

// start connects the clients to the nodes round-robin, and starts them.
func start(c *proctest.Cluster, clients int) (*workers, error) {
	w := &workers{}
	var conns []*proctest.Conn
	var works []func(*proctest.Conn) error
	var err error
	add := func(i int, work func(*proctest.Conn) error) {
		conn, failed := c.Nodes()[i%len(c.Nodes())].Dial()
		err = errors.Join(err, failed)
		if failed == nil {
			conns = append(conns, conn)
			works = append(works, work)
		}
	}
	for i := range clients {
		add(i, w.count(fmt.Sprint(staying, i, ":"), &w.staying, 0))
	}
	for i := range movingCounters {
		add(i, w.count(fmt.Sprint(moving, "counter:", i, ":"), &w.moving, thinkTime))
	}
	for i := range lockers {
		add(i, func(c *proctest.Conn) error { return w.lock(c, i) })
	}
	w.stop = proctest.Traffic{
		Clients: len(conns),
		Dial:    func(client int) (*proctest.Conn, error) { return conns[client], nil },
		Send:    func(op proctest.Op) error { return works[op.Client](op.Conn) },
	}.Start(context.Background())
	if err != nil {
		return nil, errors.Join(err, w.end())
	}
	return w, nil
}

// reset starts a new measurement.
func (w *workers) reset() {
	for _, t := range []*stats{&w.moving, &w.staying} {
		t.done.Store(0)
		t.worst.Store(0)
	}
}

// count returns a function that increments the next counter.
func (w *workers) count(name string, t *stats, thinkTime time.Duration) func(c *proctest.Conn) error {
	of, n := &counterClient{name: name}, 0
	w.counters = append(w.counters, of)
	return func(c *proctest.Conn) error {
		time.Sleep(thinkTime)
		i := n % counters
		n++
		began := time.Now()
		v, err := c.Do("INCR", of.key(i))
		switch known := of.values[i]; {
		case err != nil:
			return err
		case v.IsError() && strings.HasPrefix(v.Str, "TIMEOUT"):
			of.unknown[i]++
		case v.IsError():
			if w.rejected.Add(1) == 1 {
				fmt.Printf("INCR %s: %s\n", of.key(i), v.Str)
			}
		case v.Int <= known || v.Int > known+of.unknown[i]+1:
			return fmt.Errorf("%s went from %d to %d, with %d increments of unknown outcome", of.key(i), known, v.Int, of.unknown[i])
		default:
			of.values[i], of.unknown[i] = v.Int, 0
			t.note(time.Since(began))
		}
		return nil
	}
}

// lock acquires and releases the lock once.
func (w *workers) lock(c *proctest.Conn, i int) error {
	const key = moving + "lock"
	began := time.Now()
	v, err := c.Must("LOCK.ACQUIRE", key, fmt.Sprint("client ", i), "60000", "WAIT", "10000")
	if err != nil || len(v.Elems) == 0 {
		return err
	}
	w.moving.note(time.Since(began))
	w.grants.Add(1)
	token := v.Elems[0].Int
	if err := w.mutex.Enter(token); err != nil {
		return err
	}
	time.Sleep(thinkTime)
	w.mutex.Leave()
	_, err = c.Must("LOCK.RELEASE", key, strconv.FormatInt(token, 10))
	return err
}

// end stops the clients, and returns their violations.
func (w *workers) end() error {
	return w.stop()
}

// check verifies all counters against the replies, and returns how many exist.
func (w *workers) check(conn *proctest.Conn) (n int, err error) {
	for _, c := range w.counters {
		var commands [][]string
		for i := range counters {
			commands = append(commands, []string{"GET", c.key(i)})
		}
		replies, err := conn.Pipe(commands)
		if err != nil {
			return n, err
		}
		for i, v := range replies {
			got, _ := strconv.ParseInt(v.Str, 10, 64)
			if got < c.values[i] || got > c.values[i]+c.unknown[i] {
				return n, fmt.Errorf("%s is %q, %d was acknowledged and %d increments have an unknown outcome",
					c.key(i), v.Str, c.values[i], c.unknown[i])
			}
			if v.Kind == resp.Bulk {
				n++
			}
		}
	}
	return n, nil
}

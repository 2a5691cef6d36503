//go:build unix

package stress

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// Waiters runs the subcommand "waiters" on four nodes in two regions: see [LockQueue]. It prints the grant rate
// and the memory use, and fails if a grant is out of order or goes to a disconnected client, or if the memory
// is not released.
func Waiters(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("waiters", flag.ContinueOnError)
	waiters := fs.Int("waiters", 10_000, "number of `clients` that wait for the lock")
	killed := fs.Int("killed", 2_000, "number of waiting `clients` that disconnect")
	timeout := fs.Duration("patience", 15*time.Minute, "timeout for the whole run")
	if err := fs.Parse(args); err != nil {
		return err
	}
	regions := []proctest.Region{{Name: "east", Nodes: 2}, {Name: "west", Nodes: 2}}
	return withCluster(ctx, proctest.Options{Regions: regions}, *waiters, *timeout, func(ctx context.Context, c *proctest.Cluster) error {
		r, err := LockQueue{Waiters: *waiters, Killed: *killed, AwaitMemory: true}.Run(ctx, c, func(s string) { fmt.Println(s) })
		if err != nil {
			return err
		}
		return reportQueue(r, c)
	})
}

// reportQueue prints the measurements. It returns an error, with the nodes' logs, if a grant was out of order
// or leaked.
func reportQueue(r QueueResult, c *proctest.Cluster) error {
	fmt.Printf("%d grants in %v, %.0f a second, %.2f log entries each; %d out of order, %d leaked grants\n",
		r.Granted, r.Took.Round(time.Millisecond), float64(r.Granted)/r.Took.Seconds(),
		float64(r.Entries)/float64(r.Granted), r.OutOfOrder, r.LeakedHolders)
	for _, id := range slices.Sorted(maps.Keys(r.Before)) {
		b, m, a := r.Before[id], r.Peak[id], r.After[id]
		fmt.Printf("%s: MiB in use (resident): %d (%d) before, %d (%d) with all waiters, %d (%d) after\n",
			id, b.Used>>20, b.Resident>>20, m.Used>>20, m.Resident>>20, a.Used>>20, a.Resident>>20)
	}
	fmt.Printf("memory released after %v\n", r.MemoryReleased.Round(time.Second))
	if r.OutOfOrder+r.LeakedHolders > 0 {
		return fmt.Errorf("%d grants were out of order, %d went to disconnected clients\n%s", r.OutOfOrder, r.LeakedHolders, c.Logs())
	}
	return nil
}

// LockQueue queues many clients for one lock, across all nodes, and disconnects some of them. Each remaining
// client then acquires and releases the lock in turn.
type LockQueue struct {
	Waiters     int
	Killed      int
	AwaitMemory bool // wait until the nodes have released the memory
}

// QueueResult has the measurements of a [LockQueue].
type QueueResult struct {
	Granted        int
	Took           time.Duration // time from the first release of the lock to the last
	Entries        int64         // log entries that all groups appended between the first and the last release
	OutOfOrder     int           // clients that got the lock before another one that was queued earlier
	LeakedHolders  int           // 1 if the lock is still held after all clients have released it
	Before         map[string]proctest.Memory
	Peak           map[string]proctest.Memory
	After          map[string]proctest.Memory // memory by node ID: before, with all waiters queued, and afterwards
	MemoryReleased time.Duration              // how long it took until the memory was released
}

const (
	queueKey   = "line:lock"
	firstOwner = "first"
	// queueTTL is so long that a grant to a disconnected client would block the queue for the rest of the test.
	queueTTL = "3600000"
	// memoryTimeout is how long the release of the memory may take.
	memoryTimeout = 90 * time.Second
	// heapSlack allows for the bounded state that a node retains: recent events, the most contended keys, and
	// replies kept for deduplication. residentSlack also allows for garbage and heap fragmentation.
	heapSlack     = 20 << 20
	residentSlack = 40 << 20
)

// waiter is one client of the queue.
type waiter struct {
	conn  *proctest.Conn
	owner string
	token int64
}

// Run runs the test. The disconnecting clients only close their connections, and send no cancellation.
func (l LockQueue) Run(ctx context.Context, c *proctest.Cluster, say func(string)) (r QueueResult, err error) {
	watch, err := c.Nodes()[0].Dial()
	if err != nil {
		return r, err
	}
	defer watch.Close()
	first, err := watch.Must("LOCK.ACQUIRE", queueKey, firstOwner, queueTTL)
	if err != nil {
		return r, err
	}
	r.Before, err = c.Memory()
	if err != nil {
		return r, err
	}
	all, err := l.join(ctx, c)
	defer func() {
		for _, w := range all {
			w.conn.Close()
		}
	}()
	if err != nil {
		return r, err
	}
	if err := awaitQueueLength(ctx, watch, l.Waiters); err != nil {
		return r, err
	}
	order, err := queueOf(watch)
	if err != nil {
		return r, err
	}
	r.Peak, err = c.Memory()
	if err != nil {
		return r, err
	}
	say(fmt.Sprintf("%d clients are waiting", len(order)))
	for _, i := range rand.Perm(l.Waiters)[:l.Killed] {
		w := all["w-"+strconv.Itoa(i)]
		w.conn.Close()
		delete(all, w.owner)
	}
	order = slices.DeleteFunc(order, func(owner string) bool { return all[owner] == nil })
	if err := awaitQueueLength(ctx, watch, len(order)); err != nil {
		return r, fmt.Errorf("disconnected clients stay in the queue: %w", err)
	}
	say(fmt.Sprintf("%d waiters disconnected", l.Killed))
	before, err := c.Entries()
	if err != nil {
		return r, err
	}
	began := time.Now()
	if err := drainQueue(ctx, watch, first.Elems[0].Int, all); err != nil {
		return r, err
	}
	r.Took = time.Since(began)
	r.Granted = len(all)
	after, err := c.Entries()
	if err != nil {
		return r, err
	}
	r.Entries = after - before
	r.OutOfOrder = outOfOrder(order, all)
	if v, err := watch.Must("EXISTS", queueKey); err != nil || v.Int != 0 {
		r.LeakedHolders++
	}
	for _, w := range all {
		w.conn.Close()
	}
	err = l.awaitMemory(ctx, c, &r)
	return r, err
}

// join queues all clients, connecting them to the nodes round-robin.
func (l LockQueue) join(ctx context.Context, c *proctest.Cluster) (map[string]*waiter, error) {
	all := make(map[string]*waiter, l.Waiters)
	for i := range l.Waiters {
		if ctx.Err() != nil {
			return all, ctx.Err()
		}
		conn, err := c.Nodes()[i%len(c.Nodes())].Dial()
		if err != nil {
			return all, err
		}
		w := &waiter{conn: conn, owner: "w-" + strconv.Itoa(i)}
		all[w.owner] = w
		if err := conn.Send("LOCK.ACQUIRE", queueKey, w.owner, queueTTL, "WAIT", "0"); err != nil {
			return all, err
		}
	}
	return all, nil
}

// drainQueue makes each client release the lock as soon as it is granted. It aborts on the first error, because
// the remaining clients would block forever.
func drainQueue(ctx context.Context, watch *proctest.Conn, token int64, all map[string]*waiter) error {
	round, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var waiting sync.WaitGroup
	for _, w := range all {
		waiting.Go(func() {
			v, err := w.conn.Wait(round)
			if err == nil && len(v.Elems) != 3 {
				err = fmt.Errorf("unexpected reply to %s: %+v", w.owner, v)
			}
			if err == nil {
				w.token = v.Elems[0].Int
				err = release(round, w.conn, w.token)
			}
			if err != nil {
				fail(fmt.Errorf("%s: %w", w.owner, err))
			}
		})
	}
	if err := release(round, watch, token); err != nil {
		fail(err)
	}
	waiting.Wait()
	return context.Cause(round)
}

// release releases the lock, retrying after errors. The token makes the command idempotent.
func release(ctx context.Context, conn *proctest.Conn, token int64) error {
	asked, lost := false, false
	err := proctest.Until(ctx, func() error {
		v, err := conn.Must("LOCK.RELEASE", queueKey, strconv.FormatInt(token, 10))
		lost = v.Kind != resp.Integer && !asked
		asked = true
		return err
	})
	if err == nil && lost {
		err = errors.New("the lock was lost before its holder released it")
	}
	return err
}

// outOfOrder counts the clients whose position in the order of fencing tokens differs from their position in
// the queue.
func outOfOrder(order []string, all map[string]*waiter) (n int) {
	granted := slices.SortedFunc(maps.Values(all), func(a, b *waiter) int { return cmp.Compare(a.token, b.token) })
	for i, w := range granted {
		if i >= len(order) || w.owner != order[i] {
			n++
		}
	}
	return n
}

// awaitQueueLength waits until the lock has exactly want waiters.
func awaitQueueLength(ctx context.Context, watch *proctest.Conn, want int) error {
	return proctest.Until(ctx, func() error {
		list, err := queueOf(watch)
		if err == nil && len(list) != want {
			err = fmt.Errorf("%d clients are waiting, want %d", len(list), want)
		}
		return err
	})
}

// queueOf returns the clients in the queue, in order.
func queueOf(watch *proctest.Conn) ([]string, error) {
	v, err := watch.Must("LOCK.INFO", queueKey)
	if err != nil {
		return nil, err
	}
	var list []string
	for _, e := range v.Field("queue").Elems {
		list = append(list, e.Field("owner").Str)
	}
	return list, nil
}

// awaitMemory waits until the nodes use about as much memory as at the beginning.
func (l LockQueue) awaitMemory(ctx context.Context, c *proctest.Cluster, r *QueueResult) error {
	began := time.Now()
	defer func() { r.MemoryReleased = time.Since(began) }()
	return proctest.Within(ctx, memoryTimeout, func() (err error) {
		r.After, err = c.Memory()
		if err != nil || !l.AwaitMemory {
			return err
		}
		for id, m := range r.After {
			if b := r.Before[id]; m.Used > b.Used+heapSlack || m.Resident > b.Resident+residentSlack {
				return fmt.Errorf("%s still uses %d MiB (%d resident), up from %d MiB (%d resident)",
					id, m.Used>>20, m.Resident>>20, b.Used>>20, b.Resident>>20)
			}
		}
		return nil
	})
}

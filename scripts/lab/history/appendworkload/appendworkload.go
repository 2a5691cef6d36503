// Package appendworkload is a list-append workload over ordinary keys and everywhere keys. Package serial checks its
// history for strict serializability. The simulation, the chaos test and the upgrade test run it; it never
// injects faults.
//
// Clients append with single commands, MULTI, scripts, pipelines and BLMOVE, also under locks, and let keys
// expire. They read with GET, MGET, LRANGE, SORT with patterns, MULTI and scripts, also after READONLY. While a
// write is in flight, its keys are polled. As soon as anything reveals the write (its reply, a read, a message,
// a keyspace event, an invalidation, EVENTS, a popped element, a lock hand-off), they are read through every
// node. Keys are idle between writes, so that replicas serve reads locally.
//
// # Use
//
// Give the cluster the placement rule [Everywhere]=everywhere. Keys under [Prefix] may migrate at any time, but
// must not be flushed or restored. The workload sets notify-keyspace-events.
//
//	w := appendworkload.New(appendworkload.Options{
//		Name: "w1", Seed: seed, Now: now, Nodes: nodes, Dial: dial, Interval: 50 * time.Millisecond, Staleness: bound,
//	})
//	w.Run(ctx)               // during the faults; returns when ctx is done and no request is in flight
//	err := w.ReadAll(node)   // when the cluster has healed
//	report := w.Check(appendworkload.CheckOptions{Recoveries: recoveries})
//
// Fail on report.Violations. The workload cannot see which replica served a read, so also fail if the metric
// phonond_everywhere_reads_total has not increased.
package appendworkload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history/serial"
)

// The prefixes of the hash tags of the workload's keys.
const (
	Prefix     = "appends:"      // prefix of all keys of the workload
	Everywhere = Prefix + "all:" // prefix of the everywhere keys, which any region reads locally
	Ordinary   = Prefix + "one:" // prefix of the keys that are not read everywhere
)

// Conn is an authenticated connection that never retries a command, such as a proctest.Conn. Pipe and Next must
// time out, but later than the nodes' request_timeout. Close may be called while they block.
type Conn interface {
	// Pipe sends commands as one pipeline and returns their replies. On error it returns the replies received
	// so far.
	Pipe(commands [][]string) ([]resp.Value, error)
	// Next waits for the next pushed message, such as a Pub/Sub message or an invalidation.
	Next() (resp.Value, error)
	Close() error
}

// Options describe the cluster and the load.
type Options struct {
	Name  string // distinguishes the keys from those of other workloads in the cluster; letters and digits
	Seed  uint64
	Now   func() time.Duration // the monotonic time since the start, on the clock of [CheckOptions]
	Nodes []string
	Dial  func(node string) (Conn, error)
	// DB is the database that Dial selects.
	DB int
	// Interval is the mean time between the starts of two client scenarios, each a few writes and a few dozen
	// reads.
	Interval time.Duration
	// Staleness is the bound for reads after READONLY: max_staleness plus a margin for clock drift.
	Staleness time.Duration
}

// Workload holds the clients of one run and their history.
type Workload struct {
	o         Options
	pools     map[string]*pool
	running   sync.WaitGroup
	ctx       context.Context // the context of Run
	notifying atomic.Bool     // true once the workload has set notify-keyspace-events
	latency   atomic.Int64    // the moving average of the write latency, in ns

	mu         sync.Mutex
	rng        *rand.Rand
	last       time.Duration // the last value that the timestamp method returned
	values     int           // the last unique value generated for an append
	cells      []*cell       // all key sets (cells) created so far, including the active ones
	active     [activeCells]*cell
	txns       []*txn
	writers    map[int]*txn // the transaction that appends each value
	unexpected []string     // descriptions of replies that no correct cluster sends
}

// txn is a transaction of the history.
type txn struct {
	serial.Txn
	written  []key
	revealed bool // true once any client has observed the transaction's effect
	cause    *txn // for the expiry of a key, the transaction that stored the key
}

// New returns a workload that has not started.
func New(o Options) *Workload {
	w := &Workload{o: o, pools: map[string]*pool{}, rng: rand.New(rand.NewPCG(o.Seed, 0)), writers: map[int]*txn{}}
	for _, node := range o.Nodes {
		w.pools[node] = newPool()
	}
	return w
}

// scenarios lists what clients do. Repeated entries are chosen more often.
var scenarios = []func(*client){
	(*client).writeOne, (*client).writeOne, (*client).writeSeveral, (*client).writeSeveral,
	(*client).writeAndNotify, (*client).writeAndNotify, (*client).writeAndNotify, (*client).pipeline,
	(*client).handOffLock, (*client).serveWaiter, (*client).expire, (*client).readOnlySession,
	(*client).readOnAllNodes, (*client).readOnAllNodes,
}

// Run runs the clients until ctx is done, and waits for their requests. It may be called once.
//
// The load is open-loop: scenarios start on schedule, so that clients blocked on a partitioned node do not keep
// others from writing.
func (w *Workload) Run(ctx context.Context) {
	w.ctx = ctx
	for _, listen := range listeners {
		rng := w.newRand()
		w.running.Go(func() { w.keepListening(rng, listen) })
	}
	rng := w.newRand()
	for w.pause(upTo(rng, 2*w.o.Interval)) {
		w.spawn(pick(rng, w.o.Nodes), scenarioSlots, pick(rng, scenarios))
	}
	w.running.Wait()
	for _, p := range w.pools {
		p.closeIdle()
	}
}

// ReadAll reads every key through node, to expose lost writes. Call it after Run.
func (w *Workload) ReadAll(node string) error {
	conn, err := w.o.Dial(node)
	if err != nil {
		return err
	}
	defer conn.Close()
	c := &client{w: w, node: node, conn: conn, rng: w.newRand()}
	for _, cell := range w.cells {
		var requests []*request
		for _, k := range cell.keys() {
			requests = append(requests, single(k.read()))
		}
		c.send(requests...)
		for _, r := range requests {
			if !r.answered() {
				return fmt.Errorf("final read %v through %s: reply %q, error %v", r.commands[0], node, r.reply.Str, c.err)
			}
		}
	}
	return nil
}

// pause sleeps for d. It returns false as soon as the run ends.
func (w *Workload) pause(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-w.ctx.Done():
	}
	return w.ctx.Err() == nil
}

// timestamp returns a strictly increasing time, even if virtual time has not advanced. w.mu must be held.
func (w *Workload) timestamp() time.Duration {
	w.last = max(w.o.Now(), w.last+1)
	return w.last
}

func (w *Workload) now() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.timestamp()
}

func (w *Workload) newValue() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.values++
	return w.values
}

func (w *Workload) newRand() *rand.Rand {
	w.mu.Lock()
	defer w.mu.Unlock()
	return rand.New(rand.NewPCG(w.rng.Uint64(), w.rng.Uint64()))
}

func pick[T any](rng *rand.Rand, from []T) T { return from[rng.IntN(len(from))] }

func upTo(rng *rand.Rand, d time.Duration) time.Duration {
	return time.Duration(rng.Int64N(int64(d) + 1))
}

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/clustertest"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/suite"
)

// OrderWorkload is the value of [Options.Workload] that runs only the list-append transactions.
const OrderWorkload = "order"

const (
	// The mean time between two list-append scenarios, without and with the other workloads.
	appendIntervalAlone, appendIntervalMixed = 300 * time.Millisecond, 600 * time.Millisecond
	// localReadsInterval is how often the nodes' counters of local reads are sampled.
	localReadsInterval = 10 * time.Second
	// readerSteps is the minimum number of steps that a reader performs on one connection. That keeps a caching
	// client connected for longer than a stale value may stay cached.
	readerSteps = 60
)

// maxPause is the longest pause between two steps of a client, by role. Other roles use the plan's thinkTime.
var maxPause = map[suite.Role]time.Duration{
	suite.Producer: 800 * time.Millisecond, suite.Consumer: 0, suite.StreamClient: 800 * time.Millisecond,
	// The pauses are short, so that some leaders crash just after a write.
	suite.CacheWriter: 400 * time.Millisecond, suite.CacheReader: 400 * time.Millisecond,
	suite.StaleWriter: 100 * time.Millisecond, suite.StaleReader: 100 * time.Millisecond,
	suite.FreshWriter: time.Second, suite.FreshReader: 100 * time.Millisecond,
}

func (r *run) newSuite() *suite.Suite {
	interval := appendIntervalMixed
	if r.plan.orderOnly {
		interval = appendIntervalAlone
	}
	return suite.New(suite.Options{
		Seed: r.seed, Now: r.monitor.now, Nodes: r.cluster.Names(), Stop: r.ended,
		Dial: func(node string) (suite.Conn, error) {
			conn, err := r.dial(node)
			return timedConn{conn, true}, err
		},
		KV: history.Options{Endless: true}, KVClients: r.plan.clients,
		Producers: 1, CacheReaders: 2, StaleReaders: 3, AppendInterval: interval,
	})
}

// timedConn adapts a client to [suite.Conn].
type timedConn struct {
	*clustertest.Client
	limited bool // true if calls time out
}

func (c timedConn) setDeadline() {
	if c.limited {
		c.SetDeadline(time.Now().Add(replyTimeout))
	}
}

func (c timedConn) Pipe(commands [][]string) ([]resp.Value, error) {
	c.setDeadline()
	return c.TryPipeline(commands)
}

func (c timedConn) Next() (resp.Value, error) {
	c.setDeadline()
	return c.Client.Next()
}

func (c timedConn) Close() error {
	c.Client.Close()
	return nil
}

// startClients starts the clients of all workloads that the plan includes.
func (r *run) startClients(clients *sync.WaitGroup) {
	ctx, cancel := context.WithCancel(context.Background())
	clients.Go(func() {
		<-r.ended
		cancel()
	})
	clients.Go(func() { r.suite.Appends.Run(ctx) })
	clients.Go(r.countLocalReads)
	if r.plan.orderOnly {
		return
	}
	for i, c := range r.suite.KVClients {
		step := func(node string, conn suite.Conn) error { return c.Step(r.suite.Recorder, node, conn.Pipe) }
		clients.Go(func() { r.runClient(i, 1, 100, r.plan.thinkTime, true, step) })
	}
	for i, a := range r.suite.Actors {
		pause, ok := maxPause[a.Role]
		if !ok {
			pause = r.plan.thinkTime
		}
		least := 1
		if a.Role >= suite.CacheReader {
			least = readerSteps
		}
		// A consumer may block without a timeout, and disconnects by itself.
		clients.Go(func() { r.runClient(r.plan.clients+i, least, 40*least, pause, a.Role != suite.Consumer, a.Step) })
	}
}

// runClient runs one client until the run ends. It repeatedly connects to a random node and performs a random
// number of steps in [least, most], unless the connection breaks. It never retries a command.
func (r *run) runClient(id, least, most int, pause time.Duration, limited bool, step func(node string, conn suite.Conn) error) {
	rng := suite.Rand(r.seed, fmt.Sprint("client ", id))
	for !r.over() {
		node := r.anyNode(rng)
		conn, err := r.dial(node)
		if err != nil {
			time.Sleep(between(rng, 10*time.Millisecond, 500*time.Millisecond))
			continue
		}
		for n := least + rng.IntN(most-least+1); n > 0 && !r.over() && err == nil; n-- {
			err = step(node, timedConn{conn, limited})
			time.Sleep(between(rng, 0, pause))
		}
		conn.Close()
	}
}

// countLocalReads samples the nodes' counters of reads that a local replica served under a read-everywhere
// rule, and keeps the highest total. That is a lower bound, because a restart resets a node's counter.
func (r *run) countLocalReads() {
	rng := suite.Rand(r.seed, "local reads")
	for !r.over() {
		select {
		case <-r.ended:
		case <-time.After(localReadsInterval):
		}
		regions, _ := r.reply(r.anyNode(rng), "PHONON.REGIONS") // errors are ignored: the count then stays unchanged
		sum := 0
		for _, region := range regions.Elems {
			sum += int(region.Field("everywhere_reads").Int)
		}
		r.localReads = max(r.localReads, sum)
	}
}

func (r *run) over() bool {
	select {
	case <-r.ended:
		return true
	default:
		return false
	}
}

func (r *run) anyNode(rng *rand.Rand) string {
	names := r.cluster.Names()
	return names[rng.IntN(len(names))]
}

func (r *run) dial(name string) (*clustertest.Client, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	return r.cluster.Dial(ctx, name)
}

// replies sends commands to node in one pipeline, over a new connection.
func (r *run) replies(node string, commands [][]string) ([]resp.Value, error) {
	conn, err := r.dial(node)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return timedConn{conn, true}.Pipe(commands)
}

// reply sends one command to node. An error reply is not returned as an error.
func (r *run) reply(node string, args ...string) (resp.Value, error) {
	replies, err := r.replies(node, [][]string{args})
	if err != nil {
		return resp.Value{}, err
	}
	return replies[0], nil
}

// operator returns an operator who sends commands to node.
func (r *run) operator(node string) suite.Operator {
	return func(args ...string) (resp.Value, error) {
		v, err := r.reply(node, args...)
		if v.IsError() {
			err = errors.New(v.Str)
		}
		return v, err
	}
}

// finalLock has two clients acquire one lock. The first never releases it, so the second must get
// it when it expires: no other operation on the key could wake the waiter.
func (r *run) finalLock() {
	firstID := len(r.suite.KVClients) + len(r.suite.Actors) + len(r.nodes)
	for i, options := range [][]string{nil, {"WAIT", "8000"}} {
		node := r.cluster.Names()[i]
		conn, err := r.dial(node)
		if err == nil {
			args := append([]string{"LOCK.ACQUIRE", "last", fmt.Sprint("client-", i), "300"}, options...)
			_, err = r.suite.Recorder.Do(firstID+i, node, args, conn.Try)
			conn.Close()
		}
		if err != nil {
			r.monitor.violation("acquire the final lock through %s: %v", node, err)
		}
	}
}

// finalPop pops an element that is already available, without a timeout. No later push could wake the consumer,
// as it does in the queue workload.
func (r *run) finalPop() {
	node := r.cluster.Names()[0]
	replies, err := r.replies(node, [][]string{{"RPUSH", "last-element", "e"}, {"BLPOP", "last-element", "0"}})
	if err != nil || len(replies[1].Elems) != 2 {
		r.monitor.violation("pop an available element through %s: %v, %v", node, replies, err)
	}
}

// finalHandoff has a client start waiting for a lock while its release is in flight, so that the entry cannot carry
// the waiter. In the lock workload, a later operation on the key would wake it.
func (r *run) finalHandoff() {
	const write = 200 * time.Millisecond
	node := r.cluster.Names()[0]
	_, _ = r.reply(node, "LOCK.ACQUIRE", "last-handoff", "first", "60000") // after an error, the lock may just be free
	for _, n := range r.nodes {
		n.disk.Slow(write, write)
		defer n.disk.Slow(0, 0)
	}
	var releasing sync.WaitGroup
	defer releasing.Wait()
	releasing.Go(func() { _, _ = r.reply(node, "DEL", "last-handoff") })
	time.Sleep(write / 2)
	if v, err := r.reply(node, "LOCK.ACQUIRE", "last-handoff", "second", "300", "WAIT", "0"); len(v.Elems) == 0 {
		r.monitor.violation("wait for a released lock through %s: %v, %v", node, v, err)
	}
}

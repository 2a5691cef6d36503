package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/suite"
)

// modelWorkloads are those of package suite. Their checkers have models of the commands, and so judge the state
// machine itself, which the witness takes for granted.
var modelWorkloads = []string{"values", "queues", "locks", "merges", "streams", "caches", "order", aggregatesWorkload}

var workloadOf = map[suite.Role]string{
	suite.Producer: "queues", suite.Consumer: "queues", suite.LockClient: "locks", suite.Merger: "merges",
	suite.StreamClient: "streams", suite.CacheWriter: "caches", suite.CacheReader: "caches",
}

func (r *run) runs(workload string) bool { return slices.Contains(r.plan.workloads, workload) }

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
}

func (r *run) newSuite() *suite.Suite {
	interval := appendIntervalMixed
	if len(r.plan.workloads) == 1 {
		interval = appendIntervalAlone
	}
	return suite.New(suite.Options{
		Seed:  r.seed,
		Now:   r.monitor.now,
		Nodes: r.cluster.Names(),
		Stop:  r.clientsCtx.Done(),
		Dial: func(node string) (suite.Conn, error) {
			conn, err := dialer(r.dial).in(r.suiteDatabase())(node)
			return timedConn{Client: conn, run: r, limited: true}, err
		},
		DB:             r.suiteDatabase(),
		KV:             history.Options{Endless: true},
		KVClients:      r.plan.clients,
		Producers:      1,
		CacheReaders:   2,
		AppendInterval: interval,
	})
}

// timedConn adapts a client to [suite.Conn].
type timedConn struct {
	*clustertest.Client
	run     *run
	limited bool // true if calls time out
}

func (c timedConn) setDeadline() {
	if c.limited {
		c.SetDeadline(time.Now().Add(replyTimeout))
	}
}

func (c timedConn) Pipe(commands [][]string) ([]resp.Value, error) {
	c.setDeadline()
	c.run.record("%s < %q", c, commands)
	for _, args := range commands {
		c.run.offerEcho(args)
	}
	replies, err := c.TryPipeline(commands)
	c.run.record("%s > %q %v", c, respcodec.AppendReply(nil, resp.List(replies...), 2), err)
	return replies, err
}

func (c timedConn) Next() (resp.Value, error) {
	c.setDeadline()
	v, err := c.Client.Next()
	c.run.record("%s > %v %v", c, v, err)
	return v, err
}

func (c timedConn) Close() error {
	c.Client.Close()
	return nil
}

// startClients starts the clients of all workloads that the plan includes.
func (r *run) startClients(clients *sync.WaitGroup) {
	clients.Go(r.countLocalReads)
	if r.runs(commandsWorkload) {
		r.startCommands(clients)
	} else {
		r.startEcho(clients)
	}
	if !r.has("recover") { // a recovery may end sessions early
		r.startLateKeepAlives(clients)
	}
	if r.runsOwners() {
		r.startOwners(clients)
	}
	if r.runs("order") && r.includes("c", len(r.suite.KVClients)+len(r.suite.Actors)) {
		clients.Go(func() { r.suite.Appends.Run(r.clientsCtx) })
	}
	if r.runs(aggregatesWorkload) {
		r.startAggregates(clients, len(r.suite.KVClients)+len(r.suite.Actors)+1)
	}
	db := r.suiteDatabase()
	for i, c := range r.suite.KVClients {
		if r.runs("values") {
			r.startClient(clients, r.dialerOf(i).in(db), i, 1, 100, r.plan.thinkTime, true, func(node string, conn suite.Conn) error {
				return c.Step(r.suite.Recorder, node, conn.Pipe)
			})
		}
	}
	for i, a := range r.suite.Actors {
		if !r.runs(workloadOf[a.Role]) {
			continue
		}
		pause, ok := maxPause[a.Role]
		if !ok {
			pause = r.plan.thinkTime
		}
		least := 1
		if a.Role == suite.CacheReader {
			least = readerSteps
		}
		dial := r.dialerOf(i)
		if a.Role == suite.Merger { // it retries dead letters, as an operator
			dial = r.dial
		}
		// A consumer may block without a timeout, and disconnects by itself.
		r.startClient(clients, dial.in(db), r.plan.clients+i, least, 40*least, pause, a.Role != suite.Consumer, a.Step)
	}
}

// startClient runs one client until the run ends. It repeatedly connects to a random node and performs a random
// number of steps in [least, most], unless the connection breaks. It never retries a command.
func (r *run) startClient(
	clients *sync.WaitGroup, dial dialer, id, least, most int, pause time.Duration, limited bool,
	step func(node string, conn suite.Conn) error,
) {
	rng := suite.Rand(r.seed, fmt.Sprint("client ", id))
	included := r.includes("c", id)
	clients.Go(func() {
		for included && !r.over() {
			node := r.anyNode(rng)
			conn, err := dial(node)
			if err != nil {
				time.Sleep(between(rng, 10*time.Millisecond, 500*time.Millisecond))
				continue
			}
			for n := least + rng.IntN(most-least+1); n > 0 && !r.over() && err == nil; n-- {
				err = step(node, timedConn{Client: conn, run: r, limited: limited})
				r.think(rng, pause)
			}
			conn.Close()
		}
	})
}

// think pauses a client between two steps, but only briefly during a burst.
func (r *run) think(rng *rand.Rand, most time.Duration) {
	r.mu.Lock()
	bursting := time.Now().Before(r.burstEnd)
	r.mu.Unlock()
	if r.quiet.Load() && r.runs(commandsWorkload) {
		most *= 10
	}
	if !bursting {
		select {
		case <-time.After(between(rng, 0, most)):
		case <-r.bursts.Wait():
		case <-r.clientsCtx.Done():
		}
	}
	time.Sleep(between(rng, 0, r.plan.burst/2))
}

// burst puts the cluster under load, so that the next fault finds requests at every stage. Constant load would cost far
// more CPU time.
func (r *run) burst(rng *rand.Rand) {
	if r.plan.burst > 0 {
		r.mu.Lock()
		r.burstEnd = time.Now().Add(r.plan.burst)
		r.mu.Unlock()
		r.bursts.Signal()
		r.nemesis.pause(between(rng, 0, r.plan.burst))
	}
}

// countLocalReads samples the nodes' counters of reads that a local replica served under a read-everywhere
// rule, and keeps the highest total. That is a lower bound, because a restart resets a node's counter.
func (r *run) countLocalReads() {
	rng := suite.Rand(r.seed, "local reads")
	for !r.over() {
		select {
		case <-r.clientsCtx.Done():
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

func (r *run) over() bool { return r.clientsCtx.Err() != nil }

func (r *run) anyNode(rng *rand.Rand) string {
	names := r.cluster.Names()
	return names[rng.IntN(len(names))]
}

const dialTimeout = 3 * time.Second

type dialer func(node string) (*clustertest.Client, error)

// dialerOf returns how a client connects. Every third one uses the trusted port.
func (r *run) dialerOf(client int) dialer {
	return func(node string) (*clustertest.Client, error) {
		if client%3 != 2 {
			return r.dial(node)
		}
		ctx, cancel := context.WithTimeout(context.Background(), dialTimeout)
		defer cancel()
		return r.cluster.DialTrusted(ctx, node)
	}
}

func (r *run) dial(name string) (*clustertest.Client, error) {
	ctx, cancel := context.WithTimeout(context.Background(), dialTimeout)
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
	return timedConn{Client: conn, run: r, limited: true}.Pipe(commands)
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

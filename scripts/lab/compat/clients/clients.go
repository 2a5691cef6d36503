// Package clients runs real Redis clients against a cluster of two regions with two nodes each, through a
// follower in the second region: go-redis, redsync, redis_rate, rueidis and valkey-go in this process; redis-py and
// phonond's Python package; hiredis; Predis; node-redis, ioredis, bee-queue, node-redlock and redis-semaphore;
// job queues in four languages; and Redis's own tools. The failover suites run libraries in their Sentinel and cluster
// modes while nodes fail, and take arq, Socket.IO, node-redisson and the newest redis-py through the loss of a leader.
// Other suites run workers while there is no quorum, workers and Socket.IO while machines are off, and portalocker and
// Socket.IO in cluster mode.
//
// It prints a line for each check, and fails if any check fails. With -redis it runs against a redis-server
// instead, which validates the checks themselves. "make clients" installs the requirements and runs it.
package clients

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"phonond/scripts/harness/proctest"
)

// The timeouts of one suite, and of each of its checks.
const (
	suiteTimeout = 90 * time.Second
	checkTimeout = 30 * time.Second
	// pythonTimeout is for the 500 tests of the Python package, which take up to 14 minutes beside the other suites.
	pythonTimeout = 28 * time.Minute
)

// suites lists the suites in starting order.
var suites = []suite{
	{phononPySuite, usePhononPython}, // this suite mostly sleeps, so it runs concurrently with the others, on its own cluster
	{"go-redis", goRedis},
	{replicasSuite, readFromReplicas},
	{subscribersSuite, countSubscribers},
	{"redsync", redSync},
	{"redis_rate", redisRate},
	{"rueidis", useRueidis},
	{"valkey-go", useValkey},
	{"redis-py", program("/usr/bin/python3", "python/redispy.py")},
	{"hiredis", useHiredis},
	{"predis", program("php", "php/predis.php")},
	{"node-redis", program("node", "node/noderedis.mjs")},
	{"ioredis", program("node", "node/ioredis.mjs")},
	{"bee-queue", program("node", "node/beequeue.mjs")},
	{queuesSuite, jobQueues},
	{"rq", program("/usr/bin/python3", "python/rqworkers.py")},
	{"node-redlock", program("node", "node/redlock.mjs")},
	{"redis-semaphore", program("node", "node/semaphore.mjs")},
	{"redis-cli", redisCLI},
	{"redis-benchmark", redisBenchmark},
	{fleetSuite, mixedFleet},
	{lastSuite, lastReferenceSuite},
	{hungSuite, hungNodeSuite},
	{outageSuite, workersInOutage},
	{offSuite, machinesOff},
	{sentinelSuite, sentinelFailover},
	{clusterSuite, clusterFailover},
	{arqSuite, throughFailover(sentinelMode, arqPython, "python/arqfailover.py")},
	{socketIOSuite, throughFailover(clusterMode, "node", "node/socketiofailover.mjs")},
	{newestSuite, useNewestRedisPy},
	{waitersSuite, wakeWaiters},
}

// These suites need commands that a redis-server does not have.
const (
	fleetSuite    = "mixed fleet"
	lastSuite     = "last one out"
	phononPySuite = "phonond for Python"
)

// native lists the suites that cannot run against a redis-server.
var native = []string{
	replicasSuite, phononPySuite, fleetSuite, lastSuite, hungSuite, sentinelSuite, clusterSuite, arqSuite,
	socketIOSuite, newestSuite, subscribersSuite, offSuite, waitersSuite,
}

// long lists the suites that -short leaves out.
var long = []string{clusterSuite, arqSuite, newestSuite, waitersSuite}

// suite has the checks of one client.
type suite struct {
	name string
	run  func(context.Context, *report) error
}

// Run runs the subcommand "clients" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("clients", flag.ContinueOnError)
	redis := fs.Bool("redis", false, "talk to a redis-server instead of a cluster")
	programs := fs.String("programs", "scripts/lab/compat/clients", "`directory` of the suites in other languages")
	lasts := fs.Duration("fleet", fleetTime, "how long the clients of the suite \"mixed fleet\" contend for their lock")
	rounds := fs.Int("rounds", lastRounds, "generations of references in the suite \"last one out\"")
	short := fs.Bool("short", false,
		"for a loaded machine: of the failover suites, run one Sentinel round, and do not limit its pauses; give workers one short outage")
	only := fs.String("only", "", "run only the suites that match this regular expression")
	if err := fs.Parse(args); err != nil {
		return err
	}
	wanted, err := regexp.Compile(*only)
	if err != nil {
		return fmt.Errorf("-only: %w", err)
	}
	logging.Disable() // go-redis logs every reconnection
	var sequential, concurrent []suite
	for _, s := range suites {
		switch {
		case !wanted.MatchString(s.name), *redis && slices.Contains(native, s.name), *short && slices.Contains(long, s.name):
		case s.name == phononPySuite:
			concurrent = append(concurrent, s)
		default:
			sequential = append(sequential, s)
		}
	}
	run := func(list []suite) error {
		return runAll(ctx, list, *redis, report{programs: *programs, fleet: *lasts, rounds: *rounds, short: *short})
	}
	concurrentErr := make(chan error, 1)
	go func() { concurrentErr <- run(concurrent) }()
	return errors.Join(run(sequential), <-concurrentErr)
}

// runAll starts servers, and runs suites on them in order. r carries the options.
func runAll(ctx context.Context, list []suite, redis bool, r report) error {
	if len(list) == 0 {
		return nil
	}
	dir, err := os.MkdirTemp("", "phonond-clients-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var servers *servers
	if redis {
		servers, err = startRedis(ctx, dir)
	} else {
		servers, err = startCluster(ctx, dir)
	}
	if err != nil {
		return err
	}
	defer servers.stop()
	r.nodes = servers.nodes
	r.program = servers.program
	r.dir = dir
	var failed []string
	for _, s := range list {
		r := r
		r.client = s.name
		if err := s.against(ctx, &r); err != nil {
			fmt.Printf("FAILED %s: %v\n", s.name, err)
			failed = append(failed, s.name)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	if failed != nil {
		fmt.Print(servers.logs())
		return fmt.Errorf("failed: %s", strings.Join(failed, ", "))
	}
	return nil
}

// against flushes all keys, and runs the suite against the servers in r.
func (s suite) against(ctx context.Context, r *report) error {
	limit := suiteTimeout + time.Duration(max(r.rounds-lastRounds, 0))*checkTimeout
	switch s.name {
	case phononPySuite:
		limit = pythonTimeout
	case queuesSuite, subscribersSuite, offSuite, outageSuite, sentinelSuite, clusterSuite, arqSuite, socketIOSuite,
		newestSuite, waitersSuite:
		limit = failoverTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if _, err := proctest.Call(r.node(), "FLUSHALL"); err != nil {
		return fmt.Errorf("FLUSHALL: %w", err)
	}
	start := time.Now()
	if err := s.run(ctx, r); err != nil {
		return err
	}
	fmt.Printf("%s: %.1f s\n", s.name, time.Since(start).Seconds())
	return nil
}

// report is a suite's environment: it has the options and node addresses, and prints passed checks.
type report struct {
	dir      string // directory for temporary files
	program  string // the path of phonond; "" with -redis
	client   string
	fleet    time.Duration // how long clients of different libraries contend for one lock
	rounds   int           // how many rounds the test of shared references (lastSuite) runs
	short    bool          // whether suites run their short forms
	programs string        // the directory of programs in other languages
	nodes    []string      // node addresses: clients connect to the first, and cross-check through the last
}

// node returns the address to which the client connects.
func (r *report) node() string { return r.nodes[0] }

// other returns the address of another node, through which checks see the effect of the client's
// commands.
func (r *report) other() string { return r.nodes[len(r.nodes)-1] }

// ok prints that a check has passed.
func (r *report) ok(check string) { fmt.Printf("ok %s: %s\n", r.client, check) }

// check is one check of a client written in Go.
type check struct {
	name string
	run  func(context.Context) error
}

// all runs checks until one fails.
func (r *report) all(ctx context.Context, checks []check) error {
	for _, c := range checks {
		ctx, cancel := context.WithTimeout(ctx, checkTimeout)
		err := c.run(ctx)
		cancel()
		if err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		r.ok(c.name)
	}
	return nil
}

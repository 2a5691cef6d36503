// Package clients runs real clients against a cluster of two regions with two nodes each. They use
// a node of the second region that leads no group. The clients are go-redis, redsync, rueidis and
// valkey-go in this process, redis-py and phonond's package in Python, hiredis in C, Predis in PHP, node-redis, ioredis, bee-queue, node-redlock and redis-semaphore in
// Node.js, job queues in four languages, and Redis's own tools. The program prints a line for each
// check, and fails if one fails. With -redis the clients use a redis-server instead: a check that
// fails there, too, is wrong. "make clients" installs the requirements and runs it.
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

	"phonond/scripts/harness/proctest"
)

// The time limits of one client, and of each of its checks.
const (
	suiteTimeout = 90 * time.Second
	checkTimeout = 30 * time.Second
	// pythonTimeout is for the hundred tests of the Python package, which take two minutes on an idle machine.
	pythonTimeout = 8 * time.Minute
)

// suites has the clients in the order in which they begin.
var suites = []suite{
	{phononPySuite, usePhononPython}, // takes long to wait, so it runs beside the others, with a cluster of its own
	{"go-redis", goRedis},
	{replicasSuite, readFromReplicas},
	{"redsync", redSync},
	{"rueidis", useRueidis},
	{"valkey-go", useValkey},
	{"redis-py", program("/usr/bin/python3", "python/redispy.py")},
	{"hiredis", useHiredis},
	{"predis", program("php", "php/predis.php")},
	{"node-redis", program("node", "node/noderedis.mjs")},
	{"ioredis", program("node", "node/ioredis.mjs")},
	{"bee-queue", program("node", "node/beequeue.mjs")},
	{"job queues", jobQueues},
	{"rq", program("/usr/bin/python3", "python/rqworkers.py")},
	{"node-redlock", program("node", "node/redlock.mjs")},
	{"redis-semaphore", program("node", "node/semaphore.mjs")},
	{"redis-cli", redisCLI},
	{"redis-benchmark", redisBenchmark},
	{fleetSuite, mixedFleet},
	{lastSuite, lastReferenceSuite},
	{hungSuite, hungNodeSuite},
}

// These suites need commands that a redis-server does not have.
const (
	fleetSuite    = "mixed fleet"
	lastSuite     = "last one out"
	phononPySuite = "phonond for Python"
)

// native has the suites that cannot run with a redis-server.
var native = []string{replicasSuite, phononPySuite, fleetSuite, lastSuite, hungSuite}

// suite has the checks of one client.
type suite struct {
	name string
	run  func(context.Context, *report) error
}

// Run runs the program with the arguments of the command line.
func Run(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("clients", flag.ContinueOnError)
	redis := fs.Bool("redis", false, "talk to a redis-server instead of a cluster")
	programs := fs.String("programs", "scripts/lab/compat/clients", "`directory` with those in other languages than Go")
	lasts := fs.Duration("fleet", fleetTime, "how long the mixed fleet fights")
	rounds := fs.Int("rounds", lastRounds, "how many generations of references end in the mixed fleet")
	only := fs.String("only", "", "the clients that are run, as a regular expression")
	if err := fs.Parse(args); err != nil {
		return err
	}
	wanted, err := regexp.Compile(*only)
	if err != nil {
		return fmt.Errorf("-only: %w", err)
	}
	var inTurn, apart []suite
	for _, s := range suites {
		switch {
		case !wanted.MatchString(s.name), *redis && slices.Contains(native, s.name):
		case s.name == phononPySuite:
			apart = append(apart, s)
		default:
			inTurn = append(inTurn, s)
		}
	}
	run := func(list []suite) error {
		return runAll(ctx, list, *redis, report{programs: *programs, fleet: *lasts, rounds: *rounds})
	}
	beside := make(chan error, 1)
	go func() { beside <- run(apart) }()
	return errors.Join(run(inTurn), <-beside)
}

// runAll runs suites one after the other, with servers of their own. The report has the options.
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
	r.nodes, r.program = servers.nodes, servers.program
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

// against runs the suite with an empty key space.
func (s suite) against(ctx context.Context, r *report) error {
	limit := suiteTimeout + time.Duration(max(r.rounds-lastRounds, 0))*checkTimeout
	if s.name == phononPySuite {
		limit = pythonTimeout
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

// report is the argument of a suite: it has the nodes to use, and prints the checks that have
// passed.
type report struct {
	program  string // the path of phonond
	client   string
	fleet    time.Duration // how long the mixed fleet runs
	rounds   int           // of references that end in the mixed fleet
	programs string        // the directory of programs in other languages
	nodes    []string      // addresses; clients connect to the first one, and some checks use the last one, too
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

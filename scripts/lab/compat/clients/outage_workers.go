package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

const outageSuite = "workers in an outage"

const (
	outageTime = 30 * time.Second
	// shortOutageTime exceeds the five seconds after which a node gives up on a quorum that it cannot reach.
	shortOutageTime = 8 * time.Second
	// nextJobTimeout covers RQ's backoff, which doubles up to a minute.
	nextJobTimeout = 90 * time.Second
)

// workerLibraries lists programs that use a job queue with its default settings. Each has two modes:
//
//	PROGRAM enqueue NAME HOST:PORT DB...        enqueues the job NAME in each database
//	PROGRAM work DB plain|sentinel HOST:PORT... runs jobs until it is killed, and prints "ran NAME" for each
var workerLibraries = []workerLibrary{
	{name: "Celery", interpreter: "/usr/bin/python3", program: "python/outagejobs.py", args: []string{"celery"}},
	{
		name:        "RQ",
		interpreter: "/usr/bin/python3",
		program:     "python/outagejobs.py",
		args:        []string{"rq"},
		idle:        "Dequeueing jobs",
	},
	{name: "Sidekiq", interpreter: "ruby", program: "ruby/outagejobs.rb"},
	{name: "BullMQ", interpreter: "node", program: "node/outagejobs.mjs"},
}

type workerLibrary struct {
	name, interpreter, program string
	args                       []string
	// idle is what a worker prints when it has recorded a job's result. Until then, an outage ends an RQ worker, with
	// Redis too.
	idle string
}

// broker is a server, or a cluster, that stores the jobs.
type broker struct {
	programs  string   // the directory of programs in other languages
	env       []string // additional variables for the programs
	password  string
	addr      string
	proxy     string   // optional
	sentinels []string // optional
	libraries []workerLibrary
	firstDB   int // the first of the workers' databases
	outages   []brokerOutage
}

// brokerOutage is a way to make a broker unavailable.
type brokerOutage struct {
	name       string
	begin, end func(context.Context) error
}

// queueWorker is a running worker. Each has a database of its own.
type queueWorker struct {
	*subprocess
	name, idle string
}

// workersInOutage checks that idle workers run their next job after an outage, whether they connect directly, through
// the manual's proxy or through Sentinel. The short form has one short outage.
func workersInOutage(ctx context.Context, r *report) error {
	with := withClusterBroker
	if r.program == "" {
		with = withRedisBroker
	}
	return with(ctx, r, func(b *broker) error {
		b.libraries = workerLibraries
		lasts := outageTime
		if r.short {
			lasts = shortOutageTime
			b.outages = b.outages[:1]
		}
		workers, err := b.startWorkers(ctx)
		defer func() {
			for _, w := range workers {
				w.end()
			}
		}()
		if err != nil {
			return err
		}
		if err := b.runJob(ctx, workers, "first"); err != nil {
			return err
		}
		for i, o := range b.outages {
			if err := o.begin(ctx); err != nil {
				return err
			}
			proctest.Sleep(ctx, lasts)
			if err := o.end(ctx); err != nil {
				return err
			}
			ended := time.Now()
			if err := b.runJob(ctx, workers, "after-"+strconv.Itoa(i+1)); err != nil {
				return fmt.Errorf("%s: %w", o.name, err)
			}
			r.ok(fmt.Sprintf("%s for %v: all %d workers run their next job within %.0f s",
				o.name, lasts, len(workers), time.Since(ended).Seconds()))
		}
		return nil
	})
}

func (b *broker) command(ctx context.Context, l workerLibrary, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, l.interpreter, slices.Concat([]string{filepath.Join(b.programs, l.program)}, l.args, args)...)
	cmd.Env = slices.Concat(os.Environ(), b.env, []string{"REDIS_PASSWORD=" + b.password})
	return cmd
}

// way is a way of connecting to a broker.
type way struct {
	name string
	args []string
}

func (b *broker) ways() []way {
	ways := []way{{"at a plain address", []string{"plain", b.addr}}}
	if b.proxy != "" {
		ways = append(ways, way{"behind the proxy", []string{"plain", b.proxy}})
	}
	if b.sentinels != nil {
		ways = append(ways, way{"through Sentinel", append([]string{"sentinel"}, b.sentinels...)})
	}
	return ways
}

// databases returns a library's database for each way of connecting.
func (b *broker) databases(library int) (dbs []string) {
	ways := len(b.ways())
	for i := range ways {
		dbs = append(dbs, strconv.Itoa(b.firstDB+library*ways+i))
	}
	return dbs
}

// startWorkers starts a worker for each library and way. It returns those that have started, even after an error.
func (b *broker) startWorkers(ctx context.Context) (workers []queueWorker, err error) {
	for i, l := range b.libraries {
		for j, w := range b.ways() {
			s, err := startSubprocess(b.command(ctx, l, append([]string{"work", b.databases(i)[j]}, w.args...)...))
			if err != nil {
				return workers, err
			}
			workers = append(workers, queueWorker{subprocess: s, name: l.name + " " + w.name, idle: l.idle})
		}
	}
	return workers, nil
}

// runJob enqueues a job for every worker, and waits until all have run it.
func (b *broker) runJob(ctx context.Context, workers []queueWorker, name string) error {
	ctx, cancel := context.WithTimeout(ctx, nextJobTimeout)
	defer cancel()
	err := proctest.Parallel(len(b.libraries), func(i int) error {
		args := append([]string{"enqueue", name, b.addr}, b.databases(i)...)
		return proctest.Run(b.command(ctx, b.libraries[i], args...))
	})
	if err != nil {
		return err
	}
	var errs []error
	for _, w := range workers {
		if err := w.awaitJob(ctx, name); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// outputTail is how many bytes of a failed worker's output are shown: enough for several Python tracebacks.
const outputTail = 12 << 10

func (w queueWorker) failure(what string) error {
	out := w.output()
	return fmt.Errorf("%s %s; its output ends with:\n%s", w.name, what, out[max(len(out)-outputTail, 0):])
}

func (w queueWorker) awaitJob(ctx context.Context, name string) error {
	for {
		if _, rest, ran := strings.Cut(w.output(), "ran "+name+"\n"); ran && strings.Contains(rest, w.idle) {
			return nil
		}
		select {
		case <-w.process.Done():
			return w.failure(fmt.Sprintf("has exited with code %d", w.process.Code()))
		case <-ctx.Done():
			return w.failure(fmt.Sprintf("has not run the job %q", name))
		case <-time.After(50 * time.Millisecond):
		}
	}
}

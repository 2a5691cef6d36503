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
	"time"

	"phonond/scripts/harness/proctest"
)

const queuesSuite = "job queues"

// queueJobs is how many jobs each program gets, in three queues.
const queueJobs = 300

// stallTimeout bounds the wait for a queue's next job. A limit for the whole run could not tell a lost job from a busy
// machine. Celery checks for the jobs of dead workers only every ten seconds.
const stallTimeout = time.Minute

// queue is a job queue library, used by a program written for a single Redis. The program has two modes:
//
//	PROGRAM enqueue HOST:PORT N   enqueues jobs 0 to N-1 round-robin in the queues critical,
//	                              default and low; every tenth is delayed by a second
//	PROGRAM work HOST:PORT        processes the three queues until it is killed
//
// A job increments its field in the hash NAME:started, fails on its first attempt if its number is a multiple
// of 7, and finally increments its field in NAME:done.
type queue struct {
	name    string
	command []string // interpreter, its flags, and the program
	// lost is how many jobs a killed worker may lose, even with a real Redis: Sidekiq and RQ dequeue a job
	// before they run it, and Celery before it records it as reserved.
	lost int
}

var queues = []queue{
	{name: "celery", command: []string{"/usr/bin/python3", "-Wignore", "python/celeryjobs.py"}, lost: 2},
	{name: "rq", command: []string{"/usr/bin/python3", "python/rqjobs.py"}, lost: 1},
	{name: "sidekiq", command: []string{"ruby", "-W0", "ruby/sidekiqjobs.rb"}, lost: 2},
	{name: "bull", command: []string{"node", "node/bulljobs.mjs"}},
	{name: "bullmq", command: []string{"node", "node/bullmqjobs.mjs"}},
	{name: "laravel", command: []string{"php", "php/laraveljobs.php"}},
}

// jobQueues runs all job queues at the same time. Each has two workers at two nodes. One worker is
// killed when a third of the jobs is done.
func jobQueues(ctx context.Context, r *report) error {
	return proctest.Parallel(len(queues), func(i int) error {
		q := queues[i]
		if err := q.run(ctx, r); err != nil {
			return fmt.Errorf("%s: %w", q.name, err)
		}
		return nil
	})
}

func (q queue) run(ctx context.Context, r *report) error {
	enqueue, err := q.start(ctx, r, "enqueue", r.node(), strconv.Itoa(queueJobs))
	if err != nil {
		return err
	}
	defer enqueue.Kill()
	doomed, err := q.start(ctx, r, "work", r.node())
	if err != nil {
		return err
	}
	defer doomed.Kill()
	if err := q.awaitDone(ctx, r, 1); err != nil { // let the first worker finish a job, or the second might do them all
		return err
	}
	survivor, err := q.start(ctx, r, "work", r.other())
	if err != nil {
		return err
	}
	defer survivor.Kill()
	if err := q.awaitDone(ctx, r, queueJobs/3); err != nil {
		return err
	}
	if err := doomed.Kill(); err != nil {
		return err
	}
	if err := q.awaitDone(ctx, r, queueJobs-q.lost); err != nil {
		return err
	}
	select {
	case <-enqueue.Done():
	case <-ctx.Done():
		return errors.New("the enqueuing process did not exit")
	}
	if code := enqueue.Code(); code != 0 {
		return fmt.Errorf("the enqueuing process exited with code %d", code)
	}
	if err := q.check(r); err != nil {
		return err
	}
	r.ok(fmt.Sprintf("%s: %d jobs in three queues, one of two workers is killed", q.name, queueJobs))
	return nil
}

// start starts the program. Its standard error is printed.
func (q queue) start(ctx context.Context, r *report, args ...string) (*proctest.Process, error) {
	last := len(q.command) - 1
	words := append(slices.Clone(q.command[1:last]), filepath.Join(r.programs, q.command[last]))
	cmd := exec.CommandContext(ctx, q.command[0], append(words, args...)...)
	cmd.Stderr = os.Stderr
	return proctest.StartProcess(cmd)
}

// awaitDone waits until a number of jobs is done.
func (q queue) awaitDone(ctx context.Context, r *report, jobs int) error {
	for done := 0; done < jobs; {
		err := proctest.Within(ctx, stallTimeout, func() error {
			count, err := proctest.Call(r.other(), "HLEN", q.name+":done")
			if err != nil {
				return err
			}
			if int(count.Int) <= done {
				return fmt.Errorf("%d jobs are done, want %d", count.Int, jobs)
			}
			done = int(count.Int)
			return nil
		})
		if ctx.Err() != nil {
			return fmt.Errorf("the suite ended after %d jobs: %w", done, ctx.Err())
		}
		if err != nil {
			return fmt.Errorf("no job has finished for %v: %w", stallTimeout, err)
		}
	}
	return nil
}

// check checks that every job was done, except those that the killed worker may have lost.
func (q queue) check(r *report) error {
	started, err := q.counts(r, "started")
	if err != nil {
		return err
	}
	done, err := q.counts(r, "done")
	if err != nil {
		return err
	}
	var missing []string
	for n := range queueJobs {
		job := strconv.Itoa(n)
		switch {
		case done[job] == 0:
			missing = append(missing, job)
		case n%7 == 0 && started[job] < 2:
			return fmt.Errorf("job %d finished in one attempt, but its first attempt should have failed", n)
		}
	}
	if len(missing) > q.lost {
		return fmt.Errorf("jobs %v are not done", missing)
	}
	return nil
}

// counts returns one of the hashes that the jobs increment.
func (q queue) counts(r *report, name string) (map[string]int, error) {
	v, err := proctest.Call(r.other(), "HGETALL", q.name+":"+name)
	if err != nil {
		return nil, err
	}
	counts := map[string]int{}
	for i := 0; i+1 < len(v.Elems); i += 2 {
		counts[v.Elems[i].Str], err = strconv.Atoi(v.Elems[i+1].Str)
		if err != nil {
			return nil, err
		}
	}
	return counts, nil
}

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

// queueJobs is how many jobs each program gets, in three queues.
const queueJobs = 300

// queueTimeout is how long one program may work. Celery looks for the jobs of dead workers every
// ten seconds.
const queueTimeout = 80 * time.Second

// queue is a job queue, as a program that was written for one Redis uses it. The program is run
// in two ways:
//
//	PROGRAM enqueue HOST:PORT N   puts the jobs 0 to N-1 into the queues critical, default
//	                              and low in turns, each tenth to be done a second later
//	PROGRAM work HOST:PORT        works on the three queues until it is ended
//
// A job adds one to its field of the hash NAME:started, fails at its first start if its
// number is a multiple of 7, and adds one to its field of NAME:done at its end.
type queue struct {
	name    string
	command []string // interpreter, its flags, and the program
	// lost is how many jobs may be lost when a worker is killed, also with a real Redis. Sidekiq
	// and RQ remove a job before it runs; Celery removes it before it records that it has it.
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
		ctx, cancel := context.WithTimeout(ctx, queueTimeout)
		defer cancel()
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
	if err := q.awaitDone(ctx, r, 1); err != nil { // otherwise the second worker might do all jobs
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
		return errors.New("the program that enqueues does not end")
	}
	if code := enqueue.Code(); code != 0 {
		return fmt.Errorf("the program that enqueues ended with %d", code)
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
	return proctest.Until(ctx, func() error {
		done, err := proctest.Call(r.other(), "HLEN", q.name+":done")
		if err == nil && done.Int < int64(jobs) {
			err = fmt.Errorf("%d jobs are done, not %d", done.Int, jobs)
		}
		return err
	})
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
			return fmt.Errorf("job %d failed at its first start, but is done without a second one", n)
		}
	}
	if len(missing) > q.lost {
		return fmt.Errorf("jobs %v are not done", missing)
	}
	return nil
}

// counts returns one of the hashes in which jobs count.
func (q queue) counts(r *report, name string) (map[string]int, error) {
	v, err := proctest.Call(r.other(), "HGETALL", q.name+":"+name)
	if err != nil {
		return nil, err
	}
	counts := map[string]int{}
	for i := 0; i+1 < len(v.Elems); i += 2 {
		if counts[v.Elems[i].Str], err = strconv.Atoi(v.Elems[i+1].Str); err != nil {
			return nil, err
		}
	}
	return counts, nil
}

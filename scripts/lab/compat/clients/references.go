package clients

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

// lastRounds is the number of rounds of taking and dropping references, unless the flag -rounds is given.
const lastRounds = 5

const (
	lastResource = "fleet.resource"
	phononDB     = 1 // database in which the legacy phonon library keeps its keys
	// lastPrograms is the number of processes that use phonond's Python package.
	lastPrograms = 3
	// lastOld is the number of emulated clients for each version of the legacy phonon library.
	lastOld = 2
)

// worker takes and drops references to one resource.
type worker interface {
	take(ctx context.Context) error
	drop(ctx context.Context) error // drops the reference, and runs the last-holder callback if none remain
}

// lastReference tests reference counting on one shared resource, with legacy phonon clients, the Go client and
// the Python package. In each round all take a reference, some are killed, and the others drop theirs. Exactly
// one must run the final callback (the completion), as the last holder or on behalf of a killed one.
type lastReference struct {
	*report
	mu    sync.Mutex
	lasts []string // the clients that ran the last-holder callback in this round
}

func (l *lastReference) last(who string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lasts = append(l.lasts, who)
}

func lastReferenceSuite(ctx context.Context, r *report) error {
	l := &lastReference{report: r}
	c, err := client.New(client.Config{Addrs: r.nodes, DB: phononDB})
	if err != nil {
		return err
	}
	defer c.Close()
	p, err := c.OpenProcess(ctx, client.ProcessOptions{TTL: time.Second * 2})
	if err != nil {
		return err
	}
	defer p.Close(context.WithoutCancel(ctx))
	g := &goWorker{l: l, p: p}
	p.OnCompletion(func(resource string) bool { return resource == lastResource }, g.complete)
	workers := []worker{g}
	for i := range lastOld {
		for generation := range 2 {
			rdb := redis.NewClient(&redis.Options{Addr: r.nodes[i%len(r.nodes)], DB: phononDB, MaxRetries: -1})
			defer rdb.Close()
			workers = append(workers, &oldWorker{
				l:      l,
				rdb:    rdb,
				id:     fmt.Sprintf("old-%d-%d", i, generation),
				counts: generation == 1,
			})
		}
	}
	programs := make([]*pythonWorker, lastPrograms)
	defer func() {
		for _, p := range programs {
			if p != nil {
				p.end()
			}
		}
	}()
	killed := 0
	for round := range r.rounds {
		all := workers
		for i, p := range programs {
			if p == nil {
				programs[i], err = l.startPython()
				if err != nil {
					return err
				}
			}
			all = append(all, programs[i])
		}
		kill := programs[:rand.N(lastPrograms)] // at least one Python process survives
		if err := l.round(ctx, all, kill); err != nil {
			return fmt.Errorf("round %d, with %d killed: %w", round, len(kill), err)
		}
		killed += len(kill)
		for i := range kill {
			programs[i] = nil
		}
	}
	r.ok(fmt.Sprintf("exactly one completion in each of %d rounds with %d clients, of which %d were killed",
		r.rounds, len(workers)+lastPrograms, killed))
	return nil
}

// round has every worker take a reference, kills some, and has the rest drop theirs.
func (l *lastReference) round(ctx context.Context, all []worker, kill []*pythonWorker) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	l.lasts = nil
	if err := proctest.Parallel(len(all), func(i int) error { return all[i].take(ctx) }); err != nil {
		return err
	}
	if n, err := countReferences(l.node()); n != len(all) || err != nil {
		return fmt.Errorf("REF.COUNT = %d, want %d (%w)", n, len(all), err)
	}
	dead := map[worker]bool{}
	for _, p := range kill {
		p.end()
		dead[p] = true
	}
	err := proctest.Parallel(len(all), func(i int) error {
		if dead[all[i]] {
			return nil
		}
		return all[i].drop(ctx)
	})
	if err != nil {
		return err
	}
	// Once the killed clients' sessions expire, a surviving client must run the last-holder callback.
	return proctest.Until(ctx, func() error {
		n, err := countReferences(l.node())
		l.mu.Lock()
		defer l.mu.Unlock()
		if n != 0 || err != nil || len(l.lasts) != 1 {
			return fmt.Errorf("%d references remain, and %v ran the completion; want none and one client (%w)", n, l.lasts, err)
		}
		return nil
	})
}

// countReferences returns how many clients hold a reference to the shared resource.
func countReferences(addr string) (int, error) {
	rdb := redis.NewClient(&redis.Options{Addr: addr, DB: phononDB})
	defer rdb.Close()
	return rdb.Do(context.Background(), "REF.COUNT", lastResource).Int()
}

// goWorker uses the Go client.
type goWorker struct {
	l   *lastReference
	p   *client.Process
	ref *client.Reference
}

func (g *goWorker) complete(context.Context, client.Completion) error {
	g.l.last("Go")
	return nil
}

func (g *goWorker) take(ctx context.Context) (err error) {
	g.ref, err = g.p.Reference(ctx, lastResource)
	return err
}

// drop releases the reference under the resource's lock, because legacy phonon clients drop their references
// non-atomically.
func (g *goWorker) drop(ctx context.Context) error {
	lock, err := g.ref.Lock(ctx)
	if err != nil {
		return err
	}
	_, err = g.ref.Release(ctx, g.complete)
	return errors.Join(err, lock.Unlock(ctx))
}

// oldWorker emulates a client of the legacy phonon library: version 0.12, or 2.0 if counts is set.
type oldWorker struct {
	l      *lastReference
	rdb    *redis.Client
	id     string
	counts bool
}

const (
	oldNodes = "phonon_" + lastResource + ".nodelist"
	oldCount = "phonon_" + lastResource + ".refcount"
	oldTimes = "phonon_" + lastResource + ".times_modified"
	oldLock  = lastResource + ".lock"
)

func (o *oldWorker) take(ctx context.Context) error {
	o.rdb.HSet(ctx, oldNodes, o.id, time.Now().UnixMilli())
	if o.counts {
		o.rdb.IncrBy(ctx, oldCount, 1)
		o.rdb.SAdd(ctx, "phonon_"+o.id+".registry", lastResource)
	}
	o.rdb.HGetAll(ctx, oldNodes)
	return o.rdb.HSet(ctx, oldNodes, o.id, time.Now().UnixMilli()).Err()
}

func (o *oldWorker) drop(ctx context.Context) error {
	for {
		free, err := o.rdb.SetNX(ctx, oldLock, o.id, 0).Result()
		if err != nil {
			return err
		}
		if free {
			break
		}
		sleepJittered(ctx, 5*time.Millisecond)
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	o.rdb.PExpire(ctx, oldLock, time.Minute)
	o.rdb.HDel(ctx, oldNodes, o.id)
	left, err := o.rdb.HGetAll(ctx, oldNodes).Result()
	if err != nil {
		return err
	}
	if o.counts {
		o.rdb.IncrBy(ctx, oldCount, -1)
	}
	if len(left) == 0 {
		o.l.last("phonon")
		o.rdb.Del(ctx, lastResource, oldNodes, oldTimes, oldCount)
	}
	if o.counts {
		o.rdb.SRem(ctx, "phonon_"+o.id+".registry", lastResource)
	}
	return o.rdb.Eval(ctx, releaseScript, []string{oldLock}, o.id).Err()
}

// pythonWorker is a process that uses phonond's Python package.
type pythonWorker struct {
	cmd   *exec.Cmd
	in    io.WriteCloser
	lines chan string
}

func (l *lastReference) startPython() (*pythonWorker, error) {
	p := &pythonWorker{
		cmd:   phononProgram(l.phononPython(), "lastout.py", append([]string{lastResource}, l.nodes...)...),
		lines: make(chan string, 16),
	}
	p.cmd.Stderr = os.Stderr
	in, err := p.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.in = in
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(p.lines)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			var generation uint64
			if n, _ := fmt.Sscanf(lines.Text(), "last %d", &generation); n == 1 {
				l.last("Python " + strconv.FormatUint(generation, 10))
				continue
			}
			p.lines <- lines.Text()
		}
	}()
	return p, p.expect(context.Background(), "ready")
}

func (p *pythonWorker) take(ctx context.Context) error {
	_, err := io.WriteString(p.in, "take\n")
	return errors.Join(err, p.expect(ctx, "has"))
}

func (p *pythonWorker) drop(ctx context.Context) error {
	_, err := io.WriteString(p.in, "drop\n")
	return errors.Join(err, p.expect(ctx, "dropped"))
}

func (p *pythonWorker) expect(ctx context.Context, want string) error {
	select {
	case got := <-p.lines:
		if got != want {
			return fmt.Errorf("the process printed %q, want %q", got, want)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("the process did not print %q: %w", want, ctx.Err())
	}
}

// end kills the process with SIGKILL.
func (p *pythonWorker) end() {
	p.cmd.Process.Kill()
	for range p.lines {
	}
	p.cmd.Wait()
}

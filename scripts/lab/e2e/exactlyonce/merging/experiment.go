//go:build unix

package merging

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/ledger"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// settings configure an experiment and its workers.
type settings struct {
	nodes   []string
	program *rig.Program
	client  string
	timeout time.Duration // bounds each worker command, and the wait for all keys to be cleaned up

	ttl, soft, hard time.Duration
	size            int
	noWait          bool // for benchmarks: workers do not wait for database writes, and no faults are injected
}

// never is an expiry longer than any experiment.
const never = time.Hour

// experiment is one fault scenario, with its own workers, records and store. Experiments share a cluster.
type experiment struct {
	settings
	id       string
	ledger   ledger.Ledger
	database database
	began    time.Time
	// reach is called when a worker arrives at a fault injection point. If it returns a function, the worker is
	// paused until that function returns. The connection is nil for database writes.
	reach func(*worker, point, *rig.Link) (pause func())
	// killLeader kills the leader of the records' group, and returns its address.
	killLeader func(context.Context) (string, error)
	writes     sync.WaitGroup

	mu      sync.Mutex
	workers []*worker
	records map[string]struct{}
	errs    []error
	trace   []string
}

var experiments atomic.Int64

func newExperiment(s settings) *experiment {
	return &experiment{
		settings: s,
		id:       fmt.Sprint("Cell", experiments.Add(1)),
		began:    time.Now(),
		records:  map[string]struct{}{},
	}
}

// prefix returns the string prepended to this experiment's record names to form their keys in the cluster.
func (c *experiment) prefix() string { return rig.Resource(c.client, c.id, "") }

// issue creates a numbered update (an event) for each record, and returns flattened (record, event) pairs.
func (c *experiment) issue(records []string) (pairs []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range records {
		c.records[r] = struct{}{}
		pairs = append(pairs, r, c.ledger.Issue(r))
	}
	return pairs
}

// Formats of the keys that phonon keeps for each shared resource.
const (
	payloadKey     = "%s"
	nodelistKey    = "phonon_%s.nodelist"
	completionsKey = "phonon_%s.completions"
)

// keys expands the given key formats for all of the experiment's records.
func (c *experiment) keys(kinds ...string) (keys []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for r := range c.records {
		for _, kind := range kinds {
			keys = append(keys, fmt.Sprintf(kind, c.prefix()+r))
		}
	}
	slices.Sort(keys)
	return keys
}

func (c *experiment) logf(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.trace = append(c.trace, fmt.Sprintf("%7.3f ", time.Since(c.began).Seconds())+fmt.Sprintf(format, args...))
}

// fail adds a non-nil error to the verdict.
func (c *experiment) fail(err error) {
	if err != nil {
		c.logf("%v", err)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.errs = append(c.errs, err)
	}
}

// call sends an idempotent command directly to the nodes, bypassing the proxies, and retries until one answers.
func (c *experiment) call(ctx context.Context, args ...string) (reply resp.Value, err error) {
	attempt := 0
	err = proctest.Within(ctx, proctest.Timeout, func() error {
		attempt++
		reply, err = proctest.Call(c.nodes[attempt%len(c.nodes)], args...)
		if strings.HasPrefix(reply.Str, "NOSESSION") {
			return nil
		}
		return err
	})
	return reply, err
}

// pollEvery is the interval at which an experiment polls the cluster. Dozens of them poll concurrently.
const pollEvery = 100 * time.Millisecond

// errKeysRemain is the state in which [experiment.awaitAbsent] keeps waiting.
var errKeysRemain = errors.New("keys remain")

// awaitAbsent waits until none of the keys exists, and reports whether that happened in time.
func (c *experiment) awaitAbsent(ctx context.Context, timeout time.Duration, keys []string) (bool, error) {
	err := proctest.Poll(ctx, timeout, pollEvery, func() error {
		n, err := c.call(ctx, append([]string{"EXISTS"}, keys...)...)
		if err == nil && n.Int > 0 {
			return errKeysRemain
		}
		return proctest.Final(err)
	})
	if errors.Is(err, errKeysRemain) {
		return false, ctx.Err()
	}
	return err == nil, err
}

// strandedError lists keys that were never cleaned up.
type strandedError []string

func (e strandedError) Error() string { return "stranded: " + strings.Join(e, " ") }

// awaitClean waits until the cluster holds no merged updates, references or pending database writes. The
// workers must be flushed and still running: closing their sessions would hide leaked references.
func (c *experiment) awaitClean(ctx context.Context, timeout time.Duration) error {
	keys := c.keys(payloadKey, nodelistKey, completionsKey)
	if clean, err := c.awaitAbsent(ctx, timeout, keys); clean || err != nil {
		return err
	}
	var left strandedError
	for _, key := range keys {
		if n, err := c.call(ctx, "EXISTS", key); err != nil {
			return err
		} else if n.Int > 0 {
			left = append(left, key)
		}
	}
	if left == nil {
		return nil
	}
	return left
}

// each calls f for every worker that was started, until it fails.
func (c *experiment) each(ctx context.Context, f func(*worker, context.Context) error) error {
	c.mu.Lock()
	workers := slices.Clone(c.workers)
	c.mu.Unlock()
	for _, w := range workers {
		if err := f(w, ctx); err != nil {
			return err
		}
	}
	return nil
}

// run runs a scenario, stops the workers, and returns the verdict. stop is called after the scenario, and must
// end any faults still being injected.
func (c *experiment) run(ctx context.Context, scenario func(context.Context) error, stop func()) verdict {
	err := scenario(ctx)
	stop()
	if err == nil {
		err = c.each(ctx, func(w *worker, ctx context.Context) error {
			w.quitting.Store(true)
			return w.do(ctx, "quit")
		})
	}
	c.fail(err)
	c.each(ctx, func(w *worker, _ context.Context) error {
		c.fail(w.destroy())
		w.proxy.Close()
		return nil
	})
	c.writes.Wait()
	v := c.database.verdict(&c.ledger)
	for _, err := range c.errs {
		var stranded strandedError
		switch {
		case errors.As(err, &stranded):
			v.stranded = append(v.stranded, stranded...)
		case errors.Is(err, rig.ErrHung):
			v.hung = append(v.hung, err.Error())
		default:
			v.errors = append(v.errors, err.Error())
		}
	}
	if len(v.hung) > 0 {
		v.lost = nil // a hung worker could not flush, so its events do not count as lost
	}
	return v
}

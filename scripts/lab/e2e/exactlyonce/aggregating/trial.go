//go:build unix

package aggregating

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// The source's event i adds 1 to the field n of the key i modulo sourceKeys, and i to its field total. A worker's own
// event i does the same to a key that is named after the worker. The workers have these constants too.
const (
	source      = "log"
	sourceKeys  = 50
	rejectedKey = "0"
)

// defaultInterval is several times as long as a worker's pause between flushes, so that the bound on writes means something.
const defaultInterval = 400 * time.Millisecond

// trial is a run of one scenario, with its own aggregator and database.
type trial struct {
	*rig.Trial
	*lab
	kind
	variant string
	number  int // its place in the run

	db      database // on the lab's server, unless ownServer is set
	workers []*worker
	started []*worker // also those of another cluster or release
	readers *readers
	sole    atomic.Pointer[worker] // if it is set, the claims of all other workers wait
	trap    trap
	began   time.Time
	// earlyEnds counts what may end a generation before its interval is over: a worker that leaves, and lost state.
	earlyEnds int

	mu   sync.Mutex
	runs []*run // the processes of its own workers, oldest first
}

func (t *trial) run(ctx context.Context, base *rig.Trial) (err error) {
	t.Trial = base
	t.db = database{t.servers[t.engine()], strings.NewReplacer("+", "_", "-", "_", "/", "_").Replace(t.name)}
	if t.ownServer {
		t.db.server, err = startServer[t.engine()](ctx)
		if err != nil {
			return err
		}
		t.Cleanup(t.db.server.Close)
	}
	if err := t.db.create(ctx); err != nil {
		return err
	}
	t.began, t.every = time.Now(), cmp.Or(t.every, defaultInterval)
	if t.standalone {
		return t.scenario(t, ctx)
	}
	begin := t.begin
	if begin == nil {
		begin = (*trial).startOwnWorkers
	}
	if err := t.do(ctx, begin, (*trial).awaitProgress, (*trial).startReaders); err != nil {
		return err
	}
	err = t.do(ctx, (*trial).injectFaults, (*trial).finish, (*trial).check)
	return errors.Join(t.readers.finish(), err)
}

// do takes steps until one fails.
func (t *trial) do(ctx context.Context, steps ...func(*trial, context.Context) error) error {
	for _, step := range steps {
		if err := step(t, ctx); err != nil {
			return err
		}
	}
	return nil
}

// injectFaults runs the scenario. The readers must get values before and after it, and during it unless it disturbs them.
func (t *trial) injectFaults(ctx context.Context) error {
	r := t.readers
	if err := r.readAfterCommit(ctx); err != nil {
		return err
	}
	r.phase.Store(duringFaults)
	if err := t.do(ctx, t.scenario, (*trial).awaitProgress); err != nil {
		return err
	}
	if r.values[duringFaults].Load() == 0 && !t.disturbsReaders() {
		return errors.New("the readers have got no value during the faults")
	}
	r.phase.Store(afterFaults)
	return r.awaitValues(ctx, calmValues)
}

// setup returns that of the trial's own workers.
func (t *trial) setup() setup {
	return setup{program: t.program, nodes: proctest.Addrs(t.Cluster.Nodes()), db: t.db}
}

func (t *trial) engine() string {
	if t.variant == withStore {
		return onPostgres
	}
	return t.variant
}

func (t *trial) startOwnWorkers(context.Context) (err error) {
	t.workers, err = t.startWorkers(t.setup())
	return err
}

func (t *trial) eachWorker(do func(*worker) error) error {
	return proctest.Parallel(len(t.workers), func(i int) error { return do(t.workers[i]) })
}

// quitWorkers has the workers close, the last of which must store all that is left.
func (t *trial) quitWorkers(ctx context.Context) error {
	t.earlyEnds += len(t.workers)
	return t.eachWorker(func(w *worker) error { return w.quit(ctx) })
}

func (t *trial) readPosition() (int64, error) {
	v, err := t.Call("AGG.POSITION", t.name, source)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(v.Str, 10, 64)
}

func (t *trial) position(ctx context.Context) (position int64, _ error) {
	err := t.Await(ctx, func() (err error) {
		position, err = t.readPosition()
		return err
	})
	return position, err
}

// awaitProgress waits until every worker has flushed, and the database has events that are not read yet.
func (t *trial) awaitProgress(ctx context.Context) error {
	for _, w := range t.workers {
		if err := w.awaitFlush(ctx); err != nil {
			return err
		}
	}
	position, err := t.position(ctx)
	if err != nil {
		return err
	}
	return t.awaitStored(ctx, position+sourceKeys)
}

// awaitStored waits until the database has the source's events up to a position.
func (t *trial) awaitStored(ctx context.Context, position int64) error {
	return t.Await(ctx, func() error { return t.db.has(ctx, position) })
}

// finish repairs the database and retries the dead letters. Then it has the workers close.
func (t *trial) finish(ctx context.Context) error {
	if err := t.db.server.admit(ctx, t.db.name); err != nil {
		return err
	}
	if err := t.awaitProgress(ctx); err != nil { // any attempt that has seen the constraint is over
		return err
	}
	letters, err := t.Call("REF.RECORDS", "STATE", "dead", "PREFIX", t.name)
	letters.Elems = slices.DeleteFunc(letters.Elems, func(v resp.Value) bool {
		return v.Field("resource").Str != t.name
	})
	isOther := func(v resp.Value) bool { return v.Field("key").Str != rejectedKey }
	// A cluster that has lost its index of dead letters begins another one for the same key.
	wrongNumber := len(letters.Elems) == 0 || len(letters.Elems) > 1 && !t.losesState
	if err != nil || wrongNumber || slices.ContainsFunc(letters.Elems, isOther) {
		return errors.Join(err, fmt.Errorf("want one dead letter for the key %s, got %v", rejectedKey, letters))
	}
	for _, letter := range letters.Elems {
		if _, err := t.Call("REF.RETRY", t.name, fmt.Sprint(letter.Field("generation").Int)); err != nil {
			return err
		}
	}
	return t.quitWorkers(ctx)
}

// expected returns the totals of a key of the source.
func expected(key, position int64) (want total) {
	for event := cmp.Or(key, sourceKeys); event <= position; event += sourceKeys {
		want.N++
		want.Total += event
	}
	return want
}

func (t *trial) check(ctx context.Context) error {
	position, err1 := t.position(ctx)
	totals, err2 := t.db.totals(ctx)
	if err := cmp.Or(err1, err2); err != nil {
		return err
	}
	var wrong []error
	for key := range int64(sourceKeys) {
		name := fmt.Sprint(key)
		got, want := totals[name], expected(key, position)
		differs := got.N != want.N || got.Total != want.Total
		mayBeLost := t.losesState && name == rejectedKey && got.N < want.N
		if differs && !mayBeLost {
			wrong = append(wrong, fmt.Errorf("the key %s is %+v at position %d, want %+v", name, got, position, want))
		}
	}
	for _, w := range t.started {
		for _, run := range w.runs {
			if got := totals[run.key]; (got.N < run.flushed.Load() || got.Total != got.N*(got.N+1)/2) && !t.losesState {
				wrong = append(wrong, fmt.Errorf("the key %s is %+v, want the first %d events or more", run.key, got, run.flushed.Load()))
			}
		}
	}
	writes := int64(0)
	bound := int64(time.Since(t.began)/t.every) + int64(t.earlyEnds)
	for _, row := range totals {
		writes = max(writes, row.Writes)
	}
	t.Notef("%d events, at most %d writes per key of %d allowed", position, writes, bound)
	if writes > bound {
		wrong = append(wrong, errors.New("a key was written too often"))
	}
	return errors.Join(wrong[:min(len(wrong), 5)]...)
}

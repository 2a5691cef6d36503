//go:build unix

// Package mixing mixes up clusters, databases, tables, names and files at random, between crashes and restores. Each
// event must be stored once in its own table, or an error must name the cause.
//
// Two sites each have a cluster, a database of SQLite, aggregators, and records behind sqlguard. A seed shuffles the
// [steps], and picks their sites, aggregators, clients and files. A right step must not be refused. A wrong step must
// be, with its cause. It then returns to the right set-up, or runs the command in the error. After each refusal and each
// step, all tables must hold exactly what the model says.
//
// "make test-processes" runs one seed. "make mixups" runs more, and verifies that the test fails without any one check.
//
//	mixing.go          the steps and their order
//	model.go           the events, and the tables that must hold them
//	site.go            the clusters, and phononctl
//	worker.go          the workers' processes
//	counting.go        the right use of an aggregator
//	recording.go       the right use of sqlguard
//	steps_*.go         the steps
package mixing

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// step does something at a site. It leaves every event of that site stored.
type step struct {
	name string
	take func(*run, *site)
}

// Each seed takes all steps, so that any seed finds a missing check.
var steps = []step{
	{"rotation", (*run).rotateLog},
	{"rotation", (*run).rotateLog},
	{"killed worker", (*run).killWorker},
	{"killed worker", (*run).killWorker},
	{"crash", (*run).crash},
	{"restore", (*run).restore},
	{"deferred rows", (*run).restoreDeferredRows},
	{"restored record", (*run).restoreOvertakenRecord},
	{"recovery", (*run).recoverAndUseLostSide},
	{"rebuild", (*run).rebuild},
	{"practice restore", (*run).practiceRestore},
	{"other cluster's aggregator", (*run).countFromOtherCluster},
	{"other cluster's records", (*run).recordFromOtherCluster},
	{"test database", (*run).useTestDatabase},
	{"old database", (*run).useOldDatabase},
	{"other table", (*run).nameOtherTable},
	{"renamed table", (*run).renameTable},
	{"other name", (*run).renameAggregator},
	{"other file", (*run).readOtherFile},
	{"same header", (*run).readFileWithSameHeader},
	{"late start", (*run).startLate},
	{"skip ahead", (*run).skipAhead},
}

// Programs are those that a run starts.
type Programs struct {
	Server, Ctl string
	Worker      *rig.Program
	ServerEnv   []string // further variables of the nodes, as NAME=VALUE
}

// Build builds the programs of this checkout in dir. The flags are build flags of the server.
func Build(ctx context.Context, dir string, flags ...string) (p Programs, err error) {
	if p.Server, err = proctest.Build(ctx, dir, flags...); err != nil {
		return p, err
	}
	if p.Ctl, err = proctest.BuildPhononctl(ctx, dir); err != nil {
		return p, err
	}
	checkout, err := rig.OpenVersion(ctx, "", dir)
	if err != nil {
		return p, err
	}
	p.Worker, err = checkout.BuildWorker(ctx)
	return p, err
}

// Failure says in which step a seed has failed.
type Failure struct {
	Seed    uint64
	Step    string
	Err     error
	History string // the steps so far, and the end of the workers' log
}

func (f *Failure) Error() string {
	return fmt.Sprintf("seed %d, step %q: %v\n%s", f.Seed, f.Step, f.Err, f.History)
}

// ErrViolation is wrapped by a [Failure] of the product's guarantee, as opposed to a timeout or a failed command.
var ErrViolation = errors.New("violation")

// run is the state of one seed. Its methods end it by [run.must], so that a step reads as the list of what it does.
type run struct {
	Programs
	ctx    context.Context
	random *rand.Rand
	dir    string
	log    *os.File // the workers' standard error

	sites     []*site
	databases []*database
	serial    int // the last number in a name or a key

	began    time.Time
	step     string
	history  strings.Builder
	cleanups []func()
}

// Run runs a seed in the empty directory dir, and returns its history. The error is a [Failure].
func Run(ctx context.Context, p Programs, seed uint64, dir string) (history string, err error) {
	r := &run{Programs: p, ctx: ctx, random: rand.New(rand.NewPCG(seed, 0)), dir: dir, began: time.Now()}
	defer func() {
		for _, cleanup := range slices.Backward(r.cleanups) {
			cleanup()
		}
		switch stop := recover().(type) {
		case nil:
		case abort:
			err = &Failure{Seed: seed, Step: r.step, Err: stop.err, History: r.history.String() + r.logTail()}
		default:
			panic(stop)
		}
	}()

	r.step = "start"
	r.log, err = os.Create(filepath.Join(dir, "workers.log"))
	r.must(err)
	defer r.log.Close()
	r.sites = []*site{r.newSite(), r.newSite()}
	for _, i := range r.random.Perm(len(steps)) {
		r.take(steps[i], pick(r, r.sites))
	}
	for _, s := range r.sites {
		r.take(step{"end", (*run).useAll}, s)
	}
	return r.history.String(), nil
}

func (r *run) take(s step, at *site) {
	r.step = s.name
	fmt.Fprintf(&r.history, "%.1f s: %s, at %s\n", time.Since(r.began).Seconds(), s.name, at.name)
	s.take(r, at)
	r.checkTables()
}

// abort is the value of the panic that ends a run.
type abort struct{ err error }

func (r *run) must(err error) {
	if err != nil {
		panic(abort{err})
	}
}

func (r *run) violation(format string, args ...any) {
	r.must(fmt.Errorf("%w: %s", ErrViolation, fmt.Sprintf(format, args...)))
}

func (r *run) await(cond func() error) {
	r.must(proctest.Poll(r.ctx, proctest.Timeout, 50*time.Millisecond, cond))
}

// notef adds a line to the history.
func (r *run) notef(format string, args ...any) {
	fmt.Fprintf(&r.history, "    %.180s\n", fmt.Sprintf(format, args...))
}

func (r *run) logTail() string {
	text, _ := os.ReadFile(filepath.Join(r.dir, "workers.log")) // the failure may be that it is missing
	return "--- the workers' log\n" + string(text[max(0, len(text)-2000):])
}

func pick[T any](r *run, choices []T) T { return choices[r.random.IntN(len(choices))] }

func (r *run) coin() bool { return r.random.IntN(2) == 0 }

// newName returns a name that nothing else has.
func (r *run) newName(prefix string) string {
	r.serial++
	return fmt.Sprint(prefix, r.serial)
}

package sim

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"phonond/cluster/test/sim/owners"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/replay"
	"phonond/scripts/lab/history/suite"
)

var (
	seeds     = flag.Int("seeds", 6, "how many seeds to run")
	first     = flag.Uint64("first", 1, "the first seed; the others follow")
	duration  = flag.Duration("for", 0, "run seeds for this long, instead of -seeds")
	again     = flag.Int("again", 1, "how often to run each seed; with exact replay, the traces must be equal")
	keepGoing = flag.Bool("keep-going", false, "continue after a violation")
	kinds     = flag.String("faults", "", "only these fault kinds, separated by commas")
	store     = flag.String("store", "", "only this log store: auto, bolt or wal")
	shape     = flag.String("shape", "", "only this topology, as nodes per region, such as 2+2")
	workload  = flag.String("workload", "", "only this workload: commands, or any of "+strings.Join(modelWorkloads, ","))
	keep      = flag.String("keep", "", "only these faults and clients, as the shrinker names them")
	sign      = flag.String("sign", "", "in the search for a planted defect, skip the seeds whose violation does not match this regular expression")
	shrinks   = flag.Int("shrink", 60, "with exact replay, how many runs may be spent on shrinking the first failure")
	inTurn    = flag.Bool("in-turn", false, "run seeds one at a time, so that the first failing seed is meaningful")
	one       = flag.Bool("one", false, "run the first seed in this process and print its result; used for child processes")
	exact     = flag.Bool("exact", false, "fail if the binary lacks exact replay")
)

func options(seed uint64) Options {
	list := func(s *string) []string { return strings.Fields(strings.ReplaceAll(*s, ",", " ")) }
	return Options{Seed: seed, Faults: list(kinds), Store: *store, Shape: *shape, Workloads: list(workload), Keep: list(keep)}
}

// resultMark prefixes the line in which a child process reports its result.
const resultMark = "RESULT "

const (
	// seedTimeout is the time limit for one run on an idle machine. A run normally takes a few seconds.
	seedTimeout = 2 * time.Minute
	// quitTimeout is how long a process may take to print its stacks after SIGQUIT.
	quitTimeout = 10 * time.Second
)

// TestSeeds runs each seed in its own process, so that even a crash does not affect the next seed.
func TestSeeds(t *testing.T) {
	if *one {
		report := func(res Result) {
			if res.Violation == "" && *again == 1 {
				res.Log = ""
			}
			line, _ := json.Marshal(res) // a Result has no value that JSON lacks
			fmt.Printf("%s%s\n", resultMark, line)
		}
		report(Run(t, options(*first), func(res Result) { report(res); os.Exit(1) }))
		return
	}
	if !replay.Exact && !seedsRequested() {
		t.Skip(`without exact replay, a failure could not be repeated: run "make sim"`)
	}
	if _, err := makePlan(options(*first)); err != nil {
		t.Fatal(err)
	} else if flag.NArg() > 0 || !regexp.MustCompile(`^([cf]\d+(,|$))*$`).MatchString(*keep) {
		t.Fatalf("bad arguments %q or -keep=%s: separate the items of a list by commas, as in c1,f2", flag.Args(), *keep)
	} else if *exact && !replay.Exact {
		t.Fatal("this binary was built without exact replay")
	}
	sweepDisks()
	start := time.Now()
	total := tally{sum: Result{Faults: map[string]int{}, Witnessed: map[string]int{}}}
	jobs := make(chan uint64)
	var workers sync.WaitGroup
	parallel := runtime.GOMAXPROCS(0)
	if *inTurn {
		parallel = 1
	}
	for range parallel {
		workers.Go(func() {
			for seed := range jobs {
				if res := runRepeatedly(t.Context(), seed); res.Violation == "" || regexp.MustCompile(*sign).MatchString(res.Violation) {
					total.add(res)
				}
			}
		})
	}
	for n := 0; (*duration > 0 || n < *seeds) && (*duration == 0 || time.Since(start) < *duration) && (*keepGoing || !total.failed()); n++ {
		jobs <- *first + uint64(n)
		if n%200 == 199 {
			fmt.Printf("%v: %s\n", time.Since(start).Round(time.Second), total.String())
		}
	}
	close(jobs)
	workers.Wait()
	fmt.Printf("%s\nwall time %v on %d CPUs\n", total.String(), time.Since(start).Round(time.Second), parallel)
	if testing.CoverMode() != "" {
		fmt.Print(reached.report())
	}
	if total.failed() {
		if failure := total.failures[0]; replay.Exact && *shrinks > 0 && *keep == "" && failure.Parts != nil {
			small, parts := shrink(failure, *shrinks, func(parts string) Result {
				return runSeed(t.Context(), failure.Seed, parts, gcPercent)
			})
			fmt.Printf("shrunk from %d faults and clients to %d:\n%s", len(failure.Parts), len(small.Parts), explain(small, parts))
		}
		t.Fatalf("seed %d: %.1500s", total.failures[0].Seed, total.failures[0].Violation) // again, for logs of which only the end is kept
	}
	if err := total.sum.Totals.Searches.Err(); err != nil {
		t.Error(err)
	}
	if total.runs == 0 {
		t.Error("no seed was run")
	} else if total.runs >= manySeeds && *workload+*keep+*kinds == "" {
		checkExercised(t, total.sum)
	}
}

// seedsRequested reports whether the command line says which seeds to run.
func seedsRequested() (requested bool) {
	flag.Visit(func(f *flag.Flag) { requested = requested || f.Name == "seeds" || f.Name == "first" || f.Name == "for" })
	return requested
}

// manySeeds is the number of seeds among which every workload runs.
const manySeeds = 100

// minLocalShare is the minimum fraction of reads of read-everywhere keys that must be served locally, over
// several seeds.
const minLocalShare = 0.1

// checkExercised fails if passing runs have not exercised what they check.
func checkExercised(t *testing.T, sum Result) {
	fewest := min(
		sum.Totals.Events, sum.Totals.Transactions,
		sum.Witnessed["logged"], sum.Witnessed["read"], sum.Witnessed["messages"], sum.Witnessed[aggregatedEvents],
		sum.Faults[persistent], sum.Faults[relayed], sum.Faults[triggeredFault],
	)
	if fewest == 0 {
		t.Error("a workload or check has never run")
	}
	if sum.Faults[disturbedRecovery] == 0 {
		t.Error("no recovery has met another fault")
	}
	if sum.Faults[recoveredLossless] == 0 {
		t.Error("no recovery has claimed that it loses nothing")
	}
	for _, what := range []string{owners.Sessions, owners.Reuses, owners.Adoptions, owners.Refusals} {
		if sum.Witnessed[what] == 0 {
			t.Errorf("the workload of package owners has had no %s", what)
		}
	}
	if float64(sum.LocalReads) <= minLocalShare*float64(sum.Totals.EverywhereReads) {
		t.Errorf("replicas served only %d of %d reads of everywhere keys", sum.LocalReads, sum.Totals.EverywhereReads)
	}
}

// runRepeatedly runs a seed as often as the flag -again says, each time with another pace of the garbage collector.
func runRepeatedly(ctx context.Context, seed uint64) Result {
	res := runSeed(ctx, seed, *keep, gcPercent)
	for n := 1; n < *again && res.Violation == ""; n++ {
		before := res
		res = runSeed(ctx, seed, *keep, 100/n)
		if replay.Exact && res.Trace != before.Trace {
			same := 0
			for same < min(len(res.Log), len(before.Log)) && res.Log[same] == before.Log[same] {
				same++
			}
			same = strings.LastIndex(res.Log[:same], "\n") + 1
			res.Parts = nil // no single run can show this, so it cannot be shrunk
			res.Violation += fmt.Sprintf("the run does not repeat: first\n%.400s\nand then\n%.400s", before.Log[same:], res.Log[same:])
		}
	}
	if res.Violation == "" && (*seeds == 1 || *again > 1) {
		fmt.Printf("seed %d: %s\ntrace %s\n", seed, res.Plan, res.Trace)
	}
	return res
}

// gcPercent makes collections rare, because a run is small.
const gcPercent = 400

// runSeed runs a seed in a child process. A crash or hang of that process is a violation.
func runSeed(ctx context.Context, seed uint64, keep string, gc int) Result {
	res := Result{Seed: seed}
	// The name has a fixed length, because paths appear in messages between nodes.
	disks := filepath.Join(tmpfsDir(), diskDir+rand.Text())
	defer os.RemoveAll(disks)
	cmd := exec.Command(os.Args[0], "-test.run=^TestSeeds$", "-test.timeout=0", "-one", fmt.Sprint("-first=", seed), fmt.Sprint("-again=", *again),
		"-faults="+*kinds, "-store="+*store, "-shape="+*shape, "-workload="+*workload, "-keep="+keep)
	if profile := filepath.Join(disks, "coverage"); testing.CoverMode() != "" {
		cmd.Args = append(cmd.Args, "-test.coverprofile="+profile)
		defer reached.add(profile)
	}
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "TZ=UTC", "TMPDIR="+disks, fmt.Sprint("GOGC=", gc))
	var output strings.Builder
	cmd.Stdout, cmd.Stderr = &output, &output
	err := os.Mkdir(disks, 0o700)
	if err == nil {
		err = await(ctx, cmd)
	}
	_, line, _ := strings.Cut(output.String(), resultMark)
	if err = cmp.Or(err, json.NewDecoder(strings.NewReader(line)).Decode(&res)); err != nil && res.Violation == "" {
		res.Violation, res.Log = fmt.Sprintf("the run failed: %v\n%.3000s", err, output.String()), output.String()
	}
	return res
}

// explain describes a failed run, and writes its logs to a file.
func explain(res Result, keep string) string {
	log := filepath.Join(os.TempDir(), fmt.Sprintf("phonond-sim-%d-%.6s.log", res.Seed, res.Trace))
	if err := os.WriteFile(log, []byte(res.Log), 0o600); err != nil {
		log = err.Error()
	}
	return fmt.Sprintf("seed %d: %s\ntrace %s\nVIOLATION %s\nlast events:\n%sall logs: %s\nrepeat with: %s\n",
		res.Seed, res.Plan, res.Trace, res.Violation, res.Events, log, command(res.Seed, keep))
}

// await runs a process. On timeout it makes the process print its stacks.
func await(ctx context.Context, cmd *exec.Cmd) error {
	p, err := proctest.StartProcess(cmd)
	if err != nil {
		return err
	}
	pace, began := proctest.SlowdownOf(cmd.Process.Pid), time.Now()
	for ctx.Err() == nil && time.Since(began) < pace.Stretch(seedTimeout) {
		select {
		case <-p.Done():
			if p.Code() != 0 {
				return errors.New(cmd.ProcessState.String())
			}
			return nil
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
	cmd.Process.Signal(syscall.SIGQUIT) // the process may have exited already
	select {
	case <-p.Done():
	case <-time.After(quitTimeout):
		err = p.Kill()
	}
	return errors.Join(fmt.Errorf("livelock or deadlock: no end within %v (scaled for load)", seedTimeout), err)
}

// command returns the command that reruns a seed with the same settings.
func command(seed uint64, keep string) string {
	c := fmt.Sprint("make sim SEED=", seed)
	if *kinds != "" {
		c += " FAULTS=" + *kinds
	}
	if testing.CoverMode() != "" { // another binary has other traces
		c += " COVER=1"
	}
	if *again > 1 {
		c += fmt.Sprint(" AGAIN=", *again)
	}
	var only []string
	for _, f := range []struct{ name, value string }{{"-store", *store}, {"-shape", *shape}, {"-workload", *workload}, {"-keep", keep}} {
		if f.value != "" {
			only = append(only, f.name+"="+f.value)
		}
	}
	if only != nil {
		c += " ONLY='" + strings.Join(only, " ") + "'"
	}
	return c
}

// diskDir is the name prefix of the directories for disks.
const diskDir = "phonond-sim-"

// tmpfsDir returns a directory in memory if there is one. Disk faults are simulated, so a real disk would only
// cost time.
func tmpfsDir() string {
	const shared = "/dev/shm"
	if info, err := os.Stat(shared); err == nil && info.IsDir() {
		return shared
	}
	return os.TempDir()
}

// sweepDisks removes directories left by killed runs. No run takes an hour, however busy the machine is.
func sweepDisks() {
	left, err := filepath.Glob(filepath.Join(tmpfsDir(), diskDir+"*"))
	if err != nil {
		return
	}
	for _, d := range left {
		if info, err := os.Stat(d); err == nil && info.IsDir() && time.Since(info.ModTime()) > time.Hour {
			os.RemoveAll(d)
		}
	}
}

// tally accumulates the results of several seeds.
type tally struct {
	mu       sync.Mutex
	runs     int
	sum      Result
	failures []Result
}

func (y *tally) add(r Result) {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.runs++
	y.sum.Totals.Add(r.Totals)
	y.sum.Virtual += r.Virtual
	y.sum.LocalReads += r.LocalReads
	y.sum.Recovery = max(y.sum.Recovery, r.Recovery)
	for name, n := range r.Faults {
		y.sum.Faults[name] += n
	}
	for how, n := range r.Witnessed {
		y.sum.Witnessed[how] += n
	}
	if r.Violation != "" {
		y.failures = append(y.failures, r)
		fmt.Println(explain(r, *keep))
	}
}

func (y *tally) failed() bool {
	y.mu.Lock()
	defer y.mu.Unlock()
	return len(y.failures) > 0
}

func (y *tally) String() string {
	y.mu.Lock()
	defer y.mu.Unlock()
	return fmt.Sprintf("%d seeds, %d violations, %.1f hours of virtual time, slowest recovery %v, at least %d local reads; faults: %s\nwitness: %s\n%v",
		y.runs, len(y.failures), y.sum.Virtual.Hours(), y.sum.Recovery.Round(10*time.Millisecond), y.sum.LocalReads,
		suite.FormatCounts(y.sum.Faults), suite.FormatCounts(y.sum.Witnessed), y.sum.Totals)
}

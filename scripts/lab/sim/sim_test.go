package sim

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/history/suite"
)

var (
	seeds    = flag.Int("seeds", 6, "how many seeds to run")
	first    = flag.Uint64("first", 1, "the first seed; the others follow")
	duration = flag.Duration("for", 0, "run seeds for this long, instead of -seeds")
	again    = flag.Int("again", 1, "how often to run each seed")
	keep     = flag.Bool("keep-going", false, "continue after a violation")
	kinds    = flag.String("faults", "", "only these fault kinds, separated by commas")
	store    = flag.String("store", "", "only this log store: bolt or wal")
	shape    = flag.String("shape", "", "only this topology, as nodes per region, such as 2+2")
	workload = flag.String("workload", "", "\"order\" runs only the list-append transactions")
	inTurn   = flag.Bool("in-turn", false, "run seeds one at a time, so that the first failing seed is meaningful")
	one      = flag.Bool("one", false, "run the first seed in this process and print its result; used for child processes")
	dir      = flag.String("dir", "", "with -one, the directory for the disks")
)

// resultMark prefixes the line in which a child process reports its result.
const resultMark = "RESULT "

const (
	// seedTimeout is the time limit for one run on an idle machine. A run normally takes about ten seconds.
	seedTimeout = 2 * time.Minute
	// quitTimeout is how long a process may take to print its stacks after SIGQUIT.
	quitTimeout = 10 * time.Second
)

// TestSeeds runs each seed in its own process, so that even a crash does not affect the next seed.
func TestSeeds(t *testing.T) {
	if *one {
		runOne(t)
		return
	}
	sweepDisks()
	start := time.Now()
	total := tally{faults: map[string]int{}}
	jobs := make(chan uint64)
	var workers sync.WaitGroup
	parallel := runtime.GOMAXPROCS(0)
	if *inTurn {
		parallel = 1
	}
	for range parallel {
		workers.Go(func() {
			for seed := range jobs {
				total.add(runSeed(t.Context(), seed))
			}
		})
	}
	for n := 0; (*duration > 0 || n < *seeds) && (*duration == 0 || time.Since(start) < *duration) && (*keep || total.failed() == 0); n++ {
		for range *again {
			jobs <- *first + uint64(n)
		}
		if n%200 == 199 {
			fmt.Printf("%v: %s\n", time.Since(start).Round(time.Second), total.String())
		}
	}
	close(jobs)
	workers.Wait()
	fmt.Printf("%s\nwall time %v on %d CPUs\n", total.String(), time.Since(start).Round(time.Second), parallel)
	for _, text := range total.violations {
		t.Error(text)
	}
	if err := total.sum.Totals.Searches.Err(); err != nil {
		t.Error(err)
	}
	if total.runs == 0 {
		t.Error("no seed was run")
	} else if total.failed() == 0 {
		checkCoverage(t, total.sum, *seeds > 1 || *duration > 0)
	}
}

// minLocalShare is the minimum fraction of reads of read-everywhere keys that must be served locally, over
// several seeds.
const minLocalShare = 0.1

// checkCoverage fails if passing runs have not exercised what they check. One seed may have no local reads.
func checkCoverage(t *testing.T, sum Result, several bool) {
	if sum.Totals.Events == 0 && *workload == "" {
		t.Error("no event was merged")
	}
	if sum.Totals.Transactions == 0 {
		t.Error("no list-append transaction was answered")
	}
	if several && float64(sum.LocalReads) <= minLocalShare*float64(sum.Totals.EverywhereReads) {
		t.Errorf("replicas served only %d of %d reads of everywhere keys", sum.LocalReads, sum.Totals.EverywhereReads)
	}
}

// runOne runs the first seed in this process.
func runOne(t *testing.T) {
	var only []string
	if *kinds != "" {
		only = strings.Split(*kinds, ",")
	}
	line, err := json.Marshal(Run(t, Options{Seed: *first, Faults: only, Store: *store, Shape: *shape, Workload: *workload, Dir: *dir}))
	if err != nil {
		t.Fatal(err)
	}
	fmt.Printf("%s%s\n", resultMark, line)
}

// runSeed runs a seed in a child process with GOMAXPROCS=1, which makes reruns more alike.
func runSeed(ctx context.Context, seed uint64) (Result, string) {
	res := Result{Seed: seed}
	disks, err := os.MkdirTemp(tmpfsDir(), diskDir)
	if err != nil {
		return res, err.Error()
	}
	defer os.RemoveAll(disks)
	cmd := exec.Command(os.Args[0], "-test.run=^TestSeeds$", "-test.timeout=0", "-one", fmt.Sprint("-first=", seed),
		"-faults="+*kinds, "-store="+*store, "-shape="+*shape, "-workload="+*workload, "-dir="+disks)
	// TMPDIR keeps the data directories in memory. A run is small, so GOGC makes collections rare.
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "TMPDIR="+disks, "GOGC=400")
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	p, err := proctest.StartProcess(cmd)
	if err != nil {
		return res, err.Error()
	}
	ended, err := await(ctx, cmd, p)
	if err != nil {
		return res, err.Error()
	}
	out := output.Bytes()
	lines := bufio.NewScanner(bytes.NewReader(out))
	lines.Buffer(nil, len(out)+1)
	for lines.Scan() {
		if text, ok := strings.CutPrefix(lines.Text(), resultMark); ok {
			if err := json.Unmarshal([]byte(text), &res); err != nil {
				return res, err.Error()
			}
		}
	}
	switch {
	case !ended:
		return res, fmt.Sprintf("VIOLATION seed %d did not finish within %v (scaled for load): livelock or deadlock; %s", seed, seedTimeout, saveOutput(seed, out))
	case p.Code() != 0:
		return res, fmt.Sprintf("seed %d: %v; %s\n%s\n%s", seed, cmd.ProcessState, saveOutput(seed, out), res.String(), tail(out))
	case len(res.Violations) > 0:
		output := res.Log
		res.Log = ""
		return res, fmt.Sprintf("%s\n%s", res.String(), saveOutput(seed, []byte(output)))
	}
	return res, ""
}

// saveOutput writes the output of a run to a file, and returns a text with the file name and the command that
// repeats the run.
func saveOutput(seed uint64, output []byte) string {
	log := filepath.Join(os.TempDir(), fmt.Sprintf("phonond-sim-%d.log", seed))
	if err := os.WriteFile(log, output, 0o600); err != nil {
		log = err.Error()
	}
	return fmt.Sprintf("output: %s; rerun with: %s", log, command(seed))
}

// await waits for a process to exit. On timeout it makes the process print its stacks, and returns false.
func await(ctx context.Context, cmd *exec.Cmd, p *proctest.Process) (ended bool, err error) {
	pace, began := proctest.SlowdownOf(cmd.Process.Pid), time.Now()
	for ctx.Err() == nil && time.Since(began) < pace.Stretch(seedTimeout) {
		select {
		case <-p.Done():
			return true, nil
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
	cmd.Process.Signal(syscall.SIGQUIT) // the process may have exited already
	select {
	case <-p.Done():
		return false, nil
	case <-time.After(quitTimeout):
		return false, p.Kill()
	}
}

// command returns the command that reruns a seed with the same settings.
func command(seed uint64) string {
	c := fmt.Sprint("make sim SEED=", seed)
	if *kinds != "" {
		c += " FAULTS=" + *kinds
	}
	var only []string
	for _, f := range []struct{ name, value string }{{"-store", *store}, {"-shape", *shape}, {"-workload", *workload}} {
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

// tail returns the end of the output of a process.
func tail(out []byte) []byte {
	const most = 30_000
	return out[max(0, len(out)-most):]
}

// tally accumulates the results of several seeds.
type tally struct {
	mu         sync.Mutex
	runs       int
	virtual    time.Duration
	sum        Result
	worst      time.Duration
	faults     map[string]int
	violations []string
}

func (y *tally) add(r Result, violation string) {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.runs++
	y.virtual += r.Virtual
	y.sum.Totals.Add(r.Totals)
	y.sum.LocalReads += r.LocalReads
	y.worst = max(y.worst, r.Recovery)
	for name, n := range r.Faults {
		y.faults[name] += n
	}
	if violation != "" {
		y.violations = append(y.violations, violation)
		fmt.Println(violation)
	}
}

func (y *tally) failed() int {
	y.mu.Lock()
	defer y.mu.Unlock()
	return len(y.violations)
}

func (y *tally) String() string {
	y.mu.Lock()
	defer y.mu.Unlock()
	return fmt.Sprintf("%d runs, %d violations, %.1f hours of virtual time, slowest recovery %v, at least %d local reads; faults: %s\n%v",
		y.runs, len(y.violations), y.virtual.Hours(), y.worst.Round(10*time.Millisecond), y.sum.LocalReads, suite.FormatCounts(y.faults), y.sum.Totals)
}

// Package mutationtest_test builds the product with each defect of package defects, and verifies that the defect is
// detected.
package mutationtest_test

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"phonond/cluster/test/sim/defects"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/replay"
)

var planted = flag.String("planted", "^dedup-off$", "plant the defects whose names match this regular expression")

var (
	// seed and round match the seed or round in which the defect was detected. Both count from 1.
	seed  = regexp.MustCompile(`(?m)^seed (\d+)`)
	round = regexp.MustCompile(`VIOLATION: round (\d+)`)
	step  = regexp.MustCompile(`VIOLATION in (\w+ \d+)`)
	// found matches the text of the violation.
	found = regexp.MustCompile(`(?m)VIOLATION:? (.*)$`)
)

// TestPlantedDefectsAreDetected activates each defect in turn, and prints a table of the seeds needed to detect it.
func TestPlantedDefectsAreDetected(t *testing.T) {
	which := regexp.MustCompile(*planted)
	selected := slices.DeleteFunc(slices.Clone(defects.All), func(d defects.Defect) bool { return !which.MatchString(d.Name) })
	if len(selected) == 0 {
		t.Fatalf("no defect matches %s", *planted)
	}
	env := append(os.Environ(), "GOFLAGS="+os.Getenv("GOFLAGS")+" "+overlay(t, false))
	sim := filepath.Join(t.TempDir(), "sim.test")
	build := exec.Command("go", "test", "-c", "-vet=off", overlay(t, true), "-o", sim, proctest.Package("cluster/test/sim"))
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the simulation: %v\n%s", err, out)
	}
	fmt.Println("| defect | seeds | seconds | first violation |\n|---|---|---|---|")
	for _, d := range selected {
		t.Run(d.Name, func(t *testing.T) {
			if d.Chaos == nil { // only simulations run in parallel: the chaos test runs in real time and needs all CPUs
				t.Parallel()
			}
			d.Sign = cmp.Or(d.Sign, defects.Anomaly)
			search, number := find(d, sim)
			search.Env = append(slices.Clone(env), defects.Variable+"="+d.Name)
			start := time.Now()
			out, err := search.CombinedOutput()
			if err == nil {
				t.Fatalf("defect not detected (%s):\n%s", d.What, tail(out))
			}
			sign, when := found.FindSubmatch(out), number.FindSubmatch(out)
			if sign == nil || when == nil || !regexp.MustCompile(d.Sign).Match(sign[1]) {
				t.Fatalf("defect caused an unexpected failure (%s):\n%s", d.What, tail(out))
			}
			fmt.Printf("| %s | %s | %.0f | %.140s |\n", d.What, when[1], time.Since(start).Seconds(), sign[1])
		})
	}
}

// tail returns the end of the output of a process.
func tail(out []byte) []byte { return out[max(0, len(out)-30_000):] }

// find returns the command that must detect d, and a regular expression for the seed or round in its output.
func find(d defects.Defect, sim string) (*exec.Cmd, *regexp.Regexp) {
	if d.Chaos != nil {
		return exec.Command("go", append([]string{"run", proctest.Package("scripts/lab"), "torture"}, d.Chaos...)...), round
	}
	if d.Test != nil {
		return exec.Command("go", slices.Concat([]string{"test", "-count=1", "-vet=off", proctest.Package(d.Test[0])}, d.Test[1:])...), step
	}
	return exec.Command(sim, "-test.run=^TestSeeds$", "-test.timeout=0", "-seeds=500", "-in-turn", "-shrink=0",
		"-sign="+d.Sign, "-faults="+d.Faults, "-workload="+d.Workload), seed
}

// overlay returns the flag that makes the go command build all defects into the product. Planting all of
// them, whichever are selected, lets runs share the build cache.
func overlay(t *testing.T, exact bool) string {
	t.Helper()
	files, err := defects.Plant("../../../..", defects.All)
	if err != nil {
		t.Fatal(err)
	}
	if exact {
		runtime, err := replay.Overlay("../../../..")
		maps.Copy(files, runtime)
		if err != nil {
			t.Log("running without exact replay:", err)
		}
	}
	flag, err := replay.Write(t.TempDir(), files)
	if err != nil {
		t.Fatal(err)
	}
	return flag
}

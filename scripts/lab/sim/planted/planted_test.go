// Package planted_test builds the product with each defect of package defects, and verifies that the defect is
// detected.
package planted_test

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/sim/defects"
)

var planted = flag.String("planted", "^dedup-off$", "plant the defects whose names match this regular expression; . takes hours")

var (
	// seed and round match the seed or round in which the defect was detected. Both count from 1.
	seed  = regexp.MustCompile(`(?m)^(?:VIOLATION )?seed (\d+)`)
	round = regexp.MustCompile(`VIOLATION: round (\d+)`)
	// found matches the text of the violation.
	found = regexp.MustCompile(`(?m)VIOLATION:? (.*)$`)
)

// TestPlantedDefectsAreDetected builds each defect into the product and prints a table of the seeds needed to
// detect it.
func TestPlantedDefectsAreDetected(t *testing.T) {
	which, matched := regexp.MustCompile(*planted), false
	fmt.Println("| defect | seeds | seconds | first violation |\n|---|---|---|---|")
	for _, d := range defects.All {
		if !which.MatchString(d.Name) {
			continue
		}
		matched = true
		t.Run(d.Name, func(t *testing.T) {
			if d.Chaos == nil { // the chaos test runs in real time and needs the CPUs to itself
				t.Parallel()
			}
			search, number := find(t, d)
			start := time.Now()
			out, err := search.CombinedOutput()
			if err == nil {
				t.Fatalf("defect not detected (%s):\n%s", d.What, tail(out))
			}
			sign, when := found.FindSubmatch(out), number.FindSubmatch(out)
			if sign == nil || when == nil || !regexp.MustCompile(d.Sign).Match(sign[1]) {
				t.Fatalf("defect caused an unexpected failure (%s):\n%s", d.What, tail(out))
			}
			fmt.Printf("| %s | %s | %.0f | %s |\n", d.What, when[1], time.Since(start).Seconds(), shorten(string(sign[1])))
		})
	}
	if !matched {
		t.Errorf("no defect matches %s", *planted)
	}
}

// tail returns the end of the output of a process.
func tail(out []byte) []byte { return out[max(0, len(out)-30_000):] }

func shorten(s string) string {
	const most = 140
	if len(s) > most {
		return s[:most] + "..."
	}
	return s
}

// find returns the command that must detect d, and a regular expression for the seed or round in its output.
func find(t *testing.T, d defects.Defect) (*exec.Cmd, *regexp.Regexp) {
	t.Helper()
	overlay := overlay(t, d)
	if d.Chaos != nil {
		cmd := exec.Command("go", append([]string{"run", proctest.Package("scripts/lab"), "torture"}, d.Chaos...)...)
		cmd.Env = append(os.Environ(), "GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+overlay)
		return cmd, round
	}
	program := filepath.Join(t.TempDir(), "sim.test")
	if out, err := exec.Command("go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", program, proctest.Package("scripts/lab/sim")).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return exec.Command(program, "-test.run=^TestSeeds$", "-test.timeout=0", fmt.Sprint("-seeds=", d.MaxSeeds), "-in-turn", "-faults="+d.Faults, "-workload="+d.Workload), seed
}

// overlay writes the overlay file that makes the go command build d into the product.
func overlay(t *testing.T, d defects.Defect) string {
	t.Helper()
	file, text, err := d.Plant("../../../..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	changed, overlay := filepath.Join(dir, d.Name+".go"), filepath.Join(dir, "overlay.json")
	list, err := json.Marshal(map[string]map[string]string{"Replace": {file: changed}})
	if err = errors.Join(err, os.WriteFile(changed, []byte(text), 0o600), os.WriteFile(overlay, list, 0o600)); err != nil {
		t.Fatal(err)
	}
	return overlay
}

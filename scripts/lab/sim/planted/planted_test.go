// Package planted_test has the test that plants defects in the product. It compiles the product for each.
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
	// seed and round match the number of the seed or round in which the rig found the defect. Both
	// count from 1.
	seed  = regexp.MustCompile(`(?m)^(?:VIOLATION )?seed (\d+)`)
	round = regexp.MustCompile(`the history of round (\d+)`)
	// found matches the text of the violation.
	found = regexp.MustCompile(`(?m)VIOLATION:? (.*)$`)
)

// TestPlantedDefectsAreFound compiles each defect into the product, and counts the seeds until the
// rig finds it. It prints a table.
func TestPlantedDefectsAreFound(t *testing.T) {
	which, matched := regexp.MustCompile(*planted), false
	fmt.Println("| defect | seeds | seconds | first sign |\n|---|---|---|---|")
	for _, d := range defects.All {
		if !which.MatchString(d.Name) {
			continue
		}
		matched = true
		t.Run(d.Name, func(t *testing.T) {
			if d.Torture == nil { // torture runs in real time and needs the processors for itself
				t.Parallel()
			}
			search, number := find(t, d)
			start := time.Now()
			out, err := search.CombinedOutput()
			if err == nil {
				t.Fatalf("%s was not found:\n%s", d.What, tail(out))
			}
			sign, when := found.FindSubmatch(out), number.FindSubmatch(out)
			if sign == nil || when == nil || !regexp.MustCompile(d.Sign).Match(sign[1]) {
				t.Fatalf("%s broke the rig itself, or something else is wrong:\n%s", d.What, tail(out))
			}
			fmt.Printf("| %s | %s | %.0f | %s |\n", d.What, when[1], time.Since(start).Seconds(), shorten(string(sign[1])))
		})
	}
	if !matched {
		t.Errorf("no defect is called %s", *planted)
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

// find returns the program that has to find the defect, and the expression for the number of
// seeds or rounds in its output.
func find(t *testing.T, d defects.Defect) (*exec.Cmd, *regexp.Regexp) {
	t.Helper()
	overlay := overlay(t, d)
	if d.Torture != nil {
		cmd := exec.Command("go", append([]string{"run", proctest.Package("scripts/lab"), "torture"}, d.Torture...)...)
		cmd.Env = append(os.Environ(), "GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+overlay)
		return cmd, round
	}
	program := filepath.Join(t.TempDir(), "sim.test")
	if out, err := exec.Command("go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", program, proctest.Package("scripts/lab/sim")).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return exec.Command(program, "-test.run=^TestSeeds$", "-test.timeout=0", fmt.Sprint("-seeds=", d.Most), "-in-turn", "-faults="+d.Faults, "-workload="+d.Workload), seed
}

// overlay writes the file that makes the go command compile the defect in.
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

package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
)

var (
	tableSample = flag.Int("table.sample", 1,
		"TestLongOperationsSurviveFaults: cases for each operation and kind of fault; 0 for the whole table")
	tableSeed = flag.Uint64("table.seed", 1,
		"TestLongOperationsSurviveFaults: chooses the sample, and the cases in which phononctl is killed")
)

// matrixCase is one cell of the test matrix.
type matrixCase struct {
	step  int // the step at which to inject the fault, from 1; 0 for a run without a fault
	fault fault
	kill  bool // kill phononctl at the step, rather than let it continue under the fault
	// choice selects which command suggested by phononctl status to run first, modulo their number.
	choice int
}

// tally counts the cases of the test matrix.
type tally struct {
	sync.Mutex
	cells, cases, failed, repaired int
	outcomes                       map[outcome]int
}

// TestLongOperationsSurviveFaults runs each long operation against a cluster in virtual time, injects a fault at one of
// its steps, and then runs the advice that status prints. See [matrixHarness.runCase] for what is checked.
//
// By default it runs a sample. To repeat a case, give -table.sample 0, the same seed, and -run with its name up to the
// fault.
//
//test:long
func TestLongOperationsSurviveFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	n := &tally{outcomes: map[outcome]int{}}
	t.Cleanup(func() {
		fmt.Printf("operation table: %d cases of %d cells (operation × step × fault): %d forward, %d back, "+
			"%d abandoned, %d failed; %d waited for the repair of the fault\n",
			n.cases, n.cells, n.outcomes[forward], n.outcomes[back], n.outcomes[abandoned], n.failed, n.repaired)
	})
	for i, op := range matrixRows() {
		t.Run(op.name, func(t *testing.T) {
			steps := runMatrixCase(t, op, matrixCase{}).steps
			t.Logf("%d steps: %q", len(steps), steps)
			if t.Failed() {
				return
			}
			n.cells += len(steps) * len(faults)
			cases := allCases(len(steps))
			if *tableSample > 0 {
				cases = sample(cases, rand.New(rand.NewPCG(*tableSeed, uint64(i))))
			}
			for _, c := range cases {
				t.Run(fmt.Sprintf("step-%02d/%s", c.step, c.fault.name), func(t *testing.T) {
					alternatives := n.runCase(t, op, c)
					for c.choice = 1; *tableSample == 0 && c.choice < alternatives; c.choice++ {
						n.runCase(t, op, c)
					}
				})
			}
		})
	}
}

// runCase runs and counts a case. It returns the number of alternatives that status first suggested.
func (n *tally) runCase(t *testing.T, op operation, c matrixCase) (alternatives int) {
	t.Run(fmt.Sprint("choice-", c.choice), func(t *testing.T) {
		var r result
		defer func() {
			n.Lock()
			defer n.Unlock()
			n.cases++
			if t.Failed() {
				n.failed++
				return
			}
			n.outcomes[r.outcome]++
			if r.repaired {
				n.repaired++
			}
			t.Logf("%s; waited for the repair: %t", r.outcome, r.repaired)
			alternatives = r.alternatives
		}()
		r = runMatrixCase(t, op, c)
	})
	return alternatives
}

// allCases returns all cases of an operation. phononctl is killed in every other one, so each step and each
// fault is tested both ways.
func allCases(steps int) (cases []matrixCase) {
	for step := 1; step <= steps; step++ {
		for i, f := range faults {
			cases = append(cases, matrixCase{step: step, fault: f, kill: (uint64(step+i)+*tableSeed)%2 == 0})
		}
	}
	return cases
}

// sample returns some cases for each kind of fault.
func sample(all []matrixCase, rng *rand.Rand) (cases []matrixCase) {
	sampled := map[faultKind]int{}
	for _, i := range rng.Perm(len(all)) {
		if c := all[i]; sampled[c.fault.kind] < *tableSample {
			sampled[c.fault.kind]++
			c.choice = rng.IntN(6)
			cases = append(cases, c)
		}
	}
	return cases
}

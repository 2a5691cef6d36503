//go:build unix

package mutationtest_test

import (
	"errors"
	"regexp"
	"testing"

	"phonond/cluster/test/sim/defects"
	"phonond/scripts/harness/replay"
	"phonond/scripts/lab/e2e/exactlyonce/mixing"
)

// TestMixUpsFailWithoutAnyOneCheck runs the seed of "make test-processes" once for each check that is switched off.
func TestMixUpsFailWithoutAnyOneCheck(t *testing.T) {
	files, err := defects.Plant("../../../..", defects.Guards)
	if err != nil {
		t.Fatal(err)
	}
	overlay, err := replay.Write(t.TempDir(), files)
	if err != nil {
		t.Fatal(err)
	}
	programs, err := mixing.Build(t.Context(), t.TempDir(), overlay)
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range defects.Guards {
		if !regexp.MustCompile(*planted).MatchString(d.Name) {
			continue
		}
		t.Run(d.Name, func(t *testing.T) {
			t.Parallel()
			p := programs
			p.ServerEnv = []string{defects.Variable + "=" + d.Name}
			history, err := mixing.Run(t.Context(), p, 1, t.TempDir())
			failure, failed := errors.AsType[*mixing.Failure](err)
			switch {
			case !failed:
				t.Fatalf("defect not detected (%s):\n%s", d.What, history)
			case !errors.Is(failure.Err, mixing.ErrViolation) || !regexp.MustCompile(d.Sign).MatchString(failure.Step):
				t.Fatalf("defect caused an unexpected failure (%s): %v", d.What, err)
			}
			t.Logf("%s: %.200v", failure.Step, failure.Err)
		})
	}
}

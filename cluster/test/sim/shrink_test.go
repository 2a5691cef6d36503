package sim

import (
	"strings"
	"testing"
)

func TestShrinkKeepsWhatTheSameViolationNeeds(t *testing.T) {
	run := func(parts string) Result {
		res := Result{Parts: strings.Split(parts, ","), Violation: "after 1s: lost wakeup: another failure"}
		if strings.Contains(parts, "c1") && strings.Contains(parts, "f3") {
			res.Violation = "after 2s: applied twice: " + parts
		}
		return res
	}
	if _, parts := shrink(run("c0,c1,c2,c3,f1,f2,f3,f4,f0"), 60, run); parts != "c1,f3" {
		t.Errorf("shrunk to %q, want c1,f3", parts)
	}
}

//go:build unix

package rig

import (
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

func startShell(t *testing.T, script string, o WorkerOptions) *Worker {
	w, err := StartWorker(exec.Command("sh", "-c", script), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.Kill() })
	return w
}

func TestWorkerSeparatesNoticesFromRepliesAndReportsItsExit(t *testing.T) {
	var seen []string
	w := startShell(t, `read line; echo notice; echo "got $line"; exit 3`, WorkerOptions{
		Timeout: proctest.Timeout,
		Notice: func(line string) bool {
			seen = append(seen, line)
			return line == "notice"
		},
		OnExit: func(code int) { seen = append(seen, fmt.Sprint("code ", code)) },
	})
	if reply, err := w.Ask(t.Context(), "a", "b"); reply != "got a b" || err != nil {
		t.Errorf("reply = %q, %v", reply, err)
	}
	if _, err := w.Ask(t.Context(), "c"); !errors.Is(err, ErrExited) || !w.Exited() {
		t.Errorf("after the exit: %v, want ErrExited", err)
	}
	if want := []string{"notice", "got a b", "code 3"}; !slices.Equal(seen, want) {
		t.Errorf("the hooks saw %q, want %q", seen, want)
	}
	if err := w.AwaitExit(t.Context(), 0); err == nil {
		t.Error("AwaitExit took the code 3 for 0")
	}
}

func TestSilentWorkerCountsAsHung(t *testing.T) {
	w := startShell(t, "read first; read second", WorkerOptions{Timeout: time.Millisecond})
	if _, err := w.Ask(t.Context(), "first"); !errors.Is(err, ErrHung) {
		t.Errorf("Ask: %v, want ErrHung", err)
	}
	if err := w.AwaitExit(t.Context(), 0); !errors.Is(err, ErrHung) {
		t.Errorf("AwaitExit: %v, want ErrHung", err)
	}
}

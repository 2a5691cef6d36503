package chaos

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

func TestExitReasonComesFromLatestProcessLog(t *testing.T) {
	before := `{"level":"ERROR","msg":"fatal error; exiting","error":"input/output error"}` + "\n"
	for _, c := range []struct{ name, log, want string }{
		{name: "nothing", want: "nothing was logged"},
		{name: "no error", log: `{"level":"INFO","msg":"leading"}` + "\n", want: "nothing was logged"},
		{
			name: "an error",
			log: `{"level":"ERROR","msg":"a","error":"b"}` + "\n" +
				`{"level":"ERROR","msg":"c","error":"d"}` + "\nno JSON\n",
			want: "c: d",
		},
		{
			name: "an error after the fatal one",
			log: `{"level":"ERROR","msg":"fatal error; exiting","error":"it has hung"}` + "\n" +
				`{"level":"ERROR","msg":"a","error":"b"}`,
			want: "fatal error; exiting: it has hung",
		},
		{
			name: "a node that has left",
			log:  `{"level":"INFO","msg":"exiting after leaving the cluster","reason":"this node has left the cluster"}`,
			want: "exiting after leaving the cluster: this node has left the cluster",
		},
	} {
		file := filepath.Join(t.TempDir(), "log")
		if err := os.WriteFile(file, []byte(before+c.log), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := exitReason(file, int64(len(before))); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestSupervisorSendsSIGTERMOnlyOnce(t *testing.T) {
	k := &supervisor{}
	for _, step := range []struct {
		sig  syscall.Signal
		send bool
		why  string
	}{
		{syscall.SIGTERM, true, "terminated"},
		{syscall.SIGTERM, false, "terminated"},
		{syscall.SIGKILL, true, "killed"},
		{syscall.SIGTERM, false, "killed"},
	} {
		if send := k.noteSignal(step.sig); send != step.send || k.signalled != step.why {
			t.Errorf("%v: sent %v, recorded as %q; want %v, %q", step.sig, send, k.signalled, step.send, step.why)
		}
	}
}

func TestExitIsExpectedOnlyIfReasonMatchesFault(t *testing.T) {
	const (
		eio     = "fatal error; exiting: group a: writing the log in /d failed: input/output error"
		noStart = "failed to start node: /d/node.json: sync /d/node.json.tmp: input/output error"
		hangs   = "fatal error; exiting: group a: writing the log in /d has hung for 10s: the disk does not answer"
		noSpace = "fatal error; exiting: group a: trimming the log in /d failed: 1.wal: no space left on device"
	)
	for _, c := range []struct {
		impairments impairment
		why, reason string
		want        bool
	}{
		{failing, "", eio, true},
		{failing, "", noStart, true},
		{failing, "", hangs, false},
		{hung, "", hangs, true},
		{hung, "", eio, false},
		{stopped, "", hangs, true},
		{stopped, "", "nothing was logged", false},
		{full, "", noSpace, true},
		{full, "", eio, false},
		{slow, "", hangs, false},
		{disconnected, "", hangs, false},
		{slow, "terminated", lateStop + ": ", true},
		{slow, "", lateStop + ": ", false},
		{disconnected, "terminated", lateStop + ": ", false},
		{failing, "terminated", eio, true},
	} {
		h := fourNodes()
		h.impair("e1", c.impairments)
		for _, node := range []string{"e1", "w2"} {
			k := &supervisor{node: &proctest.Node{ID: node}, health: h}
			if want := c.want && node == "e1"; k.expected(c.why, c.reason) != want {
				t.Errorf("impairment %s, signal %q: expected(%q) = %v, want the opposite", c.impairments, c.why, c.reason, !want)
			}
		}
		h.recover("e1", c.impairments)
		if k := (&supervisor{node: &proctest.Node{ID: "e1"}, health: h}); k.expected(c.why, c.reason) != c.want {
			t.Errorf("impairment %s must still explain an exit just after it has ended", c.impairments)
		}
	}
}

func TestDiskFaultOnStoppedNodeHasNoEffect(t *testing.T) {
	h := fourNodes()
	s := &injection{harness: &harness{health: h}}
	k := &supervisor{node: &proctest.Node{ID: "e1"}, health: h}
	if err := s.trace(t.Context(), []*supervisor{k}, slow, "delay_enter=1ms", time.Millisecond); !errors.Is(err, errNoEffect) {
		t.Errorf("got the wrong error: %v", err)
	}
	if !h.isHealthy("e1") {
		t.Error("the node is still marked slow after trace returned")
	}
}

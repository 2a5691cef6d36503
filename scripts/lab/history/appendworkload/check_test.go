package appendworkload

import (
	"testing"
	"time"

	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/serial"
)

// at returns a transaction that is answered within a millisecond.
func at(second time.Duration, node string, ops ...serial.Op) *txn {
	return &txn{Txn: serial.Txn{Node: node, Call: second * time.Second, Return: second*time.Second + time.Millisecond, Ops: ops}}
}

func add(key string, value int) serial.Op { return serial.Op{Key: key, Value: value} }

func read(key string, list ...int) serial.Op { return serial.Op{Key: key, List: list} }

func TestCheckerAllowsLostWritesOnlyInRecoveryLossWindow(t *testing.T) {
	recovery := history.Recovery{LossFrom: 10 * time.Second, Partitioned: 12 * time.Second, Healed: 30 * time.Second, Rejoined: map[string]time.Duration{"lost": 35 * time.Second}}
	announced := at(11, "kept", add("x", 1))
	announced.Notices = []serial.Notice{{At: announced.Return}}
	timedOut := func(revealed time.Duration) *txn {
		t := at(13, "kept", add("x", 1))
		t.Outcome, t.Return, t.Notices = history.Unknown, history.Never, []serial.Notice{{At: revealed * time.Second}}
		return t
	}
	for name, c := range map[string]struct {
		txns  []*txn
		valid bool
	}{
		"late request reaches the old leader": {[]*txn{timedOut(31), at(40, "kept", read("x"))}, true},
		"revealed during the partition":       {[]*txn{timedOut(20), at(40, "kept", read("x"))}, false},
		"revealed after the return":           {[]*txn{timedOut(36), at(40, "kept", read("x"))}, false},
		"write in the window is lost":         {[]*txn{announced, at(11, "kept", read("x", 1)), at(40, "kept", read("x"))}, true},
		"write in the window survives":        {[]*txn{at(11, "kept", add("x", 1)), at(40, "kept", read("x", 1))}, true},
		"lost region has its own order":       {[]*txn{at(20, "lost", add("x", 1), read("x", 1)), at(20, "kept", add("x", 2)), at(40, "lost", read("x", 2))}, true},
		"earlier write is lost":               {[]*txn{at(9, "kept", add("x", 1)), at(40, "kept", read("x"))}, false},
		"later write is lost":                 {[]*txn{at(20, "kept", add("x", 1)), at(40, "kept", read("x"))}, false},
		"half a transaction survives":         {[]*txn{at(11, "kept", add("x", 1), add("y", 2)), at(40, "kept", read("x", 1)), at(41, "kept", read("y"))}, false},
		"lost write comes back":               {[]*txn{at(11, "kept", add("x", 1)), at(40, "kept", read("x")), at(41, "kept", read("x", 1))}, false},
		"write in the lost region is visible": {[]*txn{at(20, "lost", add("x", 1)), at(40, "kept", read("x", 1))}, false},
		"old state after the return":          {[]*txn{at(20, "kept", add("x", 1)), at(40, "lost", read("x"))}, false},
	} {
		w := &Workload{txns: c.txns}
		if got := w.Check(CheckOptions{Recoveries: []history.Recovery{recovery}}).Violations; c.valid != (len(got) == 0) {
			t.Errorf("%s: violations %q", name, got)
		}
	}
}

func TestCheckerStillChecksWritesWhenReadsAreSkipped(t *testing.T) {
	options := CheckOptions{SkipReads: func(node string, _, _ time.Duration) bool { return node == "old" }}
	for reader, want := range map[string]int{"old": 0, "new": 1} {
		w := &Workload{txns: []*txn{at(1, "old", add("x", 1)), at(2, reader, read("x"))}}
		if got := w.Check(options).Violations; len(got) != want {
			t.Errorf("stale read through the %s node: violations %q, want %d", reader, got, want)
		}
	}
}

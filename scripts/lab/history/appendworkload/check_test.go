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
	recovery := history.Recovery{
		LossFrom: 10 * time.Second, Partitioned: 12 * time.Second, Healed: 30 * time.Second,
		Rejoined: map[string]time.Duration{"lost": 35 * time.Second, "slow": 50 * time.Second}, Spared: map[string]bool{"spared": true},
	}
	// noticed returns a history in which a client of node is notified of the write t, which is then lost.
	noticed := func(t *txn, how string, second time.Duration, node string) []*txn {
		t.Notices = []serial.Notice{{At: second * time.Second, How: how, Node: node}}
		return []*txn{t, at(60, "kept", read(t.Ops[0].Key))}
	}
	write := func(second time.Duration, node string) *txn { return at(second, node, add("x", 1)) }
	timedOut := func(second time.Duration, key string) *txn {
		t := at(second, "kept", add(key, 1))
		t.Outcome, t.Return = history.Unknown, history.Never
		return t
	}
	const message = "a message"
	for name, c := range map[string]struct {
		txns  []*txn
		valid bool
	}{
		"delayed request, notice on the lost side":   {noticed(timedOut(13, "x"), message, 31, "lost"), true},
		"delayed request, notice at a survivor":      {noticed(timedOut(13, "x"), message, 31, "kept"), false},
		"delayed request, notice before healing":     {noticed(timedOut(13, "x"), message, 20, "lost"), false},
		"delayed request, notice at a rejoined node": {noticed(timedOut(13, "x"), message, 36, "lost"), false},
		"delayed request to another group":           {noticed(timedOut(13, "spared"), message, 31, "lost"), false},
		"request sent after healing":                 {noticed(timedOut(31, "x"), message, 32, "lost"), false},
		"survivor is notified before the failure":    {noticed(write(11, "kept"), message, 12, "kept"), true},
		"survivor is notified before the window":     {noticed(timedOut(8, "x"), message, 9, "kept"), false},
		"survivor is notified after healing":         {noticed(write(11, "kept"), message, 31, "kept"), false},
		"lost side reports its own write":            {noticed(write(31, "lost"), message, 32, "slow"), true},
		"survivor reports a write of the lost side":  {noticed(write(31, "lost"), message, 32, "kept"), false},
		"rejoined node reports a lost write":         {noticed(write(40, "slow"), message, 41, "lost"), false},
		"both sides grant a lock":                    {noticed(write(31, "lost"), handOff, 32, "kept"), true},
		"hand-off in the recovered group":            {noticed(timedOut(20, "x"), handOff, 32, "lost"), false},
		"write of a rejoined node is lost":           {[]*txn{write(36, "lost"), at(60, "kept", read("x"))}, false},
		"write to another group is lost":             {[]*txn{at(11, "kept", add("spared", 1)), at(40, "kept", read("spared"))}, false},
		"stale read of another group":                {[]*txn{at(20, "kept", add("spared", 1)), at(31, "lost", read("spared"))}, false},
		"write in the window is lost":                {[]*txn{write(11, "kept"), at(11, "kept", read("x", 1)), at(40, "kept", read("x"))}, true},
		"write in the window survives":               {[]*txn{at(11, "kept", add("x", 1)), at(40, "kept", read("x", 1))}, true},
		"lost region has its own order":              {[]*txn{at(20, "lost", add("x", 1), read("x", 1)), at(20, "kept", add("x", 2)), at(40, "lost", read("x", 2))}, true},
		"earlier write is lost":                      {[]*txn{at(9, "kept", add("x", 1)), at(40, "kept", read("x"))}, false},
		"later write is lost":                        {[]*txn{at(20, "kept", add("x", 1)), at(40, "kept", read("x"))}, false},
		"half a transaction survives":                {[]*txn{at(11, "kept", add("x", 1), add("y", 2)), at(40, "kept", read("x", 1)), at(41, "kept", read("y"))}, false},
		"lost write comes back":                      {[]*txn{at(11, "kept", add("x", 1)), at(40, "kept", read("x")), at(41, "kept", read("x", 1))}, false},
		"write in the lost region is visible":        {[]*txn{at(20, "lost", add("x", 1)), at(40, "kept", read("x", 1))}, false},
		"old state after the return":                 {[]*txn{at(20, "kept", add("x", 1)), at(40, "lost", read("x"))}, false},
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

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
		"delayed request, notice on the lost side": {
			txns:  noticed(timedOut(13, "x"), message, 31, "lost"),
			valid: true,
		},
		"delayed request, notice at a survivor": {
			txns:  noticed(timedOut(13, "x"), message, 31, "kept"),
			valid: false,
		},
		"delayed request, notice before healing": {
			txns:  noticed(timedOut(13, "x"), message, 20, "lost"),
			valid: false,
		},
		"delayed request, notice at a rejoined node": {
			txns:  noticed(timedOut(13, "x"), message, 36, "lost"),
			valid: false,
		},
		"delayed request to another group": {
			txns:  noticed(timedOut(13, "spared"), message, 31, "lost"),
			valid: false,
		},
		"request sent after healing": {
			txns:  noticed(timedOut(31, "x"), message, 32, "lost"),
			valid: false,
		},
		"survivor is notified before the failure": {
			txns:  noticed(write(11, "kept"), message, 12, "kept"),
			valid: true,
		},
		"survivor is notified before the window": {
			txns:  noticed(timedOut(8, "x"), message, 9, "kept"),
			valid: false,
		},
		"survivor is notified after healing": {
			txns:  noticed(write(11, "kept"), message, 31, "kept"),
			valid: false,
		},
		"lost side reports its own write": {
			txns:  noticed(write(31, "lost"), message, 32, "slow"),
			valid: true,
		},
		"survivor reports a write of the lost side": {
			txns:  noticed(write(31, "lost"), message, 32, "kept"),
			valid: false,
		},
		"rejoined node reports a lost write": {
			txns:  noticed(write(40, "slow"), message, 41, "lost"),
			valid: false,
		},
		"both sides grant a lock": {
			txns:  noticed(write(31, "lost"), handOff, 32, "kept"),
			valid: true,
		},
		"hand-off in the recovered group": {
			txns:  noticed(timedOut(20, "x"), handOff, 32, "lost"),
			valid: false,
		},
		"write of a rejoined node is lost": {
			txns:  []*txn{write(36, "lost"), at(60, "kept", read("x"))},
			valid: false,
		},
		"write to another group is lost": {
			txns:  []*txn{at(11, "kept", add("spared", 1)), at(40, "kept", read("spared"))},
			valid: false,
		},
		"stale read of another group": {
			txns:  []*txn{at(20, "kept", add("spared", 1)), at(31, "lost", read("spared"))},
			valid: false,
		},
		"write in the window is lost": {
			txns:  []*txn{write(11, "kept"), at(11, "kept", read("x", 1)), at(40, "kept", read("x"))},
			valid: true,
		},
		"write in the window survives": {
			txns:  []*txn{at(11, "kept", add("x", 1)), at(40, "kept", read("x", 1))},
			valid: true,
		},
		"lost region has its own order": {
			txns: []*txn{
				at(20, "lost", add("x", 1), read("x", 1)),
				at(20, "kept", add("x", 2)),
				at(40, "lost", read("x", 2)),
			},
			valid: true,
		},
		"earlier write is lost": {
			txns:  []*txn{at(9, "kept", add("x", 1)), at(40, "kept", read("x"))},
			valid: false,
		},
		"later write is lost": {
			txns:  []*txn{at(20, "kept", add("x", 1)), at(40, "kept", read("x"))},
			valid: false,
		},
		"half a transaction survives": {
			txns: []*txn{
				at(11, "kept", add("x", 1), add("y", 2)),
				at(40, "kept", read("x", 1)),
				at(41, "kept", read("y")),
			},
			valid: false,
		},
		"lost write comes back": {
			txns:  []*txn{at(11, "kept", add("x", 1)), at(40, "kept", read("x")), at(41, "kept", read("x", 1))},
			valid: false,
		},
		"write in the lost region is visible": {
			txns:  []*txn{at(20, "lost", add("x", 1)), at(40, "kept", read("x", 1))},
			valid: false,
		},
		"old state after the return": {
			txns:  []*txn{at(20, "kept", add("x", 1)), at(40, "lost", read("x"))},
			valid: false,
		},
	} {
		w := &Workload{txns: c.txns}
		if got := w.Check(CheckOptions{Recoveries: []history.Recovery{recovery}}).Violations; c.valid != (len(got) == 0) {
			t.Errorf("%s: violations %q", name, got)
		}
	}
}

package chaos

import (
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history"
)

// After the faults, the final reads must reveal a lock that did not expire in time, and every
// operation must be answered.
func TestCheckerRejectsOverdueLockOrFailedReadAfterFaultsEnd(t *testing.T) {
	w := &window{healed: 30 * time.Second}
	taken := history.Op{
		Args: []string{"SET", "l", "token", "NX", "PX", "1000"}, Reply: resp.Str("OK"),
		Call: w.healed - 20*time.Millisecond, Return: w.healed - 10*time.Millisecond,
	}
	at := w.healed + coolDown
	for _, c := range []struct {
		name  string
		reply resp.Value
		good  bool
	}{
		{"it is free", resp.Null, true},
		{"it is still held", resp.Str("token"), false},
		{"no answer", resp.Err("CLUSTERDOWN no leader"), false},
	} {
		read := history.Op{
			Client:  1,
			Args:    []string{"GET", "l"},
			Reply:   c.reply,
			Outcome: history.Classify(c.reply, nil),
			Call:    at,
			Return:  at + time.Millisecond,
		}
		report := history.Check([]history.Op{taken, read}, w.checkOptions())
		if err := report.Err(); (err == nil) != c.good {
			t.Errorf("%s: got %v, want valid: %t", c.name, err, c.good)
		}
	}
}

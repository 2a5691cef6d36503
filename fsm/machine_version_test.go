package fsm

import (
	"testing"

	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/command"
)

// A stored transaction that watches a missing key by its KEYVERSION must fail if the key was created and deleted in
// the meantime.
func TestReplayBelowLevel7DetectsAWatchedKeyThatWasCreatedAndDeleted(t *testing.T) {
	for _, tt := range []struct {
		name  string
		calls []command.Call
		same  bool
	}{
		{"nothing happened", nil, true},
		{"other keys changed", []command.Call{callOf(0, "INCR", "other"), callOf(0, "DEL", "third")}, true},
		{"created", []command.Call{callOf(0, "SET", "k", "v")}, false},
		{"created and deleted", []command.Call{callOf(0, "SET", "k", "v"), callOf(0, "DEL", "k")}, false},
		{"created and emptied", []command.Call{callOf(0, "RPUSH", "k", "v"), callOf(0, "LPOP", "k")}, false},
		{"created and flushed", []command.Call{callOf(0, "SET", "k", "v"), callOf(0, "FLUSHDB")}, false},
		{
			"swapped in and out",
			[]command.Call{callOf(1, "SET", "k", "v"), callOf(0, "SWAPDB", "0", "1"), callOf(0, "SWAPDB", "0", "1")},
			false,
		},
		{"empty database flushed", []command.Call{callOf(1, "FLUSHDB")}, true},
		{"other database flushed", []command.Call{callOf(1, "SET", "k", "v"), callOf(1, "FLUSHDB")}, true},
		{"swapped with an empty database", []command.Call{callOf(0, "SWAPDB", "0", "1")}, true},
		{"other databases swapped", []command.Call{callOf(2, "SET", "k", "v"), callOf(0, "SWAPDB", "2", "3")}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := harnessAtLevel(t, oldlevel.Jobs)
			r.do("SET", "third", "v")
			watched := command.KeyVersion{Key: []byte("k"), Version: uint64(r.do("KEYVERSION", "k").Elems[0].Int)}
			r.run(tt.calls...)
			if got := r.m.Unchanged(watched); got != tt.same {
				t.Errorf("Unchanged = %v, want the opposite", got)
			}
			if got := restored(t, r.m).Unchanged(watched); got != tt.same {
				t.Errorf("Unchanged after a snapshot restore = %v, want the opposite", got)
			}
		})
	}
}

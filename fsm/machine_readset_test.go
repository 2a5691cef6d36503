package fsm

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"phonond/fsm/oplog"
	"phonond/redisproto/feature"
)

func TestReadSetRecordsWhatCommandsAccess(t *testing.T) {
	for line, want := range map[string]struct {
		keys                 string
		everyKey, validLater bool
	}{
		"SET new 1 NX PX 100": {"new", false, true},
		"APPEND s x":          {"s", false, true},
		"SMOVE set other a":   {"set other", false, true},
		"XADD stream * f v":   {"stream", false, true},
		"KEYS *":              {"", true, true},
		"LOCK.CHECK lock 1":   {"", true, false},
		"DEL lock":            {"lock", true, false}, // looks up the holder's session
		// At a later entry, the clock could decide otherwise.
		"PEXPIRE s 100":                             {"s", false, true},
		"EXPIREAT s 3600":                           {"s", false, true},
		"PEXPIREAT s 100":                           {"s", false, false},
		"SET s 1 PXAT 100":                          {"s", false, false},
		"XAUTOCLAIM jobs g c 0 0":                   {"jobs", false, true},
		"XAUTOCLAIM jobs g c 100 0":                 {"jobs", false, false},
		"XCLAIM jobs g c 100 1-1":                   {"jobs", false, false},
		"XPENDING jobs g IDLE 100 - + 1":            {"jobs", false, false},
		"EVALSHA " + strings.Repeat("0", 40) + " 0": {"", false, false},
	} {
		m := newMachine(Config{Table: DataCommands()})
		setup := slices.Concat(
			Call("SET", "s", "1"),
			Call("SADD", "set", "a"),
			Call("LOCK.ACQUIRE", "lock", "owner", "1000"),
			Call("XADD", "jobs", "1-1", "f", "v"),
			Call("XGROUP", "CREATE", "jobs", "g", "0"),
			Call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "jobs", ">"),
		)
		entry := &oplog.Entry{Epoch: 1, Term: 1, Requests: []oplog.Request{
			levelRequest(feature.Highest), {Kind: oplog.FromLeader, Calls: setup},
		}}
		if _, err := m.Apply(1, 1, entry); err != nil {
			t.Fatal(err)
		}
		var reads ReadSet
		var req oplog.Request
		fork := m.Fork(0, 0)
		fork.Track(&reads)
		fork.Try(Call(strings.Fields(line)...)[0])
		reads.Guard(&req)
		var keys []string
		for _, r := range req.Reads {
			keys = append(keys, string(r.Key))
		}
		if strings.Join(keys, " ") != want.keys || (req.StateVersion != 0) != want.everyKey || reads.ValidLater() != want.validLater {
			t.Errorf("%s: keys %q, state version %d, valid later: %v; want %+v", line, keys, req.StateVersion, reads.ValidLater(), want)
		}
	}
}

// A command that used view.untracked could read state that no entry validates. The commands of package datatype
// cannot: they have only the methods in redis_datatype.go.
func TestOnlyReviewedFilesBypassTheReadSet(t *testing.T) {
	reviewed := []string{
		"machine_view.go", "machine_txn.go", "machine_readset.go", // record the keys
		"machine_apply_commit.go",                                                    // commits
		"machine_store_edit.go", "machine_notify.go", "machine_everywhere_intent.go", // affect no reply on a fork
		"machine_random.go", "redis_object.go", // a fork has its own seed and encoding limits
		"machine_store_rankings_letters.go", // reads an index of a key that is recorded
		"machine_allowance.go",              // only rolls a call back
		"machine_readset_compat.go",         // reads the feature level
		"machine_charge.go",                 // calls Config.MakeRoom
	}
	files, _ := filepath.Glob("*.go")
	var found []string
	for _, name := range files {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasSuffix(name, "_test.go") && strings.Contains(string(source), ".untracked") {
			found = append(found, name)
		}
	}
	slices.Sort(reviewed)
	if !slices.Equal(found, reviewed) {
		t.Errorf("view.untracked is used in %q, want %q; use view.machine", found, reviewed)
	}
}

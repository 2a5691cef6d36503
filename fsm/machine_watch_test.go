package fsm

import (
	"fmt"
	"strings"
	"testing"

	"phonond/fsm/internal/oldlevel"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

func (r *harness) watch(key string) command.KeyVersion {
	r.t.Helper()
	return command.KeyVersion{Key: []byte(key), Version: uint64(r.must(Watch + " " + key).Elems[0].Int)}
}

// wantUnchanged checks a watched key in the machine, and in one that is restored from its snapshot.
func (r *harness) wantUnchanged(watched command.KeyVersion, want bool) {
	r.t.Helper()
	loaded, err := restore(r.m.cfg, strings.NewReader(string(snapshotBytes(r.t, r.m))), nil)
	if err != nil {
		r.t.Fatal(err)
	}
	if got, restored := r.m.Unchanged(watched), loaded.Unchanged(watched); got != want || restored != want {
		r.t.Errorf("key %s is unchanged: %t, and %t after a snapshot; want %t", watched.Key, got, restored, want)
	}
}

func TestStampChangesExactlyWithItsKey(t *testing.T) {
	for _, tt := range []struct {
		before, between string // commands, separated by commas; "wait" lets a second pass
		same            bool
	}{
		{"", "", true},
		{"", "DEL k", true},
		{"SET other v", "FLUSHALL", true},
		{"SET other v", "SWAPDB 0 1,SWAPDB 0 1", true},
		{"", "SET k v", false},
		{"", "SET k v,DEL k", false},
		{"", "SET k v,DEL k," + Watch + " k", false},
		{"", "SET k v,FLUSHDB", false},
		{"", "SET k v PX 10,wait", false},
		{"SET k v,SWAPDB 0 1", "SWAPDB 0 1,SWAPDB 0 1", false},
		{"SET k v", "SET other v,DEL other," + Watch + " k", true},
		{"SET k v", "SWAPDB 1 2", true},
		{"SET k v", "SET k v", false},
		{"SET k v", "DEL k," + Watch + " k", false},
		{"SET k v", "FLUSHALL", false},
		{"SET k v", "SWAPDB 0 1,SWAPDB 0 1", false},
		{"SET k v PX 10", "wait", false},
		{"SET k v," + Watch + " k,SET k w", "", true},
	} {
		t.Run(tt.before+" WATCH "+tt.between, func(t *testing.T) {
			r := newHarness(t)
			run := func(lines string) {
				for _, line := range strings.FieldsFunc(lines, func(c rune) bool { return c == ',' }) {
					if line == "wait" {
						r.clock, line = r.clock+1000, "DEL other"
					}
					r.must(line)
				}
			}
			run(tt.before)
			watched := r.watch("k")
			run(tt.between)
			r.wantUnchanged(watched, tt.same)
		})
	}
}

func TestDeletingOtherKeysDoesNotAbortAWatchOfAMissingKey(t *testing.T) {
	r := newHarness(t)
	watched := r.watch("job")
	for i := range 10 * deletionSlots {
		r.run(callOf(0, "SET", fmt.Sprint(i), "v"), callOf(0, "DEL", fmt.Sprint(i)))
	}
	r.wantUnchanged(watched, true)
}

func TestRepeatedWatchNeedsNoEntry(t *testing.T) {
	r := newHarness(t)
	r.must("SET k v")
	call := callOf(0, Watch, "k")
	if _, noOp := r.m.NoOp(call); noOp {
		t.Error("the first WATCH is not logged")
	}
	r.must(Watch+" k", "SET k w")
	if _, noOp := r.m.NoOp(call); !noOp {
		t.Error("a WATCH of a registered key is logged")
	}
}

func TestRegistrationLastsForOneToTwoGenerations(t *testing.T) {
	for name, generation := range map[string]func(r *harness){
		"time": func(r *harness) {
			for range 12 { // an idle proposer would expire
				r.clock += watchTTL/12 + 1
				r.must("DEL other")
			}
		},
		"size": func(r *harness) {
			r.do(Watch, fmt.Sprint(r.m.index, strings.Repeat("x", MaxWatchBytes)))
			r.must("DEL other")
		},
		"budget": func(r *harness) {
			r.do(Watch, fmt.Sprint(r.m.index, strings.Repeat("x", 1000)))
			r.must(TrimWatches+" 1000", TrimWatches+" 1000")
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newHarness(t)
			r.must("SET existing v")
			missing, renewed, existing := r.watch("missing"), r.watch("renewed"), r.watch("existing")
			generation(r)
			r.wantUnchanged(missing, true)
			r.watch("renewed")
			generation(r)
			r.wantUnchanged(missing, false)
			r.wantUnchanged(renewed, true)
			r.wantUnchanged(existing, true)
		})
	}
}

func TestShrunkBudgetDropsRegistrationsAfterAGracePeriod(t *testing.T) {
	const budget = 1000
	r := harnessAtLevel(t, oldlevel.Attempts)
	r.do(Watch, strings.Repeat("x", 10*budget))
	open := r.watch("open")
	if r.m.WatchesExceed(budget, r.m.clock) {
		t.Error("a trim is due below its feature level")
	}
	r.setLevel(feature.Highest)
	trim := func(due bool) {
		t.Helper()
		r.must("DEL other") // advances the cluster clock
		if got := r.m.WatchesExceed(budget, r.m.clock); got != due {
			t.Errorf("a trim is due: %t, want %t", got, due)
		}
		r.must(fmt.Sprint(TrimWatches, " ", budget))
	}
	trim(true)
	trim(false)
	r.wantUnchanged(open, true)

	later := r.watch("later")
	r.clock += watchGrace + 1
	trim(true)
	trim(false)
	r.wantUnchanged(open, false)
	r.wantUnchanged(later, true)
	if got := r.m.WatchBytes(); got > budget {
		t.Errorf("the registrations take %d bytes, want at most %d", got, budget)
	}
}

func TestSwapsAbortAWatchWhoseRegistrationWasDropped(t *testing.T) {
	r := newHarness(t)
	r.must("SET k v")
	watched := r.watch("k")
	r.must(TrimWatches+" 1", Watch+" other", TrimWatches+" 1")
	r.wantUnchanged(watched, true)
	r.must("SWAPDB 0 1", "SWAPDB 0 1")
	r.wantUnchanged(watched, false)
}

// migrateAll moves all outgoing keys, with the commands that a leader would propose.
func migrateAll(from, to *harness) {
	from.restoreStep("MOVE.CLOSE", firstAttempt, fmt.Sprint(AllSlots))
	content, keys := from.m.Backup(), []KeyName{}
	content.EachOutgoing(func(k KeyName, _ string, _ int, _ int64) bool {
		keys = append(keys, k)
		return true
	})
	for _, chunk := range content.WatchChunks(10, keys) {
		wantReply(to.t, to.do(MoveWatches, firstAttempt, chunk), resp.OK)
	}
	for block := range content.MigrationBlocks(1000, keys) {
		to.do(MoveLoad, firstAttempt, string(block))
	}
	to.restoreStep("MOVE.OPEN", firstAttempt, "eu", fmt.Sprint(AllSlots))
}

func TestStampFollowsAMigratingKey(t *testing.T) {
	from, to := migratingHarness(t, "eu"), migratingHarness(t, "us")
	from.must("SET m-kept v", "SET m-before v", "SET m-after v")
	watched := map[string]command.KeyVersion{}
	for key := range strings.FieldsSeq("m-kept m-before m-after m-missing m-missing-before m-missing-after") {
		watched[key] = from.watch(key)
	}
	from.must("SET m-before v", "SET m-missing-before v", "DEL m-missing-before")
	migrateAll(from, to)
	to.must("SET m-after v", "SET m-missing-after v", "DEL m-missing-after")
	for key, w := range watched {
		to.wantUnchanged(w, key == "m-kept" || key == "m-missing")
	}

	exec := from.next(oplog.Exec, "SET stays v")
	exec.Reads = []command.KeyVersion{watched["m-missing"]}
	if out := from.apply(exec)[0]; out.Status != Applied || !strings.HasPrefix(out.Replies[0].Str, wrongGroupPrefix) {
		t.Errorf("the source answers a transaction that watches a migrated key with %+v, want a redirect", out)
	}
	from.do("MOVE.SETTLE", "2", "m to us")
	if !from.m.watches.empty() {
		t.Error("the source keeps registrations that would vouch for keys that migrate back")
	}
}

func TestRecoveryDropsRegistrations(t *testing.T) {
	r := newHarness(t)
	watched := r.watch("k")
	r.m.BeginEpoch(Recovery{})
	r.wantUnchanged(watched, false)
}

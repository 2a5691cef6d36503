package fsm

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/oldlevel"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// resume applies the first timestamped entry after the whole group was down for ms, which the cluster clock has lost.
func (r *harness) resume(ms int64) {
	r.t.Helper()
	r.clock++
	e := &oplog.Entry{Epoch: r.m.Epoch(), Term: r.m.term + 1, Stamp: r.clock, Wall: r.m.wall + ms}
	if _, err := r.m.Apply(r.m.Index()+1, e.Term, e); err != nil {
		r.t.Fatal(err)
	}
}

func machineWithAbsoluteDeadline(t *testing.T) *machine {
	r := harnessAtLevel(t, unlogged)
	r.must(fmt.Sprint(SetLevel, " ", oldlevel.Jobs))
	r.must("SET absolute v PXAT 1700000060000", "SET relative v PX 60000")
	return r.m
}

func TestDowntimeCountsOnlyForAbsoluteDeadlines(t *testing.T) {
	const at = testWall + 11_000
	for setup, absolute := range map[string]bool{
		"SET k v PXAT $ms":                                         true,
		"SET k v EXAT $s":                                          true,
		"SET k v NX EXAT $s":                                       true,
		"SET k v; GETEX k PXAT $ms":                                true,
		"HSET k f v; EXPIREAT k $s; HSET k g v":                    true,
		"SET k 1 PX 5; PEXPIREAT k $ms GT; INCR k":                 true,
		"SET k v PXAT $ms; SET k w KEEPTTL; PEXPIRE k 5 GT":        true,
		"SET j v PXAT $ms; RENAME j k":                             true,
		"SET j v PXAT $ms; COPY j k":                               true,
		"SET k v PX 10000":                                         false,
		"SET k v PXAT $ms; PEXPIRE k 10000":                        false,
		"LOCK.ACQUIRE k me 10000":                                  false,
		"LOCK.ACQUIRE k me 50000; PEXPIREAT k $ms":                 false,
		"SET k me NX PXAT $ms; LOCK.RENEW k 281474976710657 10000": false,
	} {
		t.Run(setup, func(t *testing.T) {
			r := newHarness(t)
			r.must(strings.Split(strings.NewReplacer("$ms", fmt.Sprint(at), "$s", fmt.Sprint(at/1000)).Replace(setup), ";")...)
			restored, err := restore(r.m.cfg, bytes.NewReader(snapshotBytes(t, r.m)), nil)
			if err != nil {
				t.Fatal(err)
			}
			r.m = restored
			want := map[bool]int64{true: at, false: at + 4000 - 1}[absolute]
			r.resume(4000)
			if got := r.do("PEXPIRETIME", "k").Int; got != want {
				t.Errorf("PEXPIRETIME after 4 s of downtime = %d, want %d", got, want)
			}
			checkInvariants(t, r.m)
			r.resume(6001)
			if gone := r.do("EXISTS", "k").Int == 0; gone != absolute {
				t.Errorf("after 10 s of downtime, the key is gone: %v, want %v", gone, absolute)
			}
			if deleted := r.m.ks[0].keys.Len() == 0; deleted != absolute {
				t.Errorf("the key was deleted: %v, want %v", deleted, absolute)
			}
		})
	}
}

func TestReplayBelowLevel6TurnsUnixTimeIntoTTL(t *testing.T) {
	r := harnessAtLevel(t, unlogged)
	r.must(fmt.Sprint("SET k v PXAT ", testWall+11_000))
	if got := r.m.ks[0].keys.Get([]byte("k")).Val.expiry(); got != expiry.At(11_000) || r.m.legacySnapshotVersion() != 1 {
		t.Errorf("expiry %d in snapshot version %d, want 11000 in version 1", got, r.m.legacySnapshotVersion())
	}
}

func TestReadsWaitForFirstWallTimeOfTerm(t *testing.T) {
	r := newHarness(t)
	r.must(fmt.Sprint("SET k v PXAT ", testWall+11_000))
	first := &oplog.Entry{Epoch: r.m.Epoch(), Term: 2, Stamp: r.clock, Wall: testWall + 60_000}
	if _, err := r.m.Apply(r.m.Index()+1, 2, first); err != nil {
		t.Fatal(err)
	}
	if next := r.m.NextDeadline(); next != r.clock {
		t.Errorf("NextDeadline before the wall time has stepped = %d, want the clock %d", next, r.clock)
	}
	r.resume(4001)
	if next := r.m.NextDeadline(); next != 7000 {
		t.Errorf("NextDeadline after a step of 4 s = %d, want 7000", next)
	}
}

func TestWallTimeStepBackRevivesNoKey(t *testing.T) {
	r := newHarness(t)
	r.m.cfg.Expiries = 1
	for _, key := range []string{"a", "b", "c", "d"} {
		r.must(fmt.Sprint("SET ", key, " v PXAT ", testWall+11_000))
	}
	r.must(fmt.Sprint("SET later v PXAT ", testWall+99_000))
	r.m.wall += 60_000
	if n := r.do("DBSIZE").Int; n != 1 {
		t.Fatalf("DBSIZE after the deadline = %d, want 1", n)
	}
	r.do(SetTime)
	if n, at := r.do("DBSIZE").Int, r.do("PEXPIRETIME", "later").Int; n != 1 || at != testWall+99_000 {
		t.Errorf("after the step back: DBSIZE = %d and PEXPIRETIME = %d, want 1 and the same deadline", n, at)
	}
}

func TestLoadedKeysKeepAbsoluteDeadlines(t *testing.T) {
	from := newHarness(t)
	from.must("SET absolute v PXAT 1700000011000", "SET nonce v NX PXAT 1700000011000", "SET relative v PX 10000", "SET lock v NX PX 10000")
	keys := []KeyName{{0, "absolute"}, {0, "nonce"}, {0, "relative"}, {0, "lock"}}
	for migrating, want := range map[bool]string{true: "lock relative", false: "lock"} {
		to, blocks := newHarness(t), from.m.Backup().Blocks(BackupBlock)
		if migrating {
			blocks = from.m.Backup().MigrationBlocks(BackupBlock, keys)
		}
		for block := range blocks {
			items, err := block.Items()
			if err != nil {
				t.Fatal(err)
			}
			for _, i := range items {
				if key := string(i.Key); i.Held != (key == "lock" || key == "nonce") {
					t.Errorf("item %s is held: %v", key, i.Held)
				}
			}
			to.m.tx.reset(to.m, 0)
			to.m.tx.load(appendItems(nil, items), func(string) bool { return true }, migrating)
			to.m.tx.commit()
		}
		to.resume(10_001)
		var left []string
		for _, key := range []string{"absolute", "lock", "nonce", "relative"} {
			if to.do("GET", key).Kind != resp.Nil {
				left = append(left, key)
			}
		}
		if got := strings.Join(left, " "); got != want {
			t.Errorf("migrating %v: keys after downtime: %q, want %q", migrating, got, want)
		}
	}
}

func TestKeyWithAbsoluteDeadlineIsNotReadLocally(t *testing.T) {
	r := guardedHarness(t, "SET c:absolute v PXAT 1700000011000", "SET c:relative v PX 10000")
	for key, want := range map[string]bool{"c:absolute": false, "c:relative": true} {
		if _, _, ok := r.m.ReadLocal([]command.Call{r.callWithSpec("GET " + key)}, replybudget.Claim{}); ok != want {
			t.Errorf("%s is read locally: %v, want %v", key, ok, want)
		}
	}
}

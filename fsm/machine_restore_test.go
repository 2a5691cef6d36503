package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/fsm/oplog"
	"phonond/redisproto/feature"
)

// blocksOf returns the items of a backup, in blocks of about size bytes.
func blocksOf(t testing.TB, m *machine, size int) (blocks []string) {
	for b := range m.Backup().Blocks(size) {
		items, err := b.content()
		if err != nil {
			t.Fatal(err)
		}
		blocks = append(blocks, string(items))
	}
	return blocks
}

func (r *harness) restoreStep(args ...string) int64 {
	r.t.Helper()
	v := r.do(args...)
	if v.IsError() {
		r.t.Fatalf("%s: unexpected reply %s during the restore", args[0], v.Str)
	}
	return v.Int
}

// stage stages each block twice, as a client does after a lost reply.
func (r *harness) stage(prefix string, blocks []string) {
	r.t.Helper()
	r.restoreStep(RestoreBegin, "id", "1", prefix)
	for i, b := range blocks {
		r.restoreStep(RestoreStage, "id", fmt.Sprint(i+1), b)
		r.restoreStep(RestoreStage, "id", fmt.Sprint(i+1), b)
	}
}

// applyRestore runs a staged restore to its end, reloading the machine from a snapshot before each step.
func (r *harness) applyRestore() {
	r.t.Helper()
	r.restoreStep(RestorePrepare, "id")
	for more := true; more; more = r.restoreStep(RestoreApply, "id") == 1 {
		var snapshot bytes.Buffer
		r.m.Snapshot().WriteTo(&snapshot)
		m, err := restore(r.m.cfg, &snapshot, nil)
		if err != nil || m.Snapshot().Sum() != r.m.Snapshot().Sum() {
			r.t.Fatalf("the snapshot differs from the state: %v", err)
		}
		r.m = m
	}
}

func TestInPlaceRestoreReplacesKeysMatchingPrefix(t *testing.T) {
	r := newHarness(t)
	long := strings.Repeat("x", 3*BackupBlock)
	r.must("SET p:long "+long, "RPUSH p:list a b c", "SET p:held "+long, "SET other old", "LOCK.ACQUIRE p:released me 60000")
	blocks := blocksOf(t, r.m, BackupBlock)
	r.must("FLUSHALL", "SET other new", "SET p:list text", "SET p:held mine NX PX 60000")
	for i := range 2 * scanStep {
		r.m.ks[3].put(fmt.Sprint("p:", i), nil, record{Value: object.Text("x")})
	}
	r.stage("p:", blocks)
	r.applyRestore()
	if got := r.do("GET", "p:long").Str; got != long {
		t.Errorf("value spanning several blocks has %d bytes, want %d", len(got), len(long))
	}
	r.want(r.apply(r.next(oplog.Run, "LLEN p:list", "GET p:held", "GET other", "EXISTS p:released", "DBSIZE")), ":3 $4 mine $3 new :0 :4")
	if n, _ := r.m.DBSize(3); n != 0 || r.m.restoring != nil {
		t.Errorf("database 3 has %d keys and restore state is %+v, want both empty", n, r.m.Restoring())
	}
}

func TestInPlaceRestoreDeletesNothingUntilFullyStaged(t *testing.T) {
	r := newHarness(t)
	r.must("SET k old")
	blocks := blocksOf(t, r.m, BackupBlock)
	r.must("SET k new")
	empty := r.m.Bytes()
	r.stage("", blocks)
	wantReply(t, r.do(RestoreStage, "id", "9", blocks[0][:len(blocks[0])-1]), errtext.BackupItem)
	r.restoreStep(RestoreFence, "id")
	wantReply(t, r.do(RestoreApply, "id"), errtext.Unprepared)
	wantReply(t, r.do(RestoreBegin, "earlier", "0", ""), ErrRestoreEnded)
	r.restoreStep(RestoreAbort, "id")
	wantReply(t, r.do(RestorePrepare, "id"), ErrRestoreEnded)
	if got := r.do("GET", "k").Str; got != "new" || r.m.Bytes() != empty {
		t.Errorf("after the abort: %q, %d bytes instead of %d", got, r.m.Bytes(), empty)
	}

	r.stage("", blocks)
	r.restoreStep(RestorePrepare, "id")
	r.restoreStep(RestoreApply, "id")
	r.restoreStep(RestoreAbort, "id")
	if !r.do(RestoreBegin, "later", "2", "").IsError() || r.m.Restoring().Phase != RestoreApplying {
		t.Errorf("restore was aborted or replaced after it had deleted keys: %+v", r.m.Restoring())
	}
}

func TestQuorumLossRecoveryAbortsPartlyStagedRestore(t *testing.T) {
	for step, kept := range map[string]bool{RestoreFence: false, RestorePrepare: true} {
		r := newHarness(t)
		r.stage("", nil)
		r.restoreStep(step, "id")
		r.m.BeginEpoch(Recovery{})
		if r.do(RestorePrepare, "id").IsError() == kept {
			t.Errorf("recovery after %s left the wrong restore state: %+v", step, r.m.Restoring())
		}
	}
}

func TestPrefixRestoreKeepsPendingPayloadsAndSemaphoreLimits(t *testing.T) {
	r := newHarness(t)
	r.join("other", "a")
	for _, name := range []string{"p:done", "p:open"} {
		r.must("SET "+name+" payload", "REF.ACQUIRE "+name+" a SESSION a@eu", "REF.TOUCH "+name+" a MODIFIED")
	}
	r.must("REF.RELEASE p:done a", "SEM.LIMIT p:sem 1", "SEM.ACQUIRE p:sem me 60000")
	blocks := blocksOf(t, r.m, BackupBlock)
	r.must("FLUSHALL")
	r.stage("p:", blocks)
	r.applyRestore()
	for _, name := range []string{"p:done", "p:open"} {
		c := (&view{untracked: r.m}).completions(resource(name))
		if len(c) != 1 || c[0].payload.Str != "payload" || c[0].modifications != 1 {
			t.Errorf("completions of %s = %+v, want one with the payload", name, c)
		}
	}
	r.must("SEM.ACQUIRE p:sem first 60000")
	if v := r.line("SEM.ACQUIRE p:sem second 60000"); len(v.Elems) > 0 {
		t.Errorf("second SEM.ACQUIRE with limit 1 = %s, want nil", show(v))
	}
}

func TestRestoreRejectsCommandsOnlyOnKeysBeingReplaced(t *testing.T) {
	r := newHarness(t)
	r.must("SET p:k 1", "SET other 1", "SET p:plain me NX PX 60000")
	token := r.must("LOCK.ACQUIRE p:lock me 60000").Elems[0].Int
	r.stage("p:", nil)
	r.must("INCR p:k")
	r.restoreStep(RestoreFence, "id")
	for line, rejected := range map[string]bool{
		"GET p:k":                               true,
		"SET p:new 1":                           true,
		"MGET other p:k":                        true,
		"RENAME other p:new":                    true,
		"FLUSHALL":                              true,
		"SWAPDB 0 1":                            true,
		"MOVE p:plain 1":                        true,
		"REF.ACQUIRE p:r me":                    true,
		"LOCK.ACQUIRE p:free me 0":              true,
		"GET other":                             false,
		"INCR other":                            false,
		"DBSIZE":                                false,
		"PEXPIRE p:plain 1000":                  false,
		fmt.Sprint("LOCK.CHECK p:lock ", token): false,
	} {
		if got := r.line(line); equal(got, ErrRestoring) != rejected || !rejected && got.IsError() {
			t.Errorf("%s: %s", line, show(got))
		}
	}
	loading := "-" + ErrRestoring.Str
	r.want(r.apply(r.next(oplog.Run, "INCR other", "INCR p:k", "INCR other")), ":3 "+loading+" :4")
	r.want(r.apply(r.next(oplog.Exec, "INCR other", "INCR p:k")), loading+" "+loading)
	r.want(r.apply(r.next(oplog.Effects, "INCR other", "INCR p:k")), fmt.Sprint("status ", Conflict))
	r.want(r.apply(r.next(oplog.Exec, "DEL p:plain", "SET p:plain next NX PX 1000", "GET other")), ":1 +OK $1 4")
	r.want(r.apply(r.next(oplog.Wait, "BLPOP p:list 0")), loading)
	r.restoreStep(RestorePrepare, "id")
	r.restoreStep(RestoreApply, "id")
	wantReply(t, r.do("KEYS", "*"), ErrRestoring)
}

func TestRestoreRejectsSortWhosePatternMayNameAKeyBeingReplaced(t *testing.T) {
	for _, level := range []int{feature.Patterns - 1, feature.Patterns} {
		r := harnessAtLevel(t, level)
		r.must("RPUSH ids 1")
		r.stage("p:", nil)
		r.restoreStep(RestoreFence, "id")
		for line, covered := range map[string]bool{
			"SORT_RO ids GET p:*":                       true,
			"SORT_RO ids BY p:weight:*->field":          true,
			"SORT_RO ids GET phonon_p:*.times_modified": true,
			"SORT ids GET * STORE result":               true,
			"SORT ids GET other:* STORE result":         false,
			"SORT_RO ids BY p:unsorted GET #":           false,
		} {
			rejected := covered && level >= feature.Patterns
			if got := r.line(line); equal(got, ErrRestoring) != rejected || !rejected && got.IsError() {
				t.Errorf("level %d: %s: %s", level, line, show(got))
			}
		}
	}
}

func TestRestoreNeedsWriteIntentForAllKeysBeforeBlockingClients(t *testing.T) {
	r := guardedHarness(t)
	r.stage("", nil)
	if out := r.apply(r.next(oplog.Run, RestoreFence+" id"))[0]; out.Status != NoIntent || !out.Missing.Covers(AllKeys) {
		t.Errorf("outcome = %+v, want a missing intent for AllKeys", out)
	}
}

// viewsDatabase models an application database that sums payloads, and deduplicates them by generation id.
type viewsDatabase struct{ views, generation int64 }

// drain claims each pending payload of the resource "page", adds it to the database, and marks it done.
func (d *viewsDatabase) drain(r *harness) {
	r.t.Helper()
	r.do("SESSION.PUT", "executor@eu", "5000", "executor", "", "client", "", "0")
	for {
		v := r.do("REF.WAITLAST", "page", "executor", "SESSION", "executor@eu")
		if len(v.Elems) == 0 {
			return
		}
		if n, _ := numeric.ParseInt([]byte(v.Elems[3].Str)); v.Elems[1].Int > d.generation {
			d.views, d.generation = d.views+n, v.Elems[1].Int
		}
		r.must(fmt.Sprint("REF.DONE page ", v.Elems[2].Int))
	}
}

func TestRestoredPayloadIsProcessedExactlyOnce(t *testing.T) {
	end := func(r *harness, owner string) { r.endSession(owner+"@eu", "") }
	for name, c := range map[string]struct {
		since func(r *harness, d *viewsDatabase)
		want  int64
	}{
		"stored since the backup": {func(r *harness, d *viewsDatabase) { end(r, "a"); d.drain(r) }, 101},
		"lost by FLUSHALL":        {func(r *harness, _ *viewsDatabase) { r.must("FLUSHALL") }, 101},
		"pending with more":       {func(r *harness, _ *viewsDatabase) { r.must("INCRBY page 10"); end(r, "a") }, 111},
		"still in use":            {func(r *harness, _ *viewsDatabase) { r.must("INCRBY page 10") }, 111},
		"a later one is in use": {func(r *harness, d *viewsDatabase) {
			end(r, "a")
			d.drain(r)
			r.join("page", "a")
			r.must("INCRBY page 10")
		}, 111},
	} {
		for _, prefix := range []string{"", "page", "phonon_"} {
			r, d := newHarness(t), &viewsDatabase{}
			r.join("page", "a")
			r.must("INCRBY page 1")
			blocks := blocksOf(t, r.m, 1)
			slices.Reverse(blocks)
			c.since(r, d)
			r.stage(prefix, blocks)
			r.applyRestore()
			r.join("page", "b")
			r.must("INCRBY page 100")
			end(r, "b")
			r.endSession("a@eu", "")
			want := c.want
			if name == "lost by FLUSHALL" && prefix == "phonon_" {
				want-- // the payload key is outside the restored prefix
			}
			d.drain(r)
			if d.views != want || r.do("DBSIZE").Int != 0 {
				t.Errorf("%s, prefix %q: %d views, want %d; keys %s", name, prefix, d.views, want, show(r.do("KEYS", "*")))
			}
		}
	}
}

func TestRestoreIntoNewClusterKeepsReferencesAndCountsDataOnce(t *testing.T) {
	old := newHarness(t)
	generation := old.join("page", "a")
	old.must("INCRBY page 1")
	blocks := blocksOf(t, old.m, 1)
	for _, d := range []*viewsDatabase{{}, {1, generation}} { // the old cluster may or may not have processed the payload
		r := newHarness(t)
		r.must(fmt.Sprint(RaiseTokens, " ", old.m.LastToken()+100))
		for _, command := range []string{LoadBackup, RestoreReferences} {
			for _, b := range blocks {
				if strings.Contains(b, nodelistSuffix) == (command == RestoreReferences) {
					r.restoreStep(command, b)
				}
			}
		}
		if got := r.join("page", "b"); got <= generation || r.do("REF.COUNT", "page").Int != 2 {
			t.Errorf("got generation %d, want above %d; got %s references, want 2", got, generation, show(r.do("REF.COUNT", "page")))
		}
		r.must("INCRBY page 100")
		r.endSession("b@eu", "expired")
		r.endSession(restoredSession("a@eu")+"@eu", "expired")
		d.drain(r)
		if d.views != 101 {
			t.Errorf("%d views, want 101", d.views)
		}
	}
}

func TestRefAcquireReturnsHigherGenerationIDAfterRestore(t *testing.T) {
	r := newHarness(t)
	generation := r.must("REF.ACQUIRE page a").Elems[1].Int
	r.stage("", blocksOf(t, r.m, BackupBlock))
	r.applyRestore()
	if got := r.join("page", "b"); got <= generation {
		t.Errorf("got generation %d, want above %d", got, generation)
	}
}

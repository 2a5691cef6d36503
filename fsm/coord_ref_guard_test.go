package fsm

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/fsm/errtext"
	"phonond/fsm/lineage"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// guardTable is a database that workers write with sqlguard.
type guardTable struct {
	guards, marks map[string]int64
	stored        []string
}

func newGuardTable() *guardTable {
	return &guardTable{guards: map[string]int64{}, marks: map[string]int64{}}
}

// guardedCluster is a cluster of one group.
type guardedCluster struct {
	*harness
	identity lineage.Cluster
}

func newGuardedCluster(t *testing.T, id string) guardedCluster {
	return guardedCluster{newHarness(t), lineage.Cluster{ID: id, Lineage: id}}
}

// restoredAs returns another cluster, into which a backup of c is restored now.
func (c guardedCluster) restoredAs(t *testing.T, id string) guardedCluster {
	r := loaded(t, c.m, BackupBlock, 0)
	r.idle(max(c.clock-r.clock, 0) + 1)
	r.do(RaiseTokens, fmt.Sprint(c.m.LastToken()+1000))
	return guardedCluster{r, lineage.Cluster{ID: id, Lineage: c.identity.Lineage, Restored: r.m.wall}}
}

// transact is a worker's transaction. It returns the reply of REF.GUARD.
func (c guardedCluster) transact(d *guardTable, resource string, generation int64, payload string, token ...string) resp.Value {
	var marks []string
	for _, name := range slices.Sorted(maps.Keys(d.marks)) {
		marks = append(marks, fmt.Sprint(name, " ", d.marks[name]))
	}
	if len(d.guards)+len(d.marks) == 0 {
		marks = []string{"empty 1"}
	}
	args := []string{"REF.GUARD", resource, fmt.Sprint(generation), fmt.Sprint(d.guards[resource]), strings.Join(marks, " ")}
	v := c.do(slices.Concat(args, token, []string{c.identity.String()})...)
	if v.IsError() {
		return v
	}
	if v.Elems[0].Str == verdictStore {
		d.guards[resource] = generation
		d.stored = append(d.stored, payload)
	}
	for due := v.Elems[1].Elems; len(due) > 0; due = due[2:] {
		d.marks[due[0].Str] = max(d.marks[due[0].Str], due[1].Int)
	}
	return v
}

// attempt executes a resource's oldest record. want is the start of the verdict or error.
func (c guardedCluster) attempt(d *guardTable, resource, want string) {
	c.t.Helper()
	claimed := c.claim(resource)
	wantOutcome(c.t, claimed, "claimed")
	token := fmt.Sprint(claimed.Elems[2].Int)
	v := c.transact(d, resource, claimed.Elems[1].Int, claimed.Elems[4].Str, token)
	switch text, uncertain := strings.CutPrefix(v.Str, "UNCERTAIN "); {
	case !v.IsError():
		wantOutcome(c.t, v, want)
		c.do("REF.DONE", resource, token)
	case !strings.HasPrefix(v.Str, want):
		c.t.Fatalf("got %s, want %s", v.Str, want)
	case uncertain:
		c.do("REF.FAIL", resource, token, text, "MAXATTEMPTS", "1")
	default:
		c.do("REF.FAIL", resource, token, text)
	}
}

// flush queues a record, and attempts it.
func (c guardedCluster) flush(d *guardTable, resource, payload, want string) {
	c.t.Helper()
	c.track(resource, payload, "NOCLAIM")
	c.attempt(d, resource, want)
}

func (d *guardTable) want(t *testing.T, stored string) {
	t.Helper()
	if got := strings.Join(d.stored, " "); got != stored {
		t.Errorf("the table has %q, want %q", got, stored)
	}
}

const (
	tableForeign = "MISMATCH the table phonond_generations belongs to the cluster "
	tableTaken   = "MISMATCH the table phonond_generations was last written by the cluster "
	tableLost    = "MISMATCH the table phonond_generations was taken over by the cluster "
	tableEmpty   = "MISMATCH the table phonond_generations is empty"
	tableBehind  = "MISMATCH the table phonond_generations has lost writes"
	tableAhead   = "MISMATCH the table phonond_generations is at generation "
)

func TestGuardTableRefusesAnotherLineageUntilItIsAccepted(t *testing.T) {
	d, production, test := newGuardTable(), newGuardedCluster(t, "production"), newGuardedCluster(t, "test")
	production.flush(d, "a", "1", "store")
	test.flush(d, "b", "2", tableForeign+"production, and this is the cluster test")
	test.wantRecords("b", "backoff:2")
	production.flush(d, "a", "3", "store")

	wantReply(t, production.do("REF.RESOLVE", "a"), resp.Null)
	test.do("REF.RESOLVE", "b")
	test.attempt(d, "b", "store")
	wantReply(t, test.do("EXISTS", string(resource("b").completions())), resp.Int(0))
	test.flush(d, "c", "4", "store")
	production.flush(d, "a", "5", tableLost+"test")

	production.do("REF.RESOLVE", "a") // both are accepted, so they share the table
	production.attempt(d, "a", "store")
	test.flush(d, "c", "6", "store")
	test.restoredAs(t, "successor").flush(d, "c", "7", "store")
	production.flush(d, "a", "8", "store")
	d.want(t, "1 3 2 4 5 6 7 8")
}

func TestGuardTableHasOneWriterPerLineage(t *testing.T) {
	d, old := newGuardTable(), newGuardedCluster(t, "old")
	old.flush(d, "a", "1", "store")
	practice := old.restoredAs(t, "practice")
	old.idle(2 * markRefresh)
	old.flush(d, "a", "2", "store")
	practice.flush(d, "b", "3", tableTaken+"old")

	successor := old.restoredAs(t, "successor")
	successor.flush(d, "a", "4", "store")
	old.flush(d, "c", "5", tableTaken+"successor")

	old.do("REF.RESOLVE", "c") // although its clock is behind the successor's
	old.attempt(d, "c", "store")
	old.flush(d, "c", "6", "store")
	successor.flush(d, "a", "7", tableTaken+"old")
	d.want(t, "1 2 4 5 6")
}

func TestGuardTableRefusesTheSideThatARecoveryHasReplaced(t *testing.T) {
	d, returned, recovered := newGuardTable(), newGuardedCluster(t, "one"), newGuardedCluster(t, "one")
	returned.flush(d, "a", "1", "store")
	recovered.m.BeginEpoch(Recovery{Wall: recovered.m.wall + 1000})
	recovered.flush(d, "a", "2", "store")
	returned.flush(d, "a", "3", tableAhead)
	returned.flush(d, "unwritten", "4", tableAhead)
	d.want(t, "1 2")
}

func TestAcceptingATableThatIsAheadRaisesTheTokens(t *testing.T) {
	d, c := newGuardTable(), newGuardedCluster(t, "one")
	ahead := int64(max(c.m.LastToken(), tokenAt(c.m.wall)) + 1e9)
	d.guards["a"], d.guards["b"], d.guards["absurd"] = ahead, ahead-1, maxStartToken+1
	c.flush(d, "a", "1", tableAhead)
	c.track("a", "2", "NOCLAIM")

	generation := c.do("REF.RESOLVE", "a").Int
	wantOutcome(t, c.transact(d, "a", generation, "1"), "store") // and the worker dies
	c.attempt(d, "a", "stored")
	c.attempt(d, "a", "store")
	c.flush(d, "b", "3", "store")

	c.flush(d, "absurd", "4", tableAhead)
	c.do("REF.RESOLVE", "absurd")
	c.attempt(d, "absurd", "store")
	d.want(t, "1 2 3 4")
	if last := c.m.LastToken(); last > uint64(ahead)+1000 {
		t.Errorf("the tokens are at %d, want just above %d", last, ahead)
	}
}

func TestRecordBelowItsGuardIsSkippedOnlyIfItHasLeftTheCluster(t *testing.T) {
	d, old := newGuardTable(), newGuardedCluster(t, "old")
	old.track("a", "1", "NOCLAIM")
	old.track("a", "2", "NOCLAIM")
	first := old.do("REF.INSPECT", "a").Elems[0].Field("generation").Int
	restored := old.restoredAs(t, "restored")
	old.attempt(d, "a", "store")
	old.attempt(d, "a", "store")
	wantOutcome(t, old.transact(d, "a", first, "zombie"), "stored")

	restored.attempt(d, "a", "UNCERTAIN possibly stored")
	wantReply(t, restored.do("REF.RESOLVE", "a"), resp.Null)
	restored.attempt(d, "a", "stored")
	restored.wantRecords("a", "dead:1")
	wantReply(t, restored.transact(d, "a", first, "zombie"), errtext.PossiblyStored(d.guards["a"]))
	restored.do("REF.RETRY", "a", fmt.Sprint(first))
	restored.attempt(d, "a", "store")
	d.want(t, "1 2 1")
}

func TestRetriedDeadLetterIsNotStoredTwice(t *testing.T) {
	for _, steps := range []string{
		"retry", "later retry", "later later retry", "queue retry store", "retry fail retry", "retry fail later retry",
		"later retry fail retry",
	} {
		for _, committed := range []bool{false, true} {
			d, c := newGuardTable(), newGuardedCluster(t, "one")
			c.flush(d, "a", "first", "store")
			c.track("a", "letter", "NOCLAIM")
			letter := c.oldest("a")
			if committed {
				c.transact(d, "a", letter, "letter")
			}
			c.failOldest("a", "MAXATTEMPTS", "1")
			for step := range strings.FieldsSeq(steps) {
				switch step {
				case "retry":
					letter = c.do("REF.RETRY", "a", fmt.Sprint(letter)).Int
				case "fail": // before it reaches the guard
					c.failOldest("a", "MAXATTEMPTS", "1")
				case "later":
					c.flush(d, "a", "later", "store")
				case "queue":
					c.track("a", "later", "NOCLAIM")
				case "store":
					c.attempt(d, "a", "store")
				}
			}
			if committed {
				c.attempt(d, "a", "UNCERTAIN possibly stored")
				d.stored = slices.DeleteFunc(d.stored, func(payload string) bool { return payload == "letter" })
				c.do("REF.RETRY", "a", fmt.Sprint(letter)) // the operator knows better
			}
			c.attempt(d, "a", "store")
			d.want(t, "first "+strings.Repeat("later ", strings.Count(steps, "later")+strings.Count(steps, "queue"))+"letter")
			wantReply(t, c.do("EXISTS", string(resource("a").completions())), resp.Int(0))
		}
	}
}

func TestGuardMarksAreSeldomWritten(t *testing.T) {
	d, c := newGuardTable(), newGuardedCluster(t, "one")
	c.flush(d, "a", "1", "store")
	first, index := maps.Clone(d.marks), c.m.version
	wantReply(t, c.transact(d, "b", 1, "2"), resp.List(resp.Str("store"), resp.List()))
	if c.m.version != index {
		t.Error("REF.GUARD has changed a key")
	}
	c.idle(markRefresh)
	c.flush(d, "a", "3", "store")
	first["write/one/one"], first[markName(progressMark, "one", c.m.cfg.Group)] = c.m.wall, c.m.wall
	if !maps.Equal(d.marks, first) || len(first) != 4 {
		t.Errorf("the marks are %v, want %v", d.marks, first)
	}

	d.marks["later/kind"] = 1
	c.flush(d, "a", "4", "store")
	d.marks["two words"] = 1
	wantReply(t, c.transact(d, "b", 2, "5"), errtext.Marks)
}

func TestAcceptanceOutlastsNeitherABackupNorARecovery(t *testing.T) {
	d, c := newGuardTable(), newGuardedCluster(t, "test")
	newGuardedCluster(t, "production").flush(d, "a", "1", "store")
	c.flush(d, "b", "2", tableForeign)
	c.do("REF.RESOLVE", "b")
	c.restoredAs(t, "copy").attempt(d, "b", tableForeign)
	c.m.BeginEpoch(Recovery{Wall: c.m.wall + 1000})
	c.attempt(d, "b", tableForeign)
}

func TestAttemptsDuringAMismatchDoNotCountTowardADeadLetter(t *testing.T) {
	d, c := newGuardTable(), newGuardedCluster(t, "test")
	newGuardedCluster(t, "production").flush(d, "a", "1", "store")
	c.track("b", "2", "NOCLAIM")
	for range 3 {
		c.attempt(d, "b", tableForeign)
		c.idle(2 * maxBackoff)
	}
	wantOutcome(t, c.failOldest("b", "MAXATTEMPTS", "2"), "backoff")
	c.idle(2 * maxBackoff)
	wantOutcome(t, c.failOldest("b", "MAXATTEMPTS", "2"), "dead")
}

// accept resolves the mismatch of a resource's oldest record, and attempts it.
func (c guardedCluster) accept(d *guardTable, resource, want string) {
	c.t.Helper()
	c.do("REF.RESOLVE", resource)
	c.attempt(d, resource, want)
}

func (c guardedCluster) oldest(resource string) int64 {
	return c.do("REF.INSPECT", resource).Elems[0].Field("generation").Int
}

func TestEqualGuardProvesNothingAfterATakeover(t *testing.T) {
	d, production := newGuardTable(), newGuardedCluster(t, "production")
	d.guards["earlier"] = 1
	for _, resource := range []string{"a", "b", "c"} {
		production.track(resource, resource, "NOCLAIM")
	}
	practice := production.restoredAs(t, "practice")
	practice.attempt(d, "a", "store")
	practice.attempt(d, "b", "store")

	production.attempt(d, "a", tableTaken)
	production.accept(d, "a", "stored")
	production.wantRecords("a", "dead:a")
	if err := production.do("REF.INSPECT", "a").Elems[0].Field("error").Str; !strings.HasPrefix(err, "possibly stored") {
		t.Errorf("the dead letter has the error %q", err)
	}
	production.attempt(d, "b", "UNCERTAIN possibly stored")

	production.track("later", "later", "NOCLAIM")
	for _, resource := range []string{"c", "later"} { // the cluster's own retries
		wantOutcome(t, production.transact(d, resource, production.oldest(resource), resource), "store")
		production.attempt(d, resource, "stored")
		wantReply(t, production.do("EXISTS", "phonon_"+resource+".completions"), resp.Int(0))
	}
	d.want(t, "a b c later")
}

func TestEqualGuardProvesNothingIfAnotherRestoreHasWrittenIt(t *testing.T) {
	d, old := newGuardTable(), newGuardedCluster(t, "old")
	d.guards["earlier"] = 1
	old.track("a", "1", "NOCLAIM")
	old.restoredAs(t, "first").attempt(d, "a", "store")
	old.idle(markRefresh)
	old.restoredAs(t, "second").attempt(d, "a", "UNCERTAIN possibly stored")
}

func TestAcceptanceWithinALineageStoresNothingTwice(t *testing.T) {
	d, old := newGuardTable(), newGuardedCluster(t, "old")
	old.track("a", "1", "NOCLAIM")
	old.track("a", "2", "NOCLAIM")
	restored := old.restoredAs(t, "restored")
	old.idle(markRefresh)
	old.attempt(d, "a", "store")
	old.attempt(d, "a", "store")
	old.flush(d, "a", "3", "store")

	restored.attempt(d, "a", tableTaken)
	restored.accept(d, "a", "stored")
	restored.attempt(d, "a", "UNCERTAIN possibly stored")
	restored.flush(d, "a", "4", "store")
	old.flush(d, "b", "5", tableTaken)
	d.want(t, "1 2 3 4")
}

func TestEmptyTableIsRefusedOnceTheTypeHasAnother(t *testing.T) {
	d, test, c := newGuardTable(), newGuardTable(), newGuardedCluster(t, "one")
	c.track("a", "1", "NOCLAIM")
	wantOutcome(t, c.transact(newGuardTable(), "a", c.oldest("a"), "1"), "store") // and it rolls back
	c.track("concurrent", "2", "NOCLAIM")
	claim := c.claim("concurrent")
	c.attempt(d, "a", "store")
	wantOutcome(t, c.transact(newGuardTable(), "concurrent", claim.Elems[1].Int, "2"), "store") // it has read earlier

	restarted, err := restore(c.m.cfg, bytes.NewReader(snapshotBytes(t, c.m)), nil)
	if err != nil {
		t.Fatal(err)
	}
	c.m = restarted
	c.flush(test, "a", "3", tableEmpty)
	c.track("typed", "4", "NOCLAIM", "TYPE", "second")
	c.attempt(newGuardTable(), "typed", "store")
	adopted := newGuardTable()
	adopted.guards["b"] = 1
	c.flush(adopted, "b", "5", "store")

	c.accept(test, "a", "store")
	c.flush(test, "b", "6", "store")
	c.flush(d, "b", "7", "store")
	test.want(t, "3 6")

	c.do("FLUSHDB")
	if len(c.m.guardedTypes) > 0 {
		t.Errorf("FLUSHDB has left %v", c.m.guardedTypes)
	}
}

func TestRestoredClusterRefusesAnEmptyTableUntilItIsAccepted(t *testing.T) {
	d, test, old := newGuardTable(), newGuardTable(), newGuardedCluster(t, "old")
	old.flush(d, "a", "1", "store")
	old.track("a", "2", "NOCLAIM")
	c := old.restoredAs(t, "successor")
	c.attempt(test, "a", tableEmpty)
	c.flush(test, "b", "3", tableEmpty)
	c.idle(2 * maxBackoff)
	c.attempt(d, "a", "store")
	d.want(t, "1 2")

	c.accept(test, "b", "store")
	c.flushType(test, "feature", "store")
	test.want(t, "3 feature")
}

// flushType is like flush for a record with a type, which is also its resource and its payload.
func (c guardedCluster) flushType(d *guardTable, recordType, want string) {
	c.t.Helper()
	c.track(recordType, recordType, "NOCLAIM", "TYPE", recordType)
	c.attempt(d, recordType, want)
}

// otherGroup returns another group of the cluster, whose clock is ahead by so many ms.
func (c guardedCluster) otherGroup(ahead int64) guardedCluster {
	config := testConfig()
	config.Group = "other"
	return guardedCluster{harnessWith(c.t, config, feature.Highest, c.clock+ahead), c.identity}
}

func TestTableThatBeganWithANewTypeIsRefusedForOlderOnes(t *testing.T) {
	for _, sameGroup := range []bool{true, false} {
		d, test, c := newGuardTable(), newGuardTable(), newGuardedCluster(t, "one")
		c.flushType(d, "views", "store")
		c.idle(2 * clockMargin)
		first := c
		if !sameGroup {
			first = c.otherGroup(0)
		}
		first.flushType(test, "feature", "store")
		c.m = restored(t, c.m)
		c.flushType(test, "later", "store")
		c.flushType(test, "views", tableEmpty)
		test.want(t, "feature later")

		c.accept(test, "views", "store")
		c.flushType(test, "views", "store")
		c.flushType(d, "views", "store")
		c.flushType(d, "later", "store")
	}
}

func TestTableIsNeverTooNewForItsOwnTypes(t *testing.T) {
	for name, begin := range map[string]func(c guardedCluster, d *guardTable){
		"a slow transaction has found it empty too": func(c guardedCluster, d *guardTable) {
			c.track("slow", "1", "NOCLAIM")
			claim, seen := c.claim("slow"), newGuardTable()
			c.flushType(d, "views", "store")
			c.idle(2 * clockMargin)
			wantOutcome(t, c.transact(seen, "slow", claim.Elems[1].Int, "1"), "store")
			for mark, value := range seen.marks {
				d.marks[mark] = max(d.marks[mark], value)
			}
		},
		"its marks were left to a transaction that rolled back": func(c guardedCluster, d *guardTable) {
			other := newGuardTable()
			c.otherGroup(clockMargin/2).flushType(other, "feature", "store")
			c.flushType(d, "views", "store")
			d.marks = other.marks
		},
		"a group with a fast clock has begun it": func(c guardedCluster, d *guardTable) {
			c.otherGroup(60_000).flushType(d, "feature", "store")
		},
		"a group with a fast clock has found it empty too": func(c guardedCluster, d *guardTable) {
			other := newGuardTable()
			c.otherGroup(60_000).flushType(other, "feature", "store")
			c.flushType(d, "views", "store")
			maps.Copy(d.marks, other.marks)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d, c := newGuardTable(), newGuardedCluster(t, "one")
			begin(c, d)
			thrice := func(c guardedCluster) {
				for range 3 {
					c.flushType(d, "views", "store")
					c.idle(2 * clockMargin)
				}
			}
			thrice(c)
			c.m.BeginEpoch(Recovery{Wall: c.m.wall + 1000})
			thrice(c)
			target := c.otherGroup(120_000) // of a migration
			target.do(RaiseTokens, fmt.Sprint(c.m.LastToken()))
			thrice(target)
			c.do(RaiseTokens, fmt.Sprint(target.m.LastToken()))
			c.idle(240_000)
			thrice(c.restoredAs(t, "successor"))
		})
	}
}

func (d *guardTable) clone() *guardTable {
	return &guardTable{guards: maps.Clone(d.guards), marks: maps.Clone(d.marks)}
}

// progress stores two records, so that the group sees a new progress mark.
func (c guardedCluster) progress(d *guardTable, resource string) {
	c.t.Helper()
	c.idle(markRefresh)
	c.flush(d, resource, "marking", "store")
	c.flush(d, resource, "seeing", "store")
}

func TestTableThatHasLostWritesIsRefusedUntilItIsAccepted(t *testing.T) {
	d, c := newGuardTable(), newGuardedCluster(t, "one")
	other := c.otherGroup(0)
	c.progress(d, "a")
	other.progress(d, "other")
	backup := d.clone()
	c.progress(d, "a")
	other.progress(d, "other")

	c.m = restored(t, c.m)
	d = backup.clone()
	c.flush(d, "b", "1", tableBehind)
	other.flush(d, "other", "2", tableBehind)
	c.accept(d, "b", "store")
	other.idle(2 * maxBackoff)
	other.attempt(d, "other", "store")
	c.flush(d, "a", "3", "store")
	d.want(t, "1 2 3")

	accepted := d.clone()
	c.progress(d, "a")
	c.flush(backup, "again", "4", tableBehind)
	c.flush(accepted, "since", "5", tableBehind)
}

func TestAcceptanceIsOnlyForTheTableThatWasRefused(t *testing.T) {
	d, c := newGuardTable(), newGuardedCluster(t, "one")
	foreign, stranger := newGuardTable(), newGuardedCluster(t, "test")
	stranger.flush(foreign, "a", "test", "store")
	c.progress(d, "a")
	older := d.clone()
	c.progress(d, "a")
	promoted := d.clone()
	c.progress(d, "a")

	c.flush(promoted, "b", "1", tableBehind)
	c.do("REF.RESOLVE", "b")
	for want, wrong := range map[string]*guardTable{tableEmpty: newGuardTable(), tableForeign: foreign, tableBehind: older} {
		c.attempt(wrong, "b", want)
		c.idle(2 * maxBackoff)
	}
	c.attempt(promoted, "b", "store")
	promoted.want(t, "1")

	c.flush(foreign, "c", "2", tableForeign)
	stranger.progress(foreign, "a") // the table stays the same one
	c.accept(foreign, "c", "store")
}

func TestEarlierClaimIsNotRefusedAndHidesNoLoss(t *testing.T) {
	d, c := newGuardTable(), newGuardedCluster(t, "one")
	c.progress(d, "a")
	c.track("slow", "1", "NOCLAIM")
	claim, old := c.claim("slow"), d.clone()
	c.progress(d, "a")
	c.idle(markRefresh)
	wantOutcome(t, c.transact(old, "slow", claim.Elems[1].Int, "1"), "store")
	c.otherGroup(0).flush(old, "idle", "2", "store")
	c.flush(old, "a", "3", tableBehind)
}

func TestWorkerWhoseClaimHasEndedRaisesNoAlarmAndWritesNoDoubtfulTable(t *testing.T) {
	d, c := newGuardTable(), newGuardedCluster(t, "one")
	c.progress(d, "a")
	c.track("slow", "1", "NOCLAIM")
	claim, old := c.claim("slow"), d.clone()
	generation, token := claim.Elems[1].Int, fmt.Sprint(claim.Elems[2].Int)
	c.do("REF.YIELD", "slow", token)
	c.progress(d, "a")
	c.idle(2 * clockMargin)
	newer := newGuardTable()
	c.flushType(newer, "feature", "store")
	for range 2 { // without a successor, and with one
		for _, doubtful := range []*guardTable{old, newGuardTable(), newer} {
			wantReply(t, c.transact(doubtful, "slow", generation, "1", token), errtext.ClaimEnded)
		}
		wantOutcome(t, c.transact(d.clone(), "slow", generation, "1", token), "store")
		if next := c.claim("slow"); next.Elems[0].Str == "claimed" {
			claim = next
		}
	}
	if v := c.transact(old, "slow", generation, "1", "0"); !strings.HasPrefix(v.Str, tableBehind) {
		t.Errorf("a worker that names no claim got %v", v)
	}
	c.do("REF.DONE", "slow", fmt.Sprint(claim.Elems[2].Int))
	wantReply(t, c.transact(newGuardTable(), "slow", generation, "1", token), errtext.ClaimEnded)
}

func TestMarkFromAFastClockHidesNoLoss(t *testing.T) {
	d, c := newGuardTable(), newGuardedCluster(t, "one")
	c.progress(d, "a")
	for name := range d.marks {
		if strings.HasPrefix(name, progressMark) {
			d.marks[name] += (24 * time.Hour).Milliseconds()
		}
	}
	c.progress(d, "a")
	backup := d.clone()
	c.progress(d, "a")
	c.flush(backup, "b", "1", tableBehind)
}

func TestSkippedMarksAndSeveralDatabasesAreNoLoss(t *testing.T) {
	first, second, c := newGuardTable(), newGuardTable(), newGuardedCluster(t, "one")
	c.track("a", "1", "NOCLAIM")
	generation := c.claim("a").Elems[1].Int
	for _, d := range []*guardTable{first, second} { // one record is stored in both
		wantOutcome(t, c.transact(d, "a", generation, "1"), "store")
	}
	for range 2 {
		c.progress(first, "b")
		c.progress(second, "c")
	}

	c.idle(markRefresh)
	skipped := maps.Clone(first.marks)
	c.flush(first, "b", "2", "store")
	first.marks = skipped
	c.flush(first, "b", "3", "store")
}

func TestSeenTablesAreBounded(t *testing.T) {
	var list seenTables
	for i := range uint64(maxSeenTables + 1) {
		list = list.with(seenTable{id: tableID{token: i}, progress: 1}).with(seenTable{progress: 2})
	}
	if len(list) != maxSeenTables || list.find(tableID{token: 1}).progress != 0 || list.find(tableID{}).progress != 2 {
		t.Errorf("the group has %d tables, from %v to %v", len(list), list[0], list[len(list)-1])
	}
}

func TestGuardedTypesAreBounded(t *testing.T) {
	d, c := newGuardTable(), newGuardedCluster(t, "one")
	for i := range maxGuardedTypes + 1 {
		c.track("a", "1", "NOCLAIM", "TYPE", fmt.Sprint(i))
		c.attempt(d, "a", "store")
	}
	if _, oldest := c.m.guardedTypes.find(0, "0"); oldest || len(c.m.guardedTypes) != maxGuardedTypes {
		t.Errorf("the group has %d types, and the oldest: %v", len(c.m.guardedTypes), oldest)
	}
}

func machineWithGuardedType(t *testing.T) *machine {
	c := guardedCluster{harnessAtLevel(t, feature.Bindings), lineage.Cluster{ID: "b", Lineage: "a"}}
	d := newGuardTable()
	for range 2 {
		c.track("a", "1", "NOCLAIM", "TYPE", "views")
		c.attempt(d, "a", "store")
	}
	return c.m
}

//go:build unix

package merging

import (
	"reflect"
	"testing"

	"phonond/scripts/lab/e2e/exactlyonce/ledger"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

type fixture struct {
	ledger.Ledger
	database
}

func TestLedgerDetectsLostAndDuplicateEvents(t *testing.T) {
	const e = "#1"
	one := []string{e}
	for name, tt := range map[string]struct {
		history func(*fixture)
		want    verdict
	}{
		"stored once":             {func(l *fixture) { l.Accept(e); l.store("a", 1, e) }, verdict{}},
		"generation repeated":     {func(l *fixture) { l.Accept(e); l.store("a", 1, e); l.store("a", 1, e) }, verdict{}},
		"in two generations":      {func(l *fixture) { l.Accept(e); l.store("a", 1, e); l.store("a", 2, e) }, verdict{doubled: one}},
		"twice in a payload":      {func(l *fixture) { l.Accept(e); l.store("a", 1, e, e) }, verdict{doubled: one}},
		"accepted only":           {func(l *fixture) { l.Accept(e) }, verdict{lost: one}},
		"never accepted":          {func(*fixture) {}, verdict{}},
		"interrupted but stored":  {func(l *fixture) { l.store("a", 1, e) }, verdict{}},
		"interrupted and doubled": {func(l *fixture) { l.store("a", 1, e, e) }, verdict{doubled: one}},
		"interrupted but merged":  {func(l *fixture) { l.Acknowledge(e) }, verdict{lost: one}},
		"killed before the merge": {func(l *fixture) { l.Accept(e); l.Orphan(e) }, verdict{unsent: 1}},
		"killed after the merge":  {func(l *fixture) { l.Accept(e); l.Orphan(e); l.Acknowledge(e) }, verdict{lost: one}},
		"killed and doubled":      {func(l *fixture) { l.Accept(e); l.Orphan(e); l.store("a", 1, e, e) }, verdict{doubled: one}},
		"in another record":       {func(l *fixture) { l.Accept(e); l.store("b", 1, e) }, verdict{lost: one, foreign: one}},
		"never issued":            {func(l *fixture) { l.store("a", 1, "#2") }, verdict{foreign: []string{"#2"}}},
		"empty record":            {func(l *fixture) { l.store("a", 1) }, verdict{empty: []string{"a"}}},
	} {
		t.Run(name, func(t *testing.T) {
			l := new(fixture)
			l.Issue("a")
			tt.history(l)
			wantPass := reflect.DeepEqual(tt.want, verdict{unsent: tt.want.unsent})
			tt.want.events = 1
			if got := l.verdict(&l.Ledger); !reflect.DeepEqual(got, tt.want) || (got.err() == nil) != wantPass {
				t.Errorf("verdict = %+v (%v), want %+v", got, got.err(), tt.want)
			}
		})
	}
}

func TestLedgerReportsOutOfOrderWriteAsLost(t *testing.T) {
	l := new(fixture)
	first, second, other := l.Issue("a"), l.Issue("a"), l.Issue("b")
	l.Accept(first, second, other)
	l.store("a", 9, second)
	l.store("a", 8, first)
	l.store("b", 7, other)
	if got := l.verdict(&l.Ledger).lost; !reflect.DeepEqual(got, []string{first}) {
		t.Errorf("lost = %v, want only %s", got, first)
	}
	if l.has("a", 8) || !l.has("a", 9) || l.has("b", 9) {
		t.Errorf("the database has %v, want generation 9 of a and 7 of b", l.applied)
	}
}

func TestReportFailsOnLeftoverKeysHangsAndCrashes(t *testing.T) {
	for _, v := range []verdict{{stranded: []string{"key"}}, {hung: []string{"flush"}}, {errors: []string{"exit 1"}}} {
		var r report
		r.traces = t.TempDir()
		r.add(rig.Go, "kill", "", newExperiment(settings{}), v, 1)
		if r.print() == nil {
			t.Errorf("the report passes with verdict %+v, want a failure", v)
		}
	}
}

package fsm

import (
	"testing"

	"phonond/fsm/errtext"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

func TestRefusalIsListedOnRequestAndCountedUntilItExpires(t *testing.T) {
	r := newHarness(t)
	r.do("AGG.DECLARE", "views", "n", "sum")
	r.do("AGG.BIND", "views", "unguarded")
	r.do("AGG.BIND", "views", "table:b")
	refused := r.do("AGG.BIND", "views", "table:c")
	wantCounts := func(want int) {
		t.Helper()
		if s := r.m.Stats(); s.Failing != want || s.Mismatched != want {
			t.Errorf("%d resources fail and %d have a mismatch, want %d", s.Failing, s.Mismatched, want)
		}
		if rows := r.do("REF.RECORDS", "STATE", "refused").Elems; len(rows) != want {
			t.Fatalf("refusals = %+v, want %d", rows, want)
		}
	}
	r.idle(3000)
	wantCounts(1)
	row := r.do("REF.RECORDS", "STATE", "refused").Elems[0]
	wantReply(t, row.Field("error"), resp.Str(refused.Str))
	if age := row.Field("age-ms").Int; age < 3000 || age > 3100 {
		t.Errorf("age = %d ms, want about 3000", age)
	}
	for _, query := range [][]string{
		{}, {"STATE", "backoff"}, {"STATE", "ready"}, {"STATE", "refused", "PREFIX", "x"},
		{"STATE", "refused", "TYPE", "Views"}, {"STATE", "refused", "COUNT", "0"},
	} {
		if rows := r.do(append([]string{"REF.RECORDS"}, query...)...).Elems; len(rows) > 0 {
			t.Errorf("REF.RECORDS %q = %+v", query, rows)
		}
	}
	r.idle(refusalTTL)
	wantCounts(0)
}

func TestRefusedIsNoStateBeforeBindings(t *testing.T) {
	wantReply(t, harnessAtLevel(t, feature.Bindings-1).do("REF.RECORDS", "STATE", "refused"),
		errtext.RecordState("open, queued, ready, executing, backoff, dead"))
}

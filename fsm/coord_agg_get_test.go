package fsm

import (
	"fmt"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/resp"
)

func TestGetListsTheUnstoredRowsOfAKeyOldestFirst(t *testing.T) {
	r := newGuardedViews(t)
	stored := r.must("AGG.GET views home FIELDS 1 n").Elems[0]
	if stored.Int == 0 || stored.Int > r.db.guard {
		t.Fatalf("the guard is at %d, and its lower bound at %d", r.db.guard, stored.Int)
	}
	r.add("", "home 1 ann news 5 eve bad 1 bob")
	token := r.claimRows()
	r.must("AGG.REJECT views " + token + " bad refused")
	r.add("", "home 2 bob")
	records := r.must("REF.INSPECT views").Elems
	claimed, open := records[0].Field("generation"), records[1].Field("generation")

	rows := resp.List(
		resp.List(claimed, resp.Str("ann"), resp.Str("1")),
		resp.List(open, resp.Str("bob"), resp.Str("2")),
	)
	wantReply(t, resp.List(r.must("AGG.GET views home FIELDS 2 who n").Elems[:5]...),
		resp.List(stored, open, resp.Str("  "), rows, resp.Int(0)))
	wantReply(t, r.must("AGG.GET views bad FIELDS 1 n").Elems[3], resp.Strs())
	r.must("AGG.DONE views " + token)
	reply := r.must("AGG.GET views news FIELDS 1 n").Elems
	wantReply(t, reply[0], resp.Int64(open.Int-1))
	wantReply(t, reply[3], resp.Strs())
}

func TestGetFailsWhileUnstoredKeysHaveOtherTypes(t *testing.T) {
	const naive, aware = "\x00(4:acme28:\x00l2026-12-31T03:00:00.000000", "\x00(4:acme28:\x00t2026-12-31T03:00:00.000000"
	for _, c := range []struct{ key, other, keyTypes, otherTypes string }{
		{key: "\x00i42", other: "42", keyTypes: "(integer)", otherTypes: "(text)"},
		{key: aware, other: naive, keyTypes: "(text, time with a zone)", otherTypes: "(text, time without a zone)"},
	} {
		r := newGuardedViews(t)
		get := func(key string) resp.Value { return r.line("AGG.GET views " + key + " FIELDS 1 n") }
		r.add("", c.key+" 1 ann")
		wantReply(t, get(c.other), errtext.KeyType(c.otherTypes, c.keyTypes))
		r.add("", c.other+" 1 ann "+c.key+" 1 ann")
		token := r.claimRows()
		r.add("", c.key+" 1 ann")
		wantReply(t, get(c.key), errtext.KeyType(c.keyTypes, c.otherTypes))
		r.must("AGG.DONE views " + token)
		if reply := get(c.key); reply.IsError() || len(reply.Elems[3].Elems) != 1 {
			t.Errorf("once the other keys are stored, the reply is %s, want one row", show(reply))
		}
	}
}

func TestOnlyWorkersThatKnowTheTypesStoreThem(t *testing.T) {
	const tuple = "\x00(4:acme3:\x00i7"
	r := newGuardedViews(t)
	wantReply(t, r.add("", "home \x00d0.1 ann"), errtext.NotNumber("n"))
	wantReply(t, r.add("TYPES", "home \x00D2026-12-31 ann"), errtext.NotTyped("n"))
	r.add("TYPES", "home 1 ann")
	r.wantSettled("store", 1)

	for _, rows := range []string{tuple + " 1 ann", "home \x00d0.1 ann", "home 1 \x00t2026-12-31T03:00:00.000000"} {
		r.add("TYPES", rows)
		r.idle(1000)
		wantReply(t, r.ask("old"), errtext.UnknownTypes)
		token := fmt.Sprint(r.ask("x", "TYPES").Elems[3].Int)
		key := r.must("AGG.READ views " + token + " 0 FIELDS 1 n").Elems[1].Elems[0].Str
		r.must("AGG.REJECT views "+token+" "+key+" refused", "AGG.DONE views "+token)

		letters, _ := r.deadLetters()
		r.must("REF.RETRY views " + letters[0])
		r.idle(1000)
		wantReply(t, r.ask("old"), errtext.UnknownTypes)
		r.must(fmt.Sprint("AGG.DONE views ", r.ask("x", "TYPES").Elems[3].Int))
	}
	wantReply(t, r.must("AGG.GET views home FIELDS 2 n who").Elems[2], resp.Str("dt"))
	r.add("", "home 2 bob")
	r.wantStored("home 2 bob")
}

func TestRowWithMixedTypesBecomesAReadableDeadLetter(t *testing.T) {
	const key = "\x00(4:acme28:\x00t2026-12-31T03:00:00.000000"
	r := newGuardedViews(t)
	r.add("TYPES", key+" \x00d0.10 \x00D2026-12-31 "+key+" 2 \x00D2027-01-01")
	r.add("TYPES", key+" 0.5 bob")
	const want = `{"key":"(acme, 2026-12-31T03:00:00Z)","values":{"n":"2.10","who":"bob"}}`
	if _, payloads := r.deadLetters(); len(payloads) != 1 || payloads[0] != want {
		t.Errorf("the dead letters are %q, want %s", payloads, want)
	}
}

func TestReplayBelowLevel8RejectsTypes(t *testing.T) {
	old := declareViews(harnessAtLevel(t, oldlevel.Attempts))
	wantReply(t, old.add("TYPES", "home 1 ann"), resp.ErrSyntax)
	wantReply(t, old.ask("x", "TYPES"), resp.ErrSyntax)
}

func TestMissingGuardIsAMismatchIfItIsRequired(t *testing.T) {
	r := newGuardedViews(t)
	wantReply(t, r.must("AGG.CHECK views NONE"), resp.Str(verdictSuspect))
	stored := r.must("AGG.GET views home FIELDS 1 n").Elems[0].Int
	token := r.claimRows()
	wantReply(t, r.line("AGG.CHECK views NONE "+token), errtext.GuardMissing(stored, "views"))
	r.must("AGG.RESOLVE views ACCEPT")
	wantReply(t, r.line("AGG.CHECK views NONE "+token), resp.Str(verdictStore))
}

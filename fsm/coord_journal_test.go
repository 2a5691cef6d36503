package fsm

import (
	"fmt"
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

// The journal must drop its oldest events when it exceeds either the count limit or the byte limit.
func TestLockJournalDropsOldestEvents(t *testing.T) {
	for _, tt := range []struct {
		name         string
		owner        string
		grants, kept int
	}{
		{name: "too many events", owner: "o", grants: journalSize, kept: journalSize},
		{name: "long names", owner: strings.Repeat("o", journalBytes/4), grants: 10, kept: 3},
		{name: "one oversized event", owner: strings.Repeat("o", journalBytes), grants: 1, kept: 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newHarness(t)
			for i := range tt.grants {
				v := r.do("LOCK.ACQUIRE", "k", tt.owner, "1000")
				r.do("LOCK.RELEASE", "k", fmt.Sprint(v.Elems[0].Int))
				if i == 0 && tt.kept > 0 {
					if v := r.do("TOLD", "k", "0", "10"); len(v.Elems) != 3 {
						t.Fatalf("got %d events, want 2", len(v.Elems)-1)
					}
				}
			}
			last, bytes := 2*tt.grants, 0
			v := r.do("TOLD", "k", "0", fmt.Sprint(last))
			if len(v.Elems) != 1+tt.kept || v.Elems[0].Int != int64(last) {
				t.Fatalf("%d events up to %d are kept, want %d up to %d", len(v.Elems)-1, v.Elems[0].Int, tt.kept, last)
			}
			for i := range r.m.journal.kept {
				bytes += r.m.journal.kept[i].bytes()
			}
			if bytes != r.m.journal.bytes || bytes > journalBytes {
				t.Errorf("journal holds %d bytes, and its counter says %d", bytes, r.m.journal.bytes)
			}
			if v := r.do("TOLD", "k", fmt.Sprint(last-tt.kept-1), "10"); !strings.HasPrefix(v.Str, "COMPACTED ") {
				t.Errorf("reading from a dropped event = %s, want COMPACTED", show(v))
			}
			if v := r.do("TOLD", "k", fmt.Sprint(last-tt.kept), "10"); v.Kind != resp.Array {
				t.Errorf("reading from the oldest event = %s, want a list", show(v))
			}
		})
	}
}

func TestEventsOfReferencesMatchTheNameOfTheirResource(t *testing.T) {
	r := newHarness(t)
	r.must("SESSION.PUT s@eu 60000 me - cli - 0")
	r.must("REF.ACQUIRE app:r me SESSION s@eu")
	for pattern, want := range map[string]int{
		"app:*": 1, "app:r": 1, "phonon_app:r.nodelist": 1, "*": 1, "app:": 0, "app:r.*": 0, "other:*": 0,
	} {
		if events := r.do("TOLD", pattern, "0", "10").Elems[1:]; len(events) != want {
			t.Errorf("%s matches %d events, want %d", pattern, len(events), want)
		}
	}
}

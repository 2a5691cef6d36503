package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// index calls AGG.INDEX until it is done, and returns the number of calls.
func (r viewsHarness) index(fold string) (calls int) {
	r.t.Helper()
	for reply := resp.Int(0); reply.Int == 0; calls++ {
		if reply = r.do("AGG.INDEX", "views", fold); reply.IsError() || calls > 100 {
			r.t.Fatalf("call %d of AGG.INDEX replies %s", calls, show(reply))
		}
	}
	return calls
}

// wantSimilar compares the other keys in a reply to AGG.GET, each with its numbers of rows and letters.
func (r viewsHarness) wantSimilar(key string, want ...string) {
	r.t.Helper()
	reply := r.must("AGG.GET views " + key + " FIELDS 1 n").Elems
	wantReply(r.t, reply[7], resp.Str("u"))
	var got []string
	for _, other := range reply[8].Elems {
		got = append(got, fmt.Sprint(other.Elems[0].Str, " ", len(other.Elems[1].Elems), len(other.Elems[2].Elems)))
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("the keys that are similar to %s are %q, want %q", key, got, want)
	}
}

func (r viewsHarness) wantNoIndexes() {
	r.t.Helper()
	wantReply(r.t, r.must("KEYS *.index.*"), resp.Strs())
}

func TestGetFollowsOtherSpellingsUntilTheyAreStored(t *testing.T) {
	r := newViews(t)
	r.add("", "Home 1 ann HOME 1 ann hôme 1 ann news 1 bob")
	token := r.claimRows()
	r.wantNoIndexes()
	r.index("u")
	r.add("", "home 1 ann Home 1 ann")
	r.wantSimilar("home", "HOME 1 0", "Home 2 0", "hôme 1 0")

	r.must("AGG.REJECT views "+token+" HOME refused", "AGG.DEFER views "+token+" later hôme", "AGG.DONE views "+token)
	r.wantSimilar("home", "HOME 0 1", "Home 1 0", "hôme 1 0")
	letters, _ := r.deadLetters()
	r.must("REF.RETRY views " + letters[0])
	r.wantSimilar("home", "HOME 1 0", "Home 1 0", "hôme 1 0")
	r.must("AGG.DONE views " + r.claimRows())
	r.must("AGG.DONE views " + r.claimRows())
	r.wantSimilar("home")
	r.wantNoIndexes()

	r.add("", "Home 1 ann")
	r.index("")
	r.add("", "HOME 1 ann")
	r.wantNoIndexes()
}

func TestIndexIsBuiltInPagesAndGetSaysWhenItIsIncomplete(t *testing.T) {
	r := newViews(t)
	var rows strings.Builder
	for i := range 2*pageRows + 1 {
		fmt.Fprint(&rows, "Key", i, " 1 ann ")
	}
	r.add("", rows.String())
	r.must("AGG.INDEX views u")
	wantReply(t, r.must("AGG.GET views key7 FIELDS 1 n").Elems[7], resp.Null)
	if calls := r.index("u"); calls < 3 {
		t.Errorf("the index took %d calls", calls)
	}
	r.wantSimilar("key7", "Key7 1 0")

	r.do("DEL", r.must("KEYS *.index.*").Elems[0].Str)
	wantReply(t, r.must("AGG.GET views key7 FIELDS 1 n").Elems[7], resp.Null)
	r.index("*")
	wantReply(t, r.must("AGG.GET views key7 FIELDS 1 n").Elems[8], resp.Null)
	wantReply(t, r.line("AGG.INDEX views x"), resp.ErrSyntax)
}

func TestIndexListsTheDeadLettersThatAreInNoList(t *testing.T) {
	r := newViews(t)
	want := r.overflow()
	r.must("DEL views.aggregator.older{views}") // as they were left below level 10
	wantReply(t, r.must("AGG.GET views home FIELDS 1 n").Elems[7], resp.Null)
	r.index("")
	wantReply(t, r.must("AGG.GET views home FIELDS 1 n").Elems[7], resp.Str(""))
	if got := r.lettersOf("home"); !slices.Equal(got, want) {
		t.Errorf("the letters are %q, want %q", got, want)
	}
}

func TestReplayBelowLevel10KeepsNoListsOfLetters(t *testing.T) {
	old := declareViews(harnessAtLevel(t, feature.Deferrals))
	old.overflow()
	if reply := old.must("AGG.GET views home FIELDS 1 n"); len(reply.Elems) != 5 {
		t.Errorf("the reply is %s, want five elements", show(reply))
	}
	wantReply(t, old.must("EXISTS views.aggregator.older{views} views.aggregator.moved{views}"), resp.Int(0))
}

package fsm

import (
	"slices"
	"testing"
)

const maxSum = "9223372036854775807"

// lettersOf returns the sums in a key's dead letters, as AGG.GET lists them.
func (r viewsHarness) lettersOf(key string) (sums []string) {
	r.t.Helper()
	for _, letter := range r.must("AGG.GET views " + key + " FIELDS 1 n").Elems[6].Elems {
		sums = append(sums, letter.Elems[1].Str)
	}
	return sums
}

// overflow gives the key "home" three dead letters, and returns their sums, oldest first.
func (r viewsHarness) overflow() []string {
	sums := []string{"9223372036854775801", "9223372036854775802", "9223372036854775803"}
	for _, sum := range append(sums, maxSum) {
		r.add("", "home "+sum+" ann")
	}
	return sums
}

func TestGetListsEachDeadLetterOfAKeyUntilItIsDropped(t *testing.T) {
	for _, order := range [][]int{{0, 0, 0}, {2, 1, 0}, {1, 1, 0}, {1, 0, 0}} {
		r := newViews(t)
		want := r.overflow()
		letters, _ := r.deadLetters()
		slices.Sort(letters)
		for _, i := range order {
			if got := r.lettersOf("home"); !slices.Equal(got, want) {
				t.Fatalf("in the order %v, the letters are %q, want %q", order, got, want)
			}
			r.must("REF.DROP views " + letters[i])
			letters, want = slices.Delete(letters, i, i+1), slices.Delete(want, i, i+1)
		}
		if n := r.must("EXISTS views.aggregator.dead{views} views.aggregator.older{views}").Int; n != 0 {
			t.Errorf("in the order %v, %d parts outlast the letters", order, n)
		}
	}
}

func TestGetTellsThatARowHasMovedToOrFromTheDeadLetters(t *testing.T) {
	r := newViews(t)
	var last int64
	wantMoved := func(after string, want bool) {
		t.Helper()
		moved := r.must("AGG.GET views home FIELDS 1 n").Elems[5].Int
		if (moved != last) != want {
			t.Errorf("after %s, the token is %d, and was %d", after, moved, last)
		}
		last = moved
	}
	for _, step := range []string{"a rejection", "a rejection that joins the letter"} {
		r.add("", "home 1 ann")
		token := r.claimRows()
		wantMoved("an addition", false)
		r.must("AGG.REJECT views "+token+" home refused", "AGG.DONE views "+token)
		wantMoved(step, true)
	}
	if got := r.lettersOf("home"); !slices.Equal(got, []string{"2"}) {
		t.Errorf("the letters are %q, want one of 2", got)
	}

	letters, _ := r.deadLetters()
	r.must("REF.RETRY views " + letters[0])
	wantMoved("a retry", true)
	r.add("", "home "+maxSum+" ann")
	wantMoved("an overflow", true)
	r.must("AGG.DEFER views " + r.claimRows() + " later home")
	wantMoved("a deferral", true)
}

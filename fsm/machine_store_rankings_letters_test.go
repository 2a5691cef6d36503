package fsm

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"phonond/redisproto/command"
)

// addLetters gives a resource n more dead letters, and returns their generations.
func (r *harness) addLetters(resource string, n int) (generations []int64) {
	r.t.Helper()
	for range n {
		r.track(resource, "payload", "NOCLAIM")
		generations = append(generations, r.do("REF.INSPECT", resource, "COUNT", "1").Elems[0].Field("generation").Int)
		r.failOldest(resource, "MAXATTEMPTS", "1")
	}
	return generations
}

// listedLetters returns the generations that REF.RECORDS lists as dead.
func (r *harness) listedLetters() (generations []int64) {
	for _, row := range r.do("REF.RECORDS", "STATE", "dead").Elems {
		generations = append(generations, row.Field("generation").Int)
	}
	return generations
}

func TestListingAFewDeadLettersCostsTheSameAmongMany(t *testing.T) {
	r := newHarness(t)
	allocated := func(args ...string) uint64 {
		call := callOf(0, args...)
		least := ^uint64(0)
		for range 5 { // other goroutines may allocate too
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			reply := r.m.Read(call)
			runtime.ReadMemStats(&after)
			if len(reply.Elems) != 1 {
				t.Fatalf("%q = %s, want one record", args, show(reply))
			}
			least = min(least, after.TotalAlloc-before.TotalAlloc)
		}
		return least
	}
	both := func() uint64 {
		return allocated("REF.RECORDS", "COUNT", "1") + allocated("REF.INSPECT", "doc", "COUNT", "1")
	}
	r.addLetters("doc", 200)
	few := both()
	r.addLetters("doc", 1800)
	if many := both(); many > few*5/4 {
		t.Errorf("listing allocates %d bytes among 200 dead letters, and %d among 2,000", few, many)
	}
}

func TestDeadLettersAreListedInOrderAsTheyComeAndGo(t *testing.T) {
	r := newHarness(t)
	rng := rand.New(rand.NewPCG(1, 2))
	var want []int64
	check := func(when string) {
		t.Helper()
		if got := r.listedLetters(); !slices.Equal(got, want) {
			t.Fatalf("%s, the dead letters are %v, want %v", when, got, want)
		}
		checkInvariants(t, r.m) // a listing skips what the index should have dropped
	}
	for range 2 { // the hash outgrows its pack, and shrinks to nothing
		want = r.addLetters("doc", 150)
		check("after the failures")
		r.m = restored(t, r.m)
		check("after a snapshot")
		for len(want) > 0 {
			earlier, wantEarlier := r.m.clone(), len(want)
			var drops []command.Call // within one entry, other hashes are edited in place
			for range min(len(want), 7) {
				i := rng.IntN(len(want))
				drops = append(drops, callOf(0, "REF.DROP", "doc", fmt.Sprint(want[i])))
				want = slices.Delete(want, i, i+1)
			}
			r.run(drops...)
			check("after drops")
			if len(want) > 0 {
				want = append(want, r.addLetters("doc", 2)...)
				check("after further failures")
			}
			if got := len(earlier.Read(callOf(0, "REF.RECORDS")).Elems); got != wantEarlier {
				t.Fatalf("a clone lists %d dead letters, want %d", got, wantEarlier)
			}
		}
	}
}

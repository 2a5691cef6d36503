package history

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// No subset of the possibly lost increments explains the read, but the search hits its step limit before it has
// tried them all.
func TestInconclusiveLinearizabilitySearchesAreCounted(t *testing.T) {
	var text strings.Builder
	for i := range 20 {
		fmt.Fprintf(&text, "%d 1-2 INCRBY n %d = 1\n", i, 1<<i)
	}
	text.WriteString("97 1-2 SET decided a = OK\n98 10-20 SET unaffected a = OK\n99 10-20 GET n = \"-1\"\n")
	recovery := Recovery{Partitioned: 5 * time.Millisecond}
	report := Check(recovery.Adjust(parse(t, text.String())), CheckOptions{MaxSteps: 10_000})
	if want := (Searches{Total: 3, Recovered: 2, Undecided: 1}); report.Searches != want || report.Err() != nil {
		t.Fatalf("got %+v and %v, want %+v and no violation", report.Searches, report.Err(), want)
	}
	if !strings.Contains(report.String(), "1 of 3 searches undecided") {
		t.Errorf("the report omits the undecided search:\n%s", &report)
	}
	var run Searches
	for n := 1; n <= 4; n++ {
		run.Add(report.Searches)
		if (run.Err() != nil) != (n == 4) {
			t.Errorf("after %d histories: Err() = %v, want an error only after 4", n, run.Err())
		}
	}
}

func TestMoreInconclusiveSearchesAreToleratedAfterRecoveries(t *testing.T) {
	for s, fails := range map[Searches]bool{
		{Total: 100_000, Recovered: 1000, Undecided: 53}: false,
		{Total: 100_000, Recovered: 1000, Undecided: 54}: true,
		{Total: 100_000, Recovered: 10, Undecided: 4}:    true, // searches without a recovery do not raise the limit
	} {
		if err := s.Err(); (err != nil) != fails {
			t.Errorf("%v: got %v, want failure: %t", s, err, fails)
		}
	}
}

func TestLinearizabilitySearchAllowsLogSuffixLostInRecovery(t *testing.T) {
	var text strings.Builder
	for i := range 30 {
		fmt.Fprintf(&text, "1 %d-%d INCRBY n %d = %d\n", 2*i+1, 2*i+2, 1<<i, 2<<i-1)
	}
	recovery := Recovery{Partitioned: 70 * time.Millisecond}
	for read, undecided := range map[int]int{1<<8 - 1: 0, -1: 1} {
		ops := parse(t, fmt.Sprintf("%s2 80-90 GET n = \"%d\"\n", &text, read))
		if got := Check(recovery.Adjust(ops), CheckOptions{MaxSteps: 100_000}).Searches; got.Undecided != undecided {
			t.Errorf("read of %d: %v, want %d undecided", read, got, undecided)
		}
	}
}

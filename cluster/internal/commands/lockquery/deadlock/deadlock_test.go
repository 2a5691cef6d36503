package deadlock

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// parse reads locks such as "k: A B < C D", where A and B hold k, and C and D wait for it. A key ends in /N for a
// semaphore with N permits, and in ~ if it is held shared. A client ends in ~ if it wants a shared lock, in + if it
// wants several locks, and in *N for N permits. Upper case names are sessions, and others are owners without one.
func parse(text string) (locks []Lock) {
	client := func(word string) (c Client, permits int64) {
		name, n, _ := strings.Cut(strings.TrimRight(word, "~+"), "*")
		permits, _ = strconv.ParseInt(n, 10, 64)
		c = (Client{Owner: name})
		if strings.ToUpper(name) == name {
			c = Client{Owner: fmt.Sprint("thread-", len(locks)), Session: name}
		}
		return c, max(permits, 1)
	}
	for line := range strings.SplitSeq(text, "; ") {
		key, clients, _ := strings.Cut(line, ":")
		holders, waiters, _ := strings.Cut(clients, "<")
		name, limit, _ := strings.Cut(strings.TrimSuffix(key, "~"), "/")
		l := Lock{Key: name, Shared: strings.HasSuffix(key, "~")}
		l.Limit, _ = strconv.ParseInt(limit, 10, 64)
		for word := range strings.FieldsSeq(holders) {
			c, permits := client(word)
			l.Holders = append(l.Holders, Holder{c, permits})
		}
		for word := range strings.FieldsSeq(waiters) {
			c, permits := client(word)
			l.Waiters = append(l.Waiters, Waiter{
				Client:  c,
				Permits: permits,
				Shared:  strings.HasSuffix(word, "~"),
				Multi:   strings.HasSuffix(word, "+"),
			})
		}
		locks = append(locks, l)
	}
	return locks
}

func describe(cycles [][]Wait) string {
	var all []string
	for _, cycle := range cycles {
		var steps []string
		for _, w := range cycle {
			steps = append(steps, w.party().Session+w.party().Owner+">"+w.Lock.Key)
		}
		all = append(all, strings.Join(steps, " "))
	}
	return strings.Join(all, "; ")
}

func TestFind(t *testing.T) {
	for _, tc := range []struct{ name, locks, want string }{
		{"two sessions", "a: A < B; b: B < A", "B>a A>b"},
		{"owners without sessions", "a: x < y; b: y < x", "y>a x>b"},
		{"three sessions", "a: A < C; b: B < A; c: C < B", "C>a A>b B>c"},
		{"a chain", "a: A < B; b: B < C", ""},
		{"a waiter outside the cycle is not named", "a: A < C B; b: B < A", "A>b B>a"},
		{"two cycles", "a: A < B; b: B < A; c: C < D; d: D < C", "B>a A>b; D>c C>d"},
		{"threads of one session", "a: A < A; b: A < A", ""},
		{"a second thread behind another session", "a: A < B A", ""},
		{"threads of two sessions share all permits", "s/2: A B < A B", ""},
		{"one of several readers", "a~: C A < B; b: B < A", "B>a A>b"},
		{"a reader behind a writer", "a~: A < B C~; c: C < A", "B>a A>c C>a"},
		{"a reader behind a writer that will be served", "a~: A < B C~; c: C < B", ""},
		{"behind a waiter for several locks", "a: < A+ B; b: B < A+", "B>a A>b"},
		{"a permit that another holder will release", "s/2: A C < B; b: B < A", ""},
		{"all permits are with blocked holders", "s/2: A C < B; b: B < A C", "A>b B>s"},
		{"too few permits remain", "s/3: A*2 C < B*2; b: B < A", "A>b B>s"},
		{"two holders each want more permits", "s/2: A B < A*2 B*2", "A>s B>s"},
	} {
		locks := parse(tc.locks)
		for range 2 {
			if got := describe(Find(locks)); got != tc.want {
				t.Errorf("%s: found %q, want %q", tc.name, got, tc.want)
			}
			slices.Reverse(locks)
		}
	}
}

// The reduction visits each lock of a chain a few times, in whatever order they come.
func TestFindInLongChain(t *testing.T) {
	const n = 50_000
	var locks []Lock
	for i := range n {
		locks = append(locks, parse(fmt.Sprintf("k%06d: S%d < S%d", i, i+1, i))...)
	}
	if cycles := Find(locks); len(cycles) != 0 {
		t.Errorf("found %d cycles in a chain", len(cycles))
	}
	if cycles := Find(append(locks, parse(fmt.Sprintf("last: S0 < S%d", n))...)); len(cycles) != 1 || len(cycles[0]) != n+1 {
		t.Errorf("found %d cycles in a ring, want one with all its waits", len(cycles))
	}
}

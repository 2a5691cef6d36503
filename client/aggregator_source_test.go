package client_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/clienttest"
	"phonond/scripts/harness/logtest"
)

func newReader(t *testing.T, c *client.Client, name string) *client.Aggregator[string, visit] {
	options := client.AggregatorOptions[string, visit]{OnError: func(error) {}}
	return must(client.NewAggregator(t.Context(), c, name, options))
}

// readAt adds an event of the source "log" at each position, and flushes.
func readAt(t *testing.T, a *client.Aggregator[string, visit], positions ...string) error {
	for _, at := range positions {
		if err := a.AddFrom(t.Context(), "log", must(client.ParsePosition(at)), "home", visit{N: 1}); err != nil {
			return err
		}
	}
	return a.Flush(t.Context())
}

func TestReaderThatSkipsEventsIsRefusedUntilItAsksForThePosition(t *testing.T) {
	ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
	check(readAt(t, newReader(t, c, name), "5"))            // a new source may begin anywhere
	check(readAt(t, newReader(t, c, name), "6", "9"))       // resumed
	check(readAt(t, newReader(t, c, name), "5", "6", "20")) // read from the beginning

	a := newReader(t, c, name)
	for _, at := range []string{"31", "21"} { // the refusal sticks
		if err := readAt(t, a, at); !isMismatch(err, "up to position 20, but this reader starts at 31") {
			t.Errorf("at %s, got %v", at, err)
		}
	}
	check(errors.Join(a.AddFrom(ctx, "other", client.Offset(31), "home", visit{N: 1}), a.Flush(ctx)))
	if at := must(a.Position(ctx, "log")); at != client.Offset(20) {
		t.Errorf("the source is at %v", at)
	}
	check(readAt(t, a, "31"))
}

func TestReaderThatSkipsTheUnsentEventsOfAnotherIsRefusedUntilItAsksForThePosition(t *testing.T) {
	ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
	a := newReader(t, c, name)
	check(readAt(t, a, "1", "2", "3", "4", "5", "6", "7", "8", "9"))
	dying := clientWith(t, client.Config{})
	check(newReader(t, dying, name).AddFrom(ctx, "log", client.Offset(10), "home", visit{N: 1}))
	dying.Close()

	check(a.Add(ctx, "other", visit{N: 1}))
	for _, at := range []string{"20", "21"} { // the refusal sticks
		if err := readAt(t, a, at); !isMismatch(err, "begun at position 10") {
			t.Errorf("at %s, got %v", at, err)
		}
	}
	if at := must(a.Position(ctx, "log")); at != client.Offset(9) {
		t.Errorf("the source is at %v", at)
	}
	check(readAt(t, a, "10", "20"))
}

func TestConsumerThatSharesASourceIsRefusedUnlessItResumes(t *testing.T) {
	for want, next := range map[int][]string{1: {"3-0", "5-0"}, 0: {"5-0"}} { // going on, and resuming
		c, name, l := clientWith(t, client.Config{}), rand.Text(), logtest.Capture(t)
		first := newReader(t, c, name)
		check(readAt(t, first, "1-0"))
		second := newReader(t, c, name)
		must(second.Position(t.Context(), "log"))
		check(readAt(t, second, "4-0"))
		if err := readAt(t, first, "2-0"); !errors.Is(err, client.ErrSourceLost) {
			t.Fatalf("the first consumer got %v", err)
		}
		must(first.Position(t.Context(), "log"))
		if err := readAt(t, first, next...); (want == 1) != isMismatch(err, "other events") {
			t.Errorf("after %v, got %v", next, err)
		}
		l.Want(t, "its own source", want)
	}
}

func TestPositionThatGoesBackAdvisesToCallPosition(t *testing.T) {
	a := newReader(t, clientWith(t, client.Config{}), rand.Text())
	err := readAt(t, a, "5", "3")
	if text := fmt.Sprint(err); !strings.Contains(text, "call Position") || strings.Contains(text, "AddManyFrom") {
		t.Errorf("got %v", err)
	}
	must(a.Position(t.Context(), "log"))
	check(readAt(t, a, "3", "5", "6"))
}

func TestSourceAboveTheLimitFailsAlone(t *testing.T) {
	ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
	a := newReader(t, c, name)
	check(readAt(t, a, "1"))
	others := c.Redis().Pipeline()
	for i := range 9999 {
		others.Do(ctx, "AGG.ADD", name, "SOURCE", i, "", "1", "FIELDS", 1, "n")
	}
	must(others.Exec(ctx))

	addExtra := func() error { return a.AddFrom(ctx, "extra", client.Offset(1), "extra", visit{N: 1}) }
	for _, err := range []error{addExtra(), addExtra()} {
		if !errors.Is(err, client.ErrConfig) || !strings.Contains(err.Error(), "records forget") {
			t.Errorf("got %v, want the remedy", err)
		}
	}
	check(errors.Join(a.Add(ctx, "home", visit{N: 1}), readAt(t, a, "2", "3")))

	must(c.Admin().ForgetSource(ctx, name, "0"))
	must(a.Position(ctx, "extra"))
	check(errors.Join(addExtra(), a.Close(ctx)))
	db := &table[string]{}
	check(must(client.NewAggregator(ctx, c, name, db.options())).Close(ctx))
	if db.rows["home"].N != 4 || db.rows["extra"].N != 1 {
		t.Errorf("stored %v", db.rows)
	}
}

func TestNewAggregatorDoesNotWaitForAClusterThatHangs(t *testing.T) {
	node := clienttest.Start(t, map[string]any{"AGG.DECLARE": clienttest.Never{}})
	c := clientWith(t, client.Config{Addrs: []string{node.Addr}, Timeout: time.Minute})
	began := time.Now()
	newReader(t, c, "views")
	if took := time.Since(began); took > 3*time.Second {
		t.Errorf("NewAggregator took %v", took)
	}
}

// startReader returns a reader that has flushed position 7 to a node which does not know that source afterwards. The
// node answers AGG.INCARNATION with the value last passed to reply.
func startReader(t *testing.T, first any) (_ *client.Aggregator[string, visit], reply func(any)) {
	var incarnation atomic.Pointer[any]
	incarnation.Store(&first)
	node := clienttest.Start(t, map[string]any{
		"AGG.DECLARE":     clienttest.Status("OK"),
		"AGG.INCARNATION": func([]string) any { return *incarnation.Load() },
		"AGG.SOURCES":     []any{},
		"AGG.BEGIN":       clienttest.Status("OK"),
		"AGG.ADD":         []any{1, "7"},
	})
	a := newReader(t, clientWith(t, client.Config{Addrs: []string{node.Addr}, Timeout: time.Minute}), "views")
	check(readAt(t, a, "7"))
	return a, func(next any) { incarnation.Store(&next) }
}

func TestFlushedReaderDoesNotWaitForAClusterThatHangs(t *testing.T) {
	l := logtest.Capture(t)
	a, reply := startReader(t, 1)
	reply(clienttest.Never{})
	began := time.Now()
	if err := errors.Join(a.Flush(t.Context()), a.Close(t.Context())); err != nil || time.Since(began) > 5*time.Second {
		t.Errorf("got %v after %v", err, time.Since(began))
	}
	l.Want(t, "deleted or replayed", 1)
}

func TestFlushComparesTheSourcesOnlyIfTheIncarnationHasChanged(t *testing.T) {
	a, reply := startReader(t, 1)
	if err := a.Flush(t.Context()); err != nil {
		t.Errorf("without a change: %v", err)
	}
	reply(2)
	if err := a.Flush(t.Context()); !errors.Is(err, client.ErrSourceLost) {
		t.Errorf("after a change: %v", err)
	}
}

func TestReaderThatGoesOnPastItsLostEventsIsRefusedUntilItAsksForThePosition(t *testing.T) {
	for _, tt := range []struct {
		what    string
		lost    []string
		at      int64
		key     string
		n       int64
		refused bool
	}{
		{"goes on with another key", []string{"3"}, 4, "other", 1, true},
		{"goes on with an equal event", []string{"3", "4"}, 5, "home", 1, true},
		{"resumes", []string{"3", "4"}, 3, "home", 1, false},
		{"adds several events as one", []string{"3", "4"}, 5, "home", 3, false},
		{"adds an event and a filtered one as one", []string{"3"}, 4, "home", 1, false},
	} {
		ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
		a, rival := newReader(t, c, name), newReader(t, c, name)
		check(errors.Join(readAt(t, a, "1"), readAt(t, rival, "2")))
		if err := readAt(t, a, tt.lost...); !errors.Is(err, client.ErrSourceLost) {
			t.Fatalf("%s: got %v, want ErrSourceLost", tt.what, err)
		}
		must(a.Position(ctx, "log"))
		for range 2 { // the refusal sticks
			err := a.AddFrom(ctx, "log", client.Offset(tt.at), tt.key, visit{N: tt.n})
			if tt.refused != isMismatch(err, "goes on at") || !tt.refused && err != nil {
				t.Errorf("a reader that %s got %v", tt.what, err)
			}
		}
		must(a.Position(ctx, "log"))
		check(readAt(t, a, "9")) // the lost events may be gone from the source
	}
}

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

func TestReaderThatSkipsEventsIsWarnedUnlessItHasAskedForThePosition(t *testing.T) {
	c, name, l := clientWith(t, client.Config{}), rand.Text(), logtest.Capture(t)
	check(readAt(t, newReader(t, c, name), "5"))       // a new source may begin anywhere
	check(readAt(t, newReader(t, c, name), "6", "9"))  // resumed
	check(readAt(t, newReader(t, c, name), "0", "20")) // read from the beginning
	asked := newReader(t, c, name)
	must(asked.Position(t.Context(), "log"))
	check(readAt(t, asked, "30"))
	l.Want(t, "skipped", 0)
	check(readAt(t, newReader(t, c, name), "41", "50"))
	l.Want(t, "position 30, but its first event is at 41, so up to 10 events may be skipped", 1)
}

func TestConsumersThatShareASourceAreWarned(t *testing.T) {
	for want, next := range map[int][]string{1: {"3-0", "5-0"}, 0: {"5-0"}} { // going on, and resuming
		c, name, l := clientWith(t, client.Config{}), rand.Text(), logtest.Capture(t)
		first := newReader(t, c, name)
		check(readAt(t, first, "1-0"))
		check(readAt(t, newReader(t, c, name), "4-0"))
		if err := readAt(t, first, "2-0"); !errors.Is(err, client.ErrSourceLost) {
			t.Fatalf("the first consumer got %v", err)
		}
		must(first.Position(t.Context(), "log"))
		check(readAt(t, first, next...))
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
	check(readAt(t, a, "3", "6"))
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
	check(addExtra())
	for _, err := range []error{readAt(t, a, "2"), addExtra()} {
		if !errors.Is(err, client.ErrConfig) || !strings.Contains(err.Error(), "records forget") {
			t.Errorf("got %v, want the remedy", err)
		}
	}
	check(errors.Join(a.Add(ctx, "home", visit{N: 1}), readAt(t, a, "3")))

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
		"AGG.POSITION":    nil,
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

package pubsub

import (
	"context"
	"fmt"
	"reflect"
	"testing"
	"time"

	"phonond/redisproto/command"
	"phonond/scripts/harness/virtualtime"
)

func noGroups() []string { return nil }

func change(names ...string) (keys []command.KeyChange) {
	for _, name := range names {
		keys = append(keys, command.KeyChange{Key: name})
	}
	return keys
}

// A subscriber that polls with its last position gets all later changes, or learns that the feed was reset.
func TestChangeFeedDeliversEachChangedKeyOnceUntilReset(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFeed()
		if f.HasSubscribers() {
			t.Error("feed records changes before any poll")
		}
		ask := func(q changesQuery) changesReply { return f.poll(context.Background(), q, noGroups) }
		first := ask(changesQuery{}).changesQuery
		if !f.HasSubscribers() || first.Feed == 0 {
			t.Error("feed does not record changes after a poll")
		}
		f.Changed(change("a", "b"), false)
		second := ask(first)
		if !reflect.DeepEqual(second.Keys, change("a", "b")) || second.Feed != first.Feed {
			t.Errorf("poll = %+v, want keys a and b", second)
		}
		began := time.Now()
		if again := ask(second.changesQuery); len(again.Keys) > 0 || again.changesQuery != second.changesQuery || time.Since(began) != pollTimeout {
			t.Errorf("idle poll = %+v after %v, want no keys after pollTimeout", again, time.Since(began))
		}
		time.AfterFunc(pollTimeout/2, func() { f.Changed(change("c"), false) })
		if next := ask(second.changesQuery); !reflect.DeepEqual(next.Keys, change("c")) {
			t.Errorf("poll = %+v, want key c", next)
		}
		for what, reset := range map[string]func(){
			"any key may have changed": func() { f.Changed(nil, true) },
			"new leadership":           f.Reset,
			"idle feed": func() {
				time.Sleep(feedIdle + time.Second)
				f.Changed(change("d"), false)
				if f.HasSubscribers() {
					t.Error("feed still records changes after feedIdle")
				}
			},
			"overflow": func() {
				for i := range 2 * maxFeedSize / changeCost {
					f.Changed(change(fmt.Sprint(i)), false)
				}
				if f.size > maxFeedSize || len(f.list) == 0 {
					t.Errorf("feed holds %d changes in %d bytes, want some, within maxFeedSize", len(f.list), f.size)
				}
			},
		} {
			before := ask(changesQuery{}).changesQuery
			reset()
			if after := ask(before); !after.Missed || len(after.Keys) > 0 {
				t.Errorf("%s: poll = %+v, want Missed", what, after)
			}
		}
	})
}

// One reply holds only part of a large backlog; later polls get the rest.
func TestFeedSplitsLargeBacklogAcrossPolls(t *testing.T) {
	f := newFeed()
	q := f.poll(context.Background(), changesQuery{}, noGroups).changesQuery
	const all = 3 * maxReplySize / changeCost
	for i := range all {
		f.Changed([]command.KeyChange{{Key: fmt.Sprint(i), By: "me"}}, false)
	}
	n := 0
	for n < all {
		a, err := decodeChanges(f.poll(context.Background(), q, func() []string { return []string{"east"} }).encode())
		if err != nil || a.Missed || a.Feed != q.Feed || len(a.Keys) == 0 || len(a.Keys) == all || !reflect.DeepEqual(a.Groups, []string{"east"}) {
			t.Fatalf("unexpected poll after %d changes: %d keys, groups %v, error %v", n, len(a.Keys), a.Groups, err)
		}
		for _, k := range a.Keys {
			if (k != command.KeyChange{Key: fmt.Sprint(n), By: "me"}) {
				t.Fatalf("change %d = %+v, out of order", n, k)
			}
			n++
		}
		q = a.changesQuery
	}
	if _, err := decodeChanges([]byte("x")); err == nil {
		t.Error("decodeChanges accepted a malformed reply")
	}
}

// A poll that succeeds is repeated without a delay.
func TestStoppingNodeFailsAPollThatItCannotHold(t *testing.T) {
	withPair(t, func(p *pair) {
		poll := func(q changesQuery) (changesReply, error) { return p.sub.invalidator.poll(p.t.Context(), "pub", q) }
		first, err := poll(changesQuery{})
		if err != nil {
			p.t.Fatal(err)
		}
		p.pub.cfg.Tasks.Cancel()
		p.pub.feed.Changed(change("a"), false)
		last, err := poll(first.changesQuery)
		if err != nil || !reflect.DeepEqual(last.Keys, change("a")) {
			p.t.Fatalf("poll = %+v, %v; want key a", last, err)
		}
		if idle, err := poll(last.changesQuery); err == nil {
			p.t.Errorf("idle poll = %+v, want an error", idle)
		}
	})
}

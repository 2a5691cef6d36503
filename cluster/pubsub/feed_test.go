package pubsub

import (
	"context"
	"fmt"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"phonond/redisproto/command"
)

func noGroups() []string { return nil }

func change(names ...string) (keys []command.KeyChange) {
	for _, name := range names {
		keys = append(keys, command.KeyChange{Key: name})
	}
	return keys
}

// A subscriber that polls with its last position gets all later changes, or learns that the feed was reset.
func TestFeedDeliversEachChangeOnceUntilReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFeed()
		if f.HasSubscribers() {
			t.Error("changes are listed although nobody has asked")
		}
		ask := func(q changesQuery) changesReply { return f.poll(context.Background(), q, noGroups) }
		first := ask(changesQuery{}).changesQuery
		if !f.HasSubscribers() || first.Feed == 0 {
			t.Error("after a question, changes are not listed")
		}
		f.Changed(change("a", "b"), false)
		second := ask(first)
		if !reflect.DeepEqual(second.Keys, change("a", "b")) || second.Feed != first.Feed {
			t.Errorf("the changes are %+v", second)
		}
		began := time.Now()
		if again := ask(second.changesQuery); len(again.Keys) > 0 || again.changesQuery != second.changesQuery || time.Since(began) != pollTimeout {
			t.Errorf("without changes, the answer is %+v after %v", again, time.Since(began))
		}
		time.AfterFunc(pollTimeout/2, func() { f.Changed(change("c"), false) })
		if next := ask(second.changesQuery); !reflect.DeepEqual(next.Keys, change("c")) {
			t.Errorf("the next change is %+v", next)
		}
		for what, anew := range map[string]func(){
			"any key may have changed": func() { f.Changed(nil, true) },
			"a group is led":           f.BecameLeader,
			"nobody has asked for long": func() {
				time.Sleep(feedIdle + time.Second)
				f.Changed(change("d"), false)
				if f.HasSubscribers() {
					t.Error("changes are still listed")
				}
			},
			"there were too many": func() {
				for i := range 2 * maxFeedSize / changeCost {
					f.Changed(change(fmt.Sprint(i)), false)
				}
				if f.size > maxFeedSize || len(f.list) == 0 {
					t.Errorf("the feed has %d changes with %d bytes", len(f.list), f.size)
				}
			},
		} {
			before := ask(changesQuery{}).changesQuery
			anew()
			if after := ask(before); !after.Missed || len(after.Keys) > 0 {
				t.Errorf("%s: the answer is %+v", what, after)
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
			t.Fatalf("after %d changes: %d more, of %v, %v", n, len(a.Keys), a.Groups, err)
		}
		for _, k := range a.Keys {
			if (k != command.KeyChange{Key: fmt.Sprint(n), By: "me"}) {
				t.Fatalf("change %d is %+v", n, k)
			}
			n++
		}
		q = a.changesQuery
	}
	if _, err := decodeChanges([]byte("x")); err == nil {
		t.Error("a damaged answer is read")
	}
}

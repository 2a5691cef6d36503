package pubsub

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"phonond/fsm"
	"phonond/redisproto"
	"phonond/scripts/harness/virtualtime"
)

func TestKeyspaceEventsMapToRedisChannels(t *testing.T) {
	e := fsm.Event{Class: fsm.EventString, Name: "set", DB: 3, Key: "a b"}
	space := redisproto.Message{Channel: "__keyspace@3__:a b", Payload: "set"}
	event := redisproto.Message{Channel: "__keyevent@3__:set", Payload: "a b"}
	for channels, want := range map[fsm.EventClass][]redisproto.Message{
		0: nil, fsm.KeyspaceChannel: {space}, fsm.KeyeventChannel: {event}, fsm.KeyspaceChannel | fsm.KeyeventChannel: {space, event},
	} {
		if got := appendEvent(nil, e, channels); !slices.Equal(got, want) {
			t.Errorf("channels %q: messages = %v, want %v", channels, got, want)
		}
		lost := redisproto.Message{Channel: "__session__:s@eu", Payload: "lost"} // session events ignore notify-keyspace-events
		got := appendEvent(nil, fsm.Event{Class: fsm.EventSession, Name: "lost", Key: "s@eu"}, channels)
		if !slices.Equal(got, []redisproto.Message{lost}) {
			t.Errorf("channels %q: session event = %v, want one message on the session channel", channels, got)
		}
	}
}

// Events that overflow the queue are counted as dropped.
func TestEventsArePublishedInOrder(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		var dropped atomic.Int64
		var got []string
		batches := 0
		q := newNotifier(func() fsm.EventClass { return fsm.KeyeventChannel }, func(messages []redisproto.Message) {
			batches++
			for _, m := range messages {
				got = append(got, m.Payload[:9])
			}
		}, &dropped)
		long := strings.Repeat("x", 8<<10)
		const n = 2000 // about half of the events fit into the queue
		for i := range n / 4 {
			var events []fsm.Event
			for j := range 4 {
				events = append(events, fsm.Event{Name: "set", Key: fmt.Sprintf("%09d%s", 4*i+j, long)})
			}
			q.Add(events)
		}
		go q.Run(ctx)
		synctest.Wait()
		for i, key := range got {
			if key != fmt.Sprintf("%09d", i) {
				t.Fatalf("event %s published at position %d", key, i)
			}
		}
		if len(got) < n/2 || len(got) > n/2+n/20 || int(dropped.Load()) != n-len(got) || batches < 8<<20/eventBatch {
			t.Errorf("published %d of %d events in %d batches and dropped %d; want about half of each, in bounded batches",
				len(got), n, batches, dropped.Load())
		}
		q.Add([]fsm.Event{{Name: "set", Key: "and after"}})
		synctest.Wait()
		if got[len(got)-1] != "and after" {
			t.Errorf("last event = %q, want the one added after the overflow", got[len(got)-1])
		}
	})
}

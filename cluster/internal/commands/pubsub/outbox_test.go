package pubsub

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/peer/rpc"
	"phonond/fsm"
	"phonond/redisproto"
)

func TestOutboxRetainsTheLastSecondsWithinItsBound(t *testing.T) {
	var now time.Duration
	b := &Broker{cfg: Config{Uptime: func() time.Duration { return now }}}
	o := b.Source("east", "n").Outbox(func() fsm.EventClass { return 0 })
	index := uint64(0)
	add := func(entries int, pause time.Duration, term uint64, bytes int) {
		for range entries {
			now, index = now+pause, index+1
			events := []fsm.Event{{Key: strings.Repeat("x", bytes-eventCost)}}
			o.add(group.Applied{Index: index, Term: term, Numbered: true, Events: events})
		}
	}
	want := func(when string, entries, unsent int, dropped int64) {
		t.Helper()
		if len(o.entries) != entries || o.unsent != unsent || b.EventsDropped() != dropped || o.floor != index-uint64(entries) {
			t.Fatalf("%s: %d entries above %d, %d unsent and %d dropped; want %d, %d and %d",
				when, len(o.entries), o.floor, o.unsent, b.EventsDropped(), entries, unsent, dropped)
		}
	}
	add(1000, 100*time.Millisecond, 0, 100)
	want("on a follower", 101, 0, 0)
	add(1, time.Hour, 0, 100)
	want("after an outage", 92, 0, 0)
	add(20, 0, 0, maxRetained/8)
	want("with large entries", 8, 0, 0)
	add(3, 0, 7, maxRetained/8)
	want("on a leader that cannot keep up", 8, 8, 3)
	o.Restored(index)
	want("after a snapshot", 0, 0, 3)
}

func TestNumberedBroadcastKeepsItsEncoding(t *testing.T) {
	const golden = "\x00\x04east\x05\x01\x07" + "\x08\x00\x01\x01\x01c\x01p" + "\x09\xff\xff\xff\xff\x07\x00"
	s := stream{origin: rpc.Origin{Group: "east", Replica: 5}, resent: true, floor: 7, parts: []part{
		{position{8, 0}, []redisproto.Message{{Shard: true, Channel: "c", Payload: "p"}}},
		{position{9, lastPart}, []redisproto.Message{}},
	}}
	if got := string(appendNumbered(nil, s)); got != golden {
		t.Errorf("the encoding is %q, want %q", got, golden)
	}
	if got, err := decodeNumbered([]byte(golden)); err != nil || !reflect.DeepEqual(got, s) {
		t.Errorf("decoded %+v, %v; want %+v", got, err, s)
	}
	if _, err := decodeNumbered([]byte(golden[:len(golden)-1])); err == nil {
		t.Error("a truncated broadcast was decoded")
	}
}

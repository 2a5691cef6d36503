package pubsub

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/fsm"
	"phonond/redisproto"
)

func TestBacklogRetainsTheLastSecondsWithinItsBound(t *testing.T) {
	var b backlog
	var now time.Duration
	index, dropped := uint64(0), 0
	add := func(entries int, pause time.Duration, bytes int, sent position) {
		events := []fsm.Event{{Key: strings.Repeat("x", bytes-eventCost)}}
		for range entries {
			now, index = now+pause, index+1
			b.add(index, events, 0, now)
			dropped += b.trim(sent, sent)
		}
	}
	want := func(when string, entries, drops int) {
		t.Helper()
		if len(b.entries) != entries || dropped != drops || b.floor != index-uint64(entries) {
			t.Fatalf("%s: %d entries above %d, and %d dropped; want %d and %d", when, len(b.entries), b.floor, dropped, entries, drops)
		}
	}
	all := endOf(1 << 60)
	add(1000, 100*time.Millisecond, 100, all)
	want("at a steady rate", 301, 0)
	add(1, time.Hour, 100, all)
	want("after an outage", 292, 0)
	add(20, 0, 1<<20, all)
	want("with large entries", 8, 0)
	add(67, 0, 1<<20, endOf(index))
	want("on a leader that cannot keep up", 64, 3)
}

func TestNumberedBroadcastKeepsItsEncoding(t *testing.T) {
	const golden = "\x00\x04east\x05\x07\x02" + "\x08\x00\x01\x01\x01c\x01p" + "\x09\xff\xff\xff\xff\x07\x00"
	s := stream{origin: rpc.Origin{Group: "east", Replica: 5}, after: position{7, 2}, parts: []part{
		{position: position{8, 0}, messages: []redisproto.Message{{Shard: true, Channel: "c", Payload: "p"}}},
		{position: endOf(9), messages: []redisproto.Message{}},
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

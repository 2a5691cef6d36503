package pubsub

import (
	"slices"
	"testing"

	"phonond/fsm"
	"phonond/redisproto"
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

package pubsub

import (
	"fmt"

	"phonond/fsm"
	"phonond/redisproto"
)

const (
	eventCost  = 64        // overhead per event, in bytes
	eventBatch = 256 << 10 // the size at which a broadcast ends, and so does a part of an entry
)

func sizeOfEvent(e fsm.Event) int { return len(e.Key) + len(e.Name) + eventCost }

// partsAfter returns the entries' first messages beyond a position, enough to fill a broadcast.
func partsAfter(entries []*entry, after position) (parts []part) {
	size := 0
	for _, e := range entries {
		for _, p := range e.split() {
			if p.after(after) && size < eventBatch {
				parts, size = append(parts, p), size+p.size
			}
		}
	}
	return parts
}

// split returns an entry's messages. All replicas give the parts the same positions.
func (e *entry) split() []part {
	for len(e.events) > 0 {
		p := part{position: position{index: e.index, part: uint64(len(e.parts))}}
		for ; len(e.events) > 0 && p.size < eventBatch; e.events = e.events[1:] {
			p.messages = appendEvent(p.messages, e.events[0], e.channels)
			p.size += sizeOfEvent(e.events[0])
		}
		if len(e.events) == 0 {
			p.part, e.events = lastPart, nil
		}
		e.parts = append(e.parts, p)
	}
	return e.parts
}

// appendEvent appends the messages for e. Keyspace events have the same format and order as in Redis.
func appendEvent(messages []redisproto.Message, e fsm.Event, channels fsm.EventClass) []redisproto.Message {
	if e.Class&fsm.EventPublished != 0 {
		return append(messages, redisproto.Message{Shard: e.Class == fsm.EventShardMessage, Channel: e.Key, Payload: e.Name})
	}
	if e.Class == fsm.EventSession {
		return append(messages, redisproto.Message{Channel: redisproto.SessionChannel + e.Key, Payload: e.Name})
	}
	if channels&fsm.KeyspaceChannel != 0 {
		messages = append(messages, redisproto.Message{
			Channel: fmt.Sprintf("__keyspace@%d__:%s", e.DB, e.Key),
			Payload: e.Name,
		})
	}
	if channels&fsm.KeyeventChannel != 0 {
		messages = append(messages, redisproto.Message{
			Channel: fmt.Sprintf("__keyevent@%d__:%s", e.DB, e.Name),
			Payload: e.Key,
		})
	}
	return messages
}

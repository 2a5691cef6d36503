package pubsub

import (
	"fmt"
	"iter"

	"phonond/fsm"
	"phonond/redisproto"
)

const (
	eventCost  = 64        // overhead per event, in bytes
	eventBatch = 256 << 10 // the size at which a broadcast ends, and so does a part of an entry
)

func sizeOfEvent(e fsm.Event) int { return len(e.Key) + len(e.Name) + eventCost }

// batches yields the messages of entries, a broadcast at a time. How an entry is split depends on no other, so that
// all replicas give its parts the same positions.
func batches(entries []retained) iter.Seq[[]part] {
	return func(yield func([]part) bool) {
		var batch []part
		total := 0
		for _, r := range entries {
			for n, events := uint64(0), r.events; len(events) > 0; n++ {
				p, size := part{position: position{index: r.index, part: n}}, 0
				for ; len(events) > 0 && size < eventBatch; events = events[1:] {
					p.messages = appendEvent(p.messages, events[0], r.channels)
					size += sizeOfEvent(events[0])
				}
				if len(events) == 0 {
					p.part = lastPart
				}
				if batch, total = append(batch, p), total+size; total >= eventBatch {
					if !yield(batch) {
						return
					}
					batch, total = nil, 0
				}
			}
		}
		if len(batch) > 0 {
			yield(batch)
		}
	}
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

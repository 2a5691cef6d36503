package pubsub

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/redisproto"
)

// maxEvents bounds the queue of unpublished events, and eventBatch one broadcast of them, in bytes.
const (
	maxEvents  = 8 << 20
	eventCost  = 64 // overhead per event, on top of its key
	eventBatch = 256 << 10
)

// Notifier publishes the keyspace and session events of one group in log order. It drops events that arrive
// faster than it can publish them.
type Notifier struct {
	// channels returns which of the keyspace and keyevent channels are enabled.
	channels func() fsm.EventClass
	publish  func([]redisproto.Message)
	dropped  *atomic.Int64

	mu     sync.Mutex
	queued []fsm.Event
	size   int
	wake   signal
}

func newNotifier(channels func() fsm.EventClass, publish func([]redisproto.Message), dropped *atomic.Int64) *Notifier {
	return &Notifier{channels: channels, publish: publish, dropped: dropped, wake: newSignal()}
}

// Add queues the events of one log entry. It does not block.
func (q *Notifier) Add(events []fsm.Event) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i, e := range events {
		size := len(e.Key) + eventCost
		if q.size > 0 && q.size+size > maxEvents {
			q.dropped.Add(int64(len(events) - i))
			break
		}
		q.size += size
		q.queued = append(q.queued, e)
	}
	tasks.Wake(q.wake)
}

// Run publishes queued events until ctx is done.
func (q *Notifier) Run(ctx context.Context) {
	for q.wake.wait(ctx, nil) {
		q.mu.Lock()
		events := q.queued
		q.queued = nil
		q.size = 0
		q.mu.Unlock()
		q.publishAll(events)
	}
}

func (q *Notifier) publishAll(events []fsm.Event) {
	channels := q.channels()
	var batch []redisproto.Message
	size := 0
	for _, e := range events {
		batch = appendEvent(batch, e, channels)
		size += len(e.Key) + eventCost
		if size >= eventBatch {
			q.publish(batch)
			batch, size = nil, 0
		}
	}
	if len(batch) > 0 {
		q.publish(batch)
	}
}

// appendEvent appends the messages for e. Keyspace events have the same format and order as in Redis.
func appendEvent(messages []redisproto.Message, e fsm.Event, channels fsm.EventClass) []redisproto.Message {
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

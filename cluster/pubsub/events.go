package pubsub

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"phonond/fsm"
	"phonond/redisproto"
)

// maxEvents bounds the events that wait to be published, and eventBatch those that are published
// together, in bytes.
const (
	maxEvents  = 8 << 20
	eventCost  = 64 // of an event, besides its key
	eventBatch = 256 << 10
)

// notifier publishes the events of one group's keys and sessions, in the order of the log. It drops
// events that arrive faster than it can publish them.
type Notifier struct {
	// channels returns the kinds of channels on which key events are published.
	channels func() fsm.EventClass
	publish  func([]redisproto.Message)
	dropped  *atomic.Int64

	mu     sync.Mutex
	queued []fsm.Event
	size   int
	wake   chan struct{}
}

// Notifier returns the notifier for one group. channels returns the current notify-keyspace-events setting.
func (b *Broker) Notifier(channels func() fsm.EventClass) *Notifier {
	return newNotifier(channels, b.broadcast, &b.Dropped)
}

func newNotifier(channels func() fsm.EventClass, publish func([]redisproto.Message), dropped *atomic.Int64) *Notifier {
	return &Notifier{channels: channels, publish: publish, dropped: dropped, wake: make(chan struct{}, 1)}
}

// add queues the events of an entry. It does not block.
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
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// run publishes until ctx ends.
func (q *Notifier) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-q.wake:
		}
		q.mu.Lock()
		events := q.queued
		q.queued, q.size = nil, 0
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
		if size += len(e.Key) + eventCost; size >= eventBatch {
			q.publish(batch)
			batch, size = nil, 0
		}
	}
	if len(batch) > 0 {
		q.publish(batch)
	}
}

// sessionChannel and a session's id are the name of the channel on which the session's client is
// notified that it lost something. A client that misses the message learns it from SESSION.KEEPALIVE.
const sessionChannel = "__session__:"

// appendEvent appends the messages of an event. Those of key events have Redis's form and order.
func appendEvent(messages []redisproto.Message, e fsm.Event, channels fsm.EventClass) []redisproto.Message {
	if e.Class == fsm.EventSession {
		return append(messages, redisproto.Message{Channel: sessionChannel + e.Key, Payload: e.Name})
	}
	if channels&fsm.KeyspaceChannel != 0 {
		messages = append(messages, redisproto.Message{Channel: fmt.Sprintf("__keyspace@%d__:%s", e.DB, e.Key), Payload: e.Name})
	}
	if channels&fsm.KeyeventChannel != 0 {
		messages = append(messages, redisproto.Message{Channel: fmt.Sprintf("__keyevent@%d__:%s", e.DB, e.Name), Payload: e.Key})
	}
	return messages
}

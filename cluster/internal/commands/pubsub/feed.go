package pubsub

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Feed is the change feed: a list of the recently changed keys in the groups that this node leads. Nodes with
// tracking clients long-poll it (see [invalidator]). It records nothing while no node polls.
//
// The feed is reset, with a new id, whenever it may have missed a change or any key may have changed. So a
// subscriber with a valid position under the current id gets every later change.
type Feed struct {
	wanted atomic.Bool // some node polls the feed; readable without mu

	mu       sync.Mutex
	lastPoll time.Time // when a node last polled
	id       uint64
	first    uint64              // the position of list[0]
	list     []command.KeyChange // the recorded changes; append-only, because replies share it
	size     int                 // approximate size of list, in bytes
	changed  chan struct{}       // closed on the next change
}

const (
	// pollTimeout is how long a poll waits for a change.
	pollTimeout = time.Second
	// feedIdle is how long the feed keeps recording after the last poll.
	feedIdle = 10 * time.Second
	// maxFeedSize bounds the keys in the feed, and maxReplySize those in one reply, in bytes.
	maxFeedSize  = 4 << 20
	maxReplySize = 256 << 10
	changeCost   = 64 // overhead per change, on top of its key
)

func newFeed() *Feed { return &Feed{id: rand.Uint64(), changed: make(chan struct{})} }

// HasSubscribers reports whether any node polls the feed.
func (f *Feed) HasSubscribers() bool { return f.wanted.Load() }

// Changed records changed keys, or resets the feed if all is set.
func (f *Feed) Changed(keys []command.KeyChange, all bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.lastPoll) > feedIdle {
		f.wanted.Store(false)
		f.reset()
		return
	}
	f.list = append(f.list, keys...)
	f.size += sizeOf(keys)
	if f.size > maxFeedSize { // drop the older half; only slow subscribers still need it
		half := (len(f.list) + 1) / 2
		f.size -= sizeOf(f.list[:half])
		f.first += uint64(half)
		f.list = slices.Clone(f.list[half:])
	}
	if all {
		f.reset()
	}
	f.signal()
}

func sizeOf(keys []command.KeyChange) (size int) {
	for _, k := range keys {
		size += len(k.Key) + changeCost
	}
	return size
}

// Reset discards the recorded changes, and tells the subscribers that any key may have changed.
func (f *Feed) Reset() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reset()
	f.signal()
}

func (f *Feed) reset() {
	f.id = rand.Uint64()
	f.first = 0
	f.list = nil
	f.size = 0
}

func (f *Feed) signal() {
	close(f.changed)
	f.changed = make(chan struct{})
}

// changesQuery polls for the changes after a position. The first poll uses the zero value.
type changesQuery struct {
	Feed  uint64 `json:"feed,string"`
	After uint64 `json:"after"`
}

type changesReply struct {
	changesQuery          // the position for the next poll
	Missed       bool     // the feed was reset or truncated, so any key may have changed
	Groups       []string // the groups that the node leads
	Keys         []command.KeyChange
}

// poll waits up to pollTimeout for changes after position q. led returns the groups that this node leads.
func (f *Feed) poll(ctx context.Context, q changesQuery, led func() []string) (a changesReply) {
	over := time.NewTimer(pollTimeout)
	defer over.Stop()
	waiting := true
	for {
		var news <-chan struct{}
		a, news = f.since(q)
		if !waiting || a.Missed || len(a.Keys) > 0 {
			// Read after the changes: if this node has just become leader, the next poll sees the reset.
			a.Groups = led()
			return a
		}
		select {
		case <-news:
		case <-over.C:
			waiting = false
		case <-ctx.Done():
			waiting = false
		}
	}
}

// since returns as many changes after position q as fit in a reply, and a channel that is closed on the next
// change.
func (f *Feed) since(q changesQuery) (a changesReply, news <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lastPoll = time.Now()
	f.wanted.Store(true)
	end := f.first + uint64(len(f.list))
	if q.Feed != f.id || q.After < f.first || q.After > end {
		return changesReply{changesQuery: changesQuery{Feed: f.id, After: end}, Missed: true}, f.changed
	}
	list := f.list[q.After-f.first:]
	size, n := 0, 0
	for ; n < len(list) && size < maxReplySize; n++ {
		size += len(list[n].Key) + changeCost
	}
	a.changesQuery = changesQuery{Feed: q.Feed, After: q.After + uint64(n)}
	a.Keys = list[:n:n]
	return a, f.changed
}

// encode encodes the reply in binary rather than JSON, because keys may contain any bytes.
func (a changesReply) encode() []byte {
	var keys []resp.Value
	for _, k := range a.Keys {
		keys = append(keys, resp.Str(k.Key), resp.Str(k.By))
	}
	return resp.List(
		resp.Int64(int64(a.Feed)),
		resp.Int64(int64(a.After)),
		resp.Flag(a.Missed),
		resp.Strs(a.Groups...),
		resp.List(keys...),
	).AppendBinary(nil)
}

var errChanges = errors.New("malformed change feed reply")

func decodeChanges(b []byte) (a changesReply, err error) {
	v, rest, err := resp.DecodeBinary(b)
	if err != nil || len(rest) > 0 || len(v.Elems) != 5 || len(v.Elems[4].Elems)%2 != 0 {
		return a, errChanges
	}
	a.Feed = uint64(v.Elems[0].Int)
	a.After = uint64(v.Elems[1].Int)
	a.Missed = v.Elems[2].Int != 0
	for _, g := range v.Elems[3].Elems {
		a.Groups = append(a.Groups, g.Str)
	}
	for keys := v.Elems[4].Elems; len(keys) > 0; keys = keys[2:] {
		a.Keys = append(a.Keys, command.KeyChange{Key: keys[0].Str, By: keys[1].Str})
	}
	return a, nil
}

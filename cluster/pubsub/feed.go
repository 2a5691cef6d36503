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

// feed lists the last changes of keys in the groups that this node leads. Nodes whose clients track
// keys ask for them, again and again: see [hearing]. While nobody asks, nothing is listed.
//
// A feed has a number. It gets another one, and becomes empty, whenever a change may be missing, and when
// any key may have changed. So who knows a position in the feed with this number gets all changes since.
type Feed struct {
	wanted atomic.Bool // can be read without mu

	mu       sync.Mutex
	lastPoll time.Time // when a node last asked
	id       uint64
	first    uint64              // the position of the first change in list
	list     []command.KeyChange // changes are appended, and never overwritten: answers share it
	size     int                 // of the names in list, in bytes
	changed  chan struct{}       // closed after a change
}

const (
	// pollTimeout is how long a question waits for a change.
	pollTimeout = time.Second
	// feedIdle is after how long without a question a feed ends.
	feedIdle = 10 * time.Second
	// maxFeedSize bounds the names in a feed, and maxReplySize those in an answer, in bytes.
	maxFeedSize  = 4 << 20
	maxReplySize = 256 << 10
	changeCost   = 64 // of a change, besides the name
)

func newFeed() *Feed { return &Feed{id: rand.Uint64(), changed: make(chan struct{})} }

// HasSubscribers implements [group.Feed].
func (f *Feed) HasSubscribers() bool { return f.wanted.Load() }

// Changed implements [group.Feed].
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
	if f.size > maxFeedSize { // drop the older half, which other nodes have got unless they are slow
		half := (len(f.list) + 1) / 2
		f.size -= sizeOf(f.list[:half])
		f.first, f.list = f.first+uint64(half), slices.Clone(f.list[half:])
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

// BecameLeader implements [group.Feed]. What has changed in the group before is not in the feed.
func (f *Feed) BecameLeader() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reset()
	f.signal()
}

func (f *Feed) reset() {
	f.id, f.first, f.list, f.size = rand.Uint64(), 0, nil, 0
}

func (f *Feed) signal() {
	close(f.changed)
	f.changed = make(chan struct{})
}

// changesQuery asks for the changes after a position. A node that knows none leaves the fields 0.
type changesQuery struct {
	Feed  uint64 `json:"feed,string"`
	After uint64 `json:"after"`
}

type changesReply struct {
	changesQuery          // for the next question
	Missed       bool     // the feed lacks changes since the question's position: any key may have changed
	Groups       []string // that the node leads
	Keys         []command.KeyChange
}

// poll waits until there is a change after the position, for pollTimeout at most. led returns the groups
// that this node leads.
func (f *Feed) poll(ctx context.Context, q changesQuery, led func() []string) (a changesReply) {
	over := time.NewTimer(pollTimeout)
	defer over.Stop()
	for waiting := true; ; {
		var news <-chan struct{}
		a, news = f.since(q)
		if !waiting || a.Missed || len(a.Keys) > 0 {
			a.Groups = led() // looked at last: when a group is led anew, the feed gets another number before or after this answer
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

// since returns the changes after a position, as many as fit into an answer, and a channel that is closed
// when there are more.
func (f *Feed) since(q changesQuery) (a changesReply, news <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lastPoll = time.Now()
	f.wanted.Store(true)
	end := f.first + uint64(len(f.list))
	if q.Feed != f.id || q.After < f.first || q.After > end {
		return changesReply{changesQuery: changesQuery{f.id, end}, Missed: true}, f.changed
	}
	list := f.list[q.After-f.first:]
	size, n := 0, 0
	for ; n < len(list) && size < maxReplySize; n++ {
		size += len(list[n].Key) + changeCost
	}
	a.changesQuery, a.Keys = changesQuery{q.Feed, q.After + uint64(n)}, list[:n:n]
	return a, f.changed
}

// encode returns the bytes of an answer: names of keys may have any bytes, so it is not JSON.
func (a changesReply) encode() []byte {
	var keys []resp.Value
	for _, k := range a.Keys {
		keys = append(keys, resp.Str(k.Key), resp.Str(k.By))
	}
	return resp.List(resp.Int64(int64(a.Feed)), resp.Int64(int64(a.After)), resp.Flag(a.Missed), resp.Strs(a.Groups...), resp.List(keys...)).AppendBinary(nil)
}

var errChanges = errors.New("this is no answer to the question for changes")

func decodeChanges(b []byte) (a changesReply, err error) {
	v, rest, err := resp.DecodeBinary(b)
	if err != nil || len(rest) > 0 || len(v.Elems) != 5 || len(v.Elems[4].Elems)%2 != 0 {
		return a, errChanges
	}
	a.Feed, a.After, a.Missed = uint64(v.Elems[0].Int), uint64(v.Elems[1].Int), v.Elems[2].Int != 0
	for _, g := range v.Elems[3].Elems {
		a.Groups = append(a.Groups, g.Str)
	}
	for keys := v.Elems[4].Elems; len(keys) > 0; keys = keys[2:] {
		a.Keys = append(a.Keys, command.KeyChange{Key: keys[0].Str, By: keys[1].Str})
	}
	return a, nil
}

package pubsub

import (
	"math"
	"slices"
	"sync"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/redisproto"
)

// position is the place of some messages in a group's log. A large entry has several parts.
type position struct{ index, part uint64 }

// lastPart numbers the last part of an entry. Replicas can differ in an entry's events while notify-keyspace-events
// changes, but an entry that was delivered stays so.
const lastPart = math.MaxInt32

func endOf(index uint64) position { return position{index: index, part: lastPart} }

// gapPart numbers a watermark that stands for the dropped entries up to its index. A node whose cursor is before it has
// missed their messages. No entry has that many parts, and release 0.7.0 takes it for a plain watermark.
const gapPart = lastPart - 1

func (p position) after(q position) bool {
	return p.index > q.index || p.index == q.index && p.part > q.part
}

// part has the messages at one position. Without any, it is a watermark: the receiver needs nothing up to there.
type part struct {
	position
	messages []redisproto.Message
	size     int // of their events; only the sender knows it
}

// stream is a piece of what an [Outbox] sends. Without parts, it only asks for the cursor.
type stream struct {
	origin rpc.Origin
	after  position // where the previous piece has ended
	parts  []part
}

// cursors holds how far this node has delivered each group's messages.
type cursors struct {
	mu      sync.Mutex // held during delivery, because two leaders may send at once
	byGroup map[string]cursor
}

type cursor struct {
	position
	from rpc.Origin
}

// deliver gives the local subscribers the messages that are beyond the group's cursor, and returns that.
func (b *Broker) deliver(s stream) position {
	b.cursors.mu.Lock()
	defer b.cursors.mu.Unlock()
	if b.superseded(s.origin) {
		return s.after
	}
	at, known := b.cursors.byGroup[s.origin.Group]
	if known && b.cfg.Peers.Replaced(at.from) { // the cursor cannot be compared with the new log
		b.closeSubscribers("the group " + s.origin.Group + " was recovered, and this node may have missed messages")
	}
	if !known || b.superseded(at.from) {
		at = cursor{position: s.after, from: s.origin}
	}
	if s.after.after(at.position) { // an earlier broadcast was lost, so the sender starts another stream
		return at.position
	}
	for _, p := range s.parts {
		if p.after(at.position) {
			if p.part == gapPart {
				b.closeSubscribers("this node has missed messages of the group " + s.origin.Group)
			}
			b.cfg.Server.Get().Deliver(p.messages)
			at = cursor{position: p.position, from: s.origin}
		}
	}
	b.cursors.byGroup[s.origin.Group] = at
	return at.position
}

// superseded reports whether a replica's group has another log, because it was recovered, or removed and added again.
func (b *Broker) superseded(o rpc.Origin) bool {
	if b.cfg.Peers.Replaced(o) {
		return true
	}
	state := b.cfg.State.Load()
	if state == nil || state.Group(o.Group) == nil {
		return false
	}
	first := state.Group(o.Group).InitialVoters
	return len(first) > 0 && !slices.ContainsFunc(first, func(name string) bool { return placement.ReplicaNumber(name) <= o.Replica })
}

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

func (p position) after(q position) bool {
	return p.index > q.index || p.index == q.index && p.part > q.part
}

// part has the messages at one position. Without any, it is a watermark: the receiver needs nothing up to there.
type part struct {
	position
	messages []redisproto.Message
}

func messagesOf(parts []part) (messages []redisproto.Message) {
	for _, p := range parts {
		messages = append(messages, p.messages...)
	}
	return messages
}

// stream is a piece of what an [Outbox] sends.
type stream struct {
	origin rpc.Origin
	resent bool
	floor  uint64 // if resent: the sender lacks the events up to this entry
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

func (b *Broker) sendStream(p *peer, s stream) {
	fresh := 0 // a node that misses a resent message has mostly got it before, or is the dead leader
	for i := 0; i < len(s.parts) && !s.resent; i++ {
		fresh += len(s.parts[i].messages)
	}
	body := appendNumbered(nil, s)
	size := int64(len(body) + broadcastCost)
	p.inFlight.Add(size)
	b.cfg.Peers.Notify(p.id, s.origin, body, func(_ []byte, err error) {
		p.inFlight.Add(-size)
		if err != nil {
			b.lost.Add(int64(fresh))
			p.lagging.Store(true)
		}
	})
}

// noteReturn gives a node that has missed a broadcast, or has restarted, the watermarks of the groups that this node
// leads.
func (b *Broker) noteReturn(p *peer, restarted bool) {
	if p.lagging.Swap(false) || restarted {
		b.returned.Signal()
	}
}

// deliver gives the local subscribers the messages that are beyond the group's cursor.
func (b *Broker) deliver(s stream) {
	b.cursors.mu.Lock()
	defer b.cursors.mu.Unlock()
	at, known := b.cursors.byGroup[s.origin.Group]
	if known && b.superseded(at.from) {
		at, known = cursor{}, false
	}
	// A node without a cursor has heard from no leader since it started, so resent messages predate its subscribers.
	if s.resent && !known || b.superseded(s.origin) {
		return
	}
	if at.index < s.floor {
		b.lost.Add(1) // the number is unknown
	}
	for _, p := range s.parts {
		if p.after(at.position) {
			b.cfg.Server.Get().Deliver(p.messages)
			at = cursor{position: p.position, from: s.origin}
		}
	}
	b.cursors.byGroup[s.origin.Group] = at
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

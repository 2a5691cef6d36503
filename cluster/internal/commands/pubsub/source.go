package pubsub

import (
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/redisproto/command"
)

// Source is the only way from a replica to subscribers and tracking clients. A node that knows that a recovery has
// replaced the replica, be it this one or another, delivers nothing from it. No method blocks.
type Source struct {
	broker *Broker
	origin rpc.Origin
}

var _ group.Feed = Source{}

// Source returns the source for a local replica of a group.
func (b *Broker) Source(group, replica string) Source {
	return Source{broker: b, origin: rpc.Origin{Group: group, Replica: placement.ReplicaNumber(replica)}}
}

func (s Source) replaced() bool { return s.broker.cfg.Peers.Replaced(s.origin) }

// HasSubscribers implements [group.Feed].
func (s Source) HasSubscribers() bool { return s.broker.feed.HasSubscribers() }

// BecameLeader implements [group.Feed]. It resets the feed, which lacks the group's earlier changes.
func (s Source) BecameLeader() { s.broker.feed.Reset() }

// Changed implements [group.Feed].
func (s Source) Changed(keys []command.KeyChange, all bool) {
	s.broker.recovering.RLock()
	defer s.broker.recovering.RUnlock()
	if !s.replaced() {
		s.broker.feed.Changed(keys, all)
	}
}

// Recovered must be called after this node has applied metadata with a new recovery. It discards the changes that
// a replaced leader has left in the feed, and invalidates all cached keys, whose values may be lost.
func (b *Broker) Recovered() {
	b.recovering.Lock()
	b.feed.Reset()
	b.recovering.Unlock()
	b.cfg.Server.Get().InvalidateAll()
}

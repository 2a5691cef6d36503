package redisproto

import (
	"slices"
	"sync"
	"sync/atomic"

	"phonond/redisproto/glob"
	"phonond/redisproto/resp"
)

// topic is a kind of subscription.
type topic int

const (
	channels topic = iota
	patterns
	shards
	topics // the number of kinds of subscription
)

// subscriptions holds a client's channels, patterns and shard channels.
type subscriptions struct {
	names   [topics]compactMap[string, int64] // what each holds of the quota
	charged int64                             // what they and the tracking prefixes hold of the quota
	counts  [topics]atomic.Int32              // number of subscriptions of each kind; any goroutine may read them
	// unannounced is set while other nodes may not know of a change: see [Client.announce].
	unannounced bool
}

func (s *subscriptions) has(kind topic, name string) bool {
	_, ok := s.names[kind].m[name]
	return ok
}

// add adds a subscription, which holds cost bytes of the quota.
func (s *subscriptions) add(kind topic, name string, cost int64) {
	s.names[kind].set(name, cost)
	s.changed(kind)
}

// remove removes a subscription, and returns its cost.
func (s *subscriptions) remove(kind topic, name string) (cost int64) {
	cost = s.names[kind].m[name]
	s.names[kind].delete(name)
	s.changed(kind)
	return cost
}

func (s *subscriptions) changed(kind topic) {
	s.counts[kind].Store(int32(len(s.names[kind].m)))
	s.unannounced = true
}

// total returns the number of subscriptions of all kinds. Any goroutine may call it.
func (s *subscriptions) total() int { return s.confirmed(channels) + s.confirmed(shards) }

// confirmed returns the count for a (un)subscribe confirmation. Shard channels are counted separately.
func (s *subscriptions) confirmed(kind topic) int {
	if kind == shards {
		return int(s.counts[shards].Load())
	}
	return int(s.counts[channels].Load() + s.counts[patterns].Load())
}

// hub indexes this node's subscribers.
type hub struct {
	perClient int              // the most subscriptions that a client may have
	report    func(Topic, int) // gets each new subscriber count; called with mu held, so that they arrive in order

	mu      sync.RWMutex
	members [topics]map[string]members // the subscribers by channel, pattern or shard channel
}

// members are the subscribers of one topic.
type members struct {
	clients compactMap[*Client, struct{}]
	pattern *glob.Pattern // nil unless the topic is a pattern
}

func (k topic) named(name string) Topic {
	return Topic{Shard: k == shards, Pattern: k == patterns, Name: name}
}

func (t Topic) kind() topic {
	switch {
	case t.Shard:
		return shards
	case t.Pattern:
		return patterns
	}
	return channels
}

func (h *hub) join(kind topic, name string, c *Client) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.members[kind] == nil {
		h.members[kind] = map[string]members{}
	}
	m := h.members[kind][name]
	if kind == patterns && m.pattern == nil {
		m.pattern = glob.Compile(name)
	}
	m.clients.set(c, struct{}{})
	h.members[kind][name] = m
	h.report(kind.named(name), len(m.clients.m))
}

// leave removes a subscription. No message is delivered for it after leave returns.
func (h *hub) leave(kind topic, name string, c *Client) {
	h.mu.Lock()
	defer h.mu.Unlock()
	m := h.members[kind][name]
	m.clients.delete(c)
	if len(m.clients.m) == 0 {
		delete(h.members[kind], name)
	} else {
		h.members[kind][name] = m
	}
	h.report(kind.named(name), len(m.clients.m))
}

// size returns how many channels, patterns or shard channels have subscribers on this node.
func (h *hub) size(kind topic) int64 {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return int64(len(h.members[kind]))
}

// Deliver sends messages in order to this node's subscribers without blocking, and returns the number of
// receivers of each.
func (s *Server) Deliver(messages []Message) []int {
	counts := make([]int, len(messages))
	for i, m := range messages {
		counts[i] = s.hub.deliver(m)
	}
	return counts
}

func (h *hub) deliver(m Message) (count int) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	channel := resp.Str(m.Channel)
	payload := resp.Str(m.Payload)
	key, isEvent := keyOfEvent(m.Channel, m.Payload)
	send := func(to members, elems ...resp.Value) {
		count += len(to.clients.m)
		var f frame
		for c := range to.clients.m {
			// Encode nothing for a client that has exceeded its limit: thousands of its patterns may match.
			if c.wire.Out.Failed() {
				continue
			}
			if isEvent && !c.MayRead(key) {
				continue
			}
			if f.resp2 == nil {
				f = newFrame(slices.Clone(elems)...) // a copy, so that elems needs no allocation if there is no subscriber
			}
			// As in Redis, a client's own message precedes the reply to PUBLISH but follows the reply to EXEC.
			if c == m.from && !c.tx.executing { // Publish has called Deliver, so this is the client's goroutine
				c.wire.Write(f.in(c.wire.Proto()))
			} else {
				c.box.send(f)
			}
		}
	}
	if m.Shard {
		send(h.members[shards][m.Channel], resp.Str("smessage"), channel, payload)
		return count
	}
	send(h.members[channels][m.Channel], resp.Str("message"), channel, payload)
	for name, to := range h.members[patterns] {
		if to.pattern.Match(m.Channel) {
			send(to, resp.Str("pmessage"), resp.Str(name), channel, payload)
		}
	}
	return count
}

// unauthorizedSubscribers returns the clients with a subscription that their user is not permitted.
func (h *hub) unauthorizedSubscribers() (list []*Client) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	for kind, byName := range h.members {
		for name, members := range byName {
			for c := range members.clients.m {
				if u := c.account.perms.Load(); u != nil && !c.maySubscribe(u, topic(kind), name) {
					list = append(list, c)
				}
			}
		}
	}
	return list
}

// Count implements [Subscribers]. h.mu must be held.
func (h *hub) Count(t Topic) int { return len(h.members[t.kind()][t.Name].clients.m) }

// Topics implements [Subscribers]. h.mu must be held.
func (h *hub) Topics(yield func(Topic) bool) {
	for kind, byName := range h.members {
		for name := range byName {
			if !yield(topic(kind).named(name)) {
				return
			}
		}
	}
}

// CloseSubscribers closes the connections that have a subscription, and returns their number.
func (s *Server) CloseSubscribers() int { return s.kill(&clientFilter{kind: "pubsub"}, nil) }

package redisproto

import (
	"bytes"
	"maps"
	"slices"
	"strings"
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
	names  [topics]map[string]struct{}
	counts [topics]atomic.Int32 // number of subscriptions of each kind; any goroutine may read them
	// unannounced is set while other nodes may not know of a change: see [Client.announce].
	unannounced bool
}

func (s *subscriptions) has(kind topic, name string) bool {
	_, ok := s.names[kind][name]
	return ok
}

// set adds or removes a subscription.
func (s *subscriptions) set(kind topic, name string, on bool) {
	switch {
	case !on:
		delete(s.names[kind], name)
	case s.names[kind] == nil:
		s.names[kind] = map[string]struct{}{name: {}}
	default:
		s.names[kind][name] = struct{}{}
	}
	s.counts[kind].Store(int32(len(s.names[kind])))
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
	members [topics]map[string]map[*Client]struct{} // the subscribers by channel, pattern or shard channel
}

func (k topic) named(name string) Topic {
	return Topic{Shard: k == shards, Pattern: k == patterns, Name: name}
}

func (h *hub) join(kind topic, name string, c *Client) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.members[kind] == nil {
		h.members[kind] = map[string]map[*Client]struct{}{}
	}
	if h.members[kind][name] == nil {
		h.members[kind][name] = map[*Client]struct{}{}
	}
	h.members[kind][name][c] = struct{}{}
	h.report(kind.named(name), len(h.members[kind][name]))
}

// leave removes a subscription. No message is delivered for it after leave returns.
func (h *hub) leave(kind topic, name string, c *Client) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.members[kind][name], c)
	if len(h.members[kind][name]) == 0 {
		delete(h.members[kind], name)
	}
	h.report(kind.named(name), len(h.members[kind][name]))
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
	send := func(members map[*Client]struct{}, elems ...resp.Value) {
		if len(members) == 0 {
			return
		}
		count += len(members)
		f := newFrame(slices.Clone(elems)...) // a copy, so that elems needs no allocation if there is no subscriber
		for c := range members {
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
	for pattern, members := range h.members[patterns] {
		if glob.Match(pattern, m.Channel) {
			send(members, resp.Str("pmessage"), resp.Str(pattern), channel, payload)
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
			for c := range members {
				if u := c.account.perms.Load(); u != nil && !c.maySubscribe(u, topic(kind), name) {
					list = append(list, c)
				}
			}
		}
	}
	return list
}

// HandleQuery answers a [Backend.QueryNodes] query about this node's clients. A query is a PUBSUB subcommand
// (CHANNELS, NUMSUB, SHARDCHANNELS, SHARDNUMSUB), PATTERNS to list the subscribed patterns, CLIENT LIST, or
// a CLIENT command that selects a single client.
func (s *Server) HandleQuery(query [][]byte) resp.Value {
	switch {
	case len(query) == 0:
		return resp.ErrSyntax
	case len(query) > 1 && bytes.EqualFold(query[0], []byte("CLIENT")):
		return s.handleClientQuery(query)
	}
	h := &s.hub
	h.mu.RLock()
	defer h.mu.RUnlock()
	kind := channels
	what := query[0]
	if len(what) > 5 && bytes.EqualFold(what[:5], []byte("SHARD")) {
		kind, what = shards, what[5:]
	}
	switch strings.ToUpper(string(what)) {
	case "PATTERNS":
		return resp.Strs(slices.Collect(maps.Keys(h.members[patterns]))...)
	case "CHANNELS":
		var names []string
		for name := range h.members[kind] {
			if len(query) == 1 || glob.Match(string(query[1]), name) {
				names = append(names, name)
			}
		}
		return resp.Strs(names...)
	case "NUMSUB":
		var pairs []resp.Value
		for _, name := range query[1:] {
			pairs = append(pairs, resp.Str(string(name)), resp.Int(len(h.members[kind][string(name)])))
		}
		return resp.List(pairs...)
	}
	return resp.ErrSyntax
}

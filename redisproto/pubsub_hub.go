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

// hub indexes this node's subscribers and monitors.
type hub struct {
	mu       sync.RWMutex
	members  [topics]map[string]map[*Client]struct{} // the subscribers by channel, pattern or shard channel
	monitors map[*Client]struct{}
	watched  atomic.Bool // some client is in MONITOR mode; readable without mu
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
	h.report(kind, name, c)
}

// leave removes a subscription. No message is delivered for it after leave returns.
func (h *hub) leave(kind topic, name string, c *Client) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.members[kind][name], c)
	if len(h.members[kind][name]) == 0 {
		delete(h.members[kind], name)
	}
	h.report(kind, name, c)
}

// report passes a subscriber count that c has changed to the backend. h.mu must be held, so that counts arrive
// in order.
func (h *hub) report(kind topic, name string, c *Client) {
	c.srv.backend.SetSubscribers(Topic{Shard: kind == shards, Pattern: kind == patterns, Name: name}, len(h.members[kind][name]))
	c.subs.unannounced = true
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
	kind, verb := channels, "message"
	if m.Shard {
		kind, verb = shards, "smessage"
	}
	if members := h.members[kind][m.Channel]; len(members) > 0 {
		f := newFrame(resp.Str(verb), resp.Str(m.Channel), resp.Str(m.Payload))
		for c := range members {
			c.deliverPublished(f, m.from)
		}
		count += len(members)
	}
	if m.Shard {
		return count
	}
	for pattern, members := range h.members[patterns] {
		if !glob.Match(pattern, m.Channel) {
			continue
		}
		f := newFrame(resp.Str("pmessage"), resp.Str(pattern), resp.Str(m.Channel), resp.Str(m.Payload))
		for c := range members {
			c.deliverPublished(f, m.from)
		}
		count += len(members)
	}
	return count
}

// HandleQuery answers a [Backend.QueryNodes] query about this node's clients. A query is a PUBSUB subcommand
// (CHANNELS, NUMSUB, SHARDCHANNELS, SHARDNUMSUB), PATTERNS to list the subscribed patterns, or a CLIENT command
// that selects a single client.
func (s *Server) HandleQuery(query [][]byte) resp.Value {
	switch {
	case len(query) == 0:
		return resp.ErrSyntax
	case len(query) > 2 && bytes.EqualFold(query[0], []byte("CLIENT")):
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

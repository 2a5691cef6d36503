package redisproto

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"phonond/redisproto/glob"
	"phonond/redisproto/resp"
)

// HandleQuery answers a [Backend.QueryNodes] query about this node's clients: a query of [AnswerPubSub], CLIENT LIST,
// or a CLIENT command that closes or unblocks clients.
func (s *Server) HandleQuery(query [][]byte) resp.Value {
	if len(query) > 1 && bytes.EqualFold(query[0], []byte("CLIENT")) {
		return s.handleClientQuery(query)
	}
	s.hub.mu.RLock()
	defer s.hub.mu.RUnlock()
	return AnswerPubSub(query, &s.hub)
}

// Subscribers are the subscribers of one node.
type Subscribers interface {
	// Count returns the number of subscribers of exactly this topic.
	Count(Topic) int
	// Topics yields the topics that have subscribers.
	Topics(yield func(Topic) bool)
}

// AnswerPubSub answers a query for one node: a subcommand of PUBSUB (CHANNELS, NUMSUB, SHARDCHANNELS, SHARDNUMSUB), or
// PATTERNS to list the subscribed patterns. Any other query gets a syntax error.
func AnswerPubSub(query [][]byte, node Subscribers) resp.Value {
	if len(query) == 0 {
		return resp.ErrSyntax
	}
	switch what, kind := parseSubcommand(query[0]); what {
	case "PATTERNS", "CHANNELS":
		var names []string
		var pattern *glob.Pattern
		if len(query) > 1 {
			pattern = glob.Compile(string(query[1]))
		}
		for t := range node.Topics {
			if t.kind() == kind && (pattern == nil || pattern.Match(t.Name)) {
				names = append(names, t.Name)
			}
		}
		return resp.Strs(names...)
	case "NUMSUB":
		var pairs []resp.Value
		for _, name := range query[1:] {
			pairs = append(pairs, resp.Str(string(name)), resp.Int(node.Count(kind.named(string(name)))))
		}
		return resp.List(pairs...)
	}
	return resp.ErrSyntax
}

// parseSubcommand returns a query's name in upper case and without SHARD, and the kind of topic that it is about.
func parseSubcommand(name []byte) (what string, kind topic) {
	what, sharded := strings.CutPrefix(strings.ToUpper(string(name)), "SHARD")
	switch {
	case what == "PATTERNS":
		return what, patterns
	case sharded:
		return what, shards
	}
	return what, channels
}

// reportedTopics selects the topics for which the client gets the cluster's subscribers. For the others it gets none.
//
// Cluster clients add up the replies of all masters, or of all nodes, and mark their connections to replicas with
// READONLY.
func (c *Client) reportedTopics() func(Topic) bool {
	toReplica := c.localReads.toReplica != nil && c.localReads.toReplica()
	if c.srv.cfg.Mode == "cluster" && !toReplica {
		return c.srv.cfg.ReportedTopics()
	}
	return func(Topic) bool { return !toReplica }
}

// listTopics returns the topics of a query that have subscribers on any node, sorted. Its command must be a
// [Listing].
func (c *Client) listTopics(query ...[]byte) (names []string, errReply resp.Value) {
	answers, _, errReply := c.srv.backend.QueryNodes(c.ctx, query)
	_, kind := parseSubcommand(query[0])
	reported := c.reportedTopics()
	found := map[string]struct{}{}
	for _, answer := range answers {
		for _, name := range answer.Elems {
			if reported(kind.named(name.Str)) {
				found[name.Str] = struct{}{}
			}
		}
	}
	return slices.Sorted(maps.Keys(found)), errReply
}

// PUBSUB CHANNELS [pattern], PUBSUB SHARDCHANNELS [pattern]
func pubsubChannels(c *Client, args [][]byte) resp.Value {
	if len(args) > 3 {
		return errSubcommand(args)
	}
	if refusal := glob.Refusal(args[len(args)-1]); refusal != "" {
		return resp.Err(refusal)
	}
	names, errReply := c.listTopics(args[1:]...)
	if errReply.IsError() {
		return errReply
	}
	return resp.Strs(slices.DeleteFunc(names, func(name string) bool {
		return !maySeeChannel(c.account.perms.Load(), name, false)
	})...)
}

// PUBSUB NUMSUB [channel ...], PUBSUB SHARDNUMSUB [channel ...]
func pubsubNumSub(c *Client, args [][]byte) resp.Value {
	if len(args) == 2 {
		return resp.EmptyArray
	}
	answers, _, errReply := c.srv.backend.QueryNodes(c.ctx, args[1:])
	if errReply.IsError() {
		return errReply
	}
	_, kind := parseSubcommand(args[1])
	reported := c.reportedTopics()
	names := args[2:]
	pairs := make([]resp.Value, 0, 2*len(names))
	for i, name := range names {
		sum, counts := int64(0), reported(kind.named(string(name)))
		// Each node answers [channel, count, channel, count, ...], in the order of the arguments.
		for _, answer := range answers {
			if counts && len(answer.Elems) == 2*len(names) {
				sum += answer.Elems[2*i+1].Int
			}
		}
		pairs = append(pairs, resp.Str(string(name)), resp.Int64(sum))
	}
	return resp.List(pairs...)
}

// PUBSUB NUMPAT
func pubsubNumPat(c *Client, _ [][]byte) resp.Value {
	names, errReply := c.listTopics([]byte("PATTERNS"))
	if errReply.IsError() {
		return errReply
	}
	return resp.Int(len(names))
}

package redisproto

import (
	"maps"
	"slices"

	"phonond/redisproto/command"
	"phonond/redisproto/glob"
	"phonond/redisproto/resp"
)

// maxSubscriptions bounds the subscriptions of one connection.
const maxSubscriptions = 100_000

// The memory in bytes, apart from its name, that a subscription takes on its client's node, and in a node's table of
// subscriber counts.
const (
	subscriptionOverhead = 384
	countOverhead        = 96
)

func pubsubCommands() []Command {
	rows := []Command{
		newCommand("subscribe", -2, clientOnly|command.PubSub, subscribe(channels, "subscribe"), "2.0.0", "O(1)",
			"channel [channel ...]",
			"Subscribes to channels."),
		newCommand("unsubscribe", -1, clientOnly|command.PubSub, unsubscribe(channels, "unsubscribe"), "2.0.0", "O(1)",
			"[channel [channel ...]]",
			"Unsubscribes from the given channels, or from all."),
		newCommand("psubscribe", -2, clientOnly|command.PubSub, subscribe(patterns, "psubscribe"), "2.0.0", "O(1)",
			"pattern [pattern ...]",
			"Subscribes to the channels that match patterns."),
		newCommand("punsubscribe", -1, clientOnly|command.PubSub, unsubscribe(patterns, "punsubscribe"), "2.0.0",
			"O(1)",
			"[pattern [pattern ...]]",
			"Unsubscribes from the given patterns, or from all."),
		shardChannels(-1, newCommand("ssubscribe", -2, clientOnly|command.PubSub, subscribe(shards, "ssubscribe"),
			"7.0.0", "O(1)", "shardchannel [shardchannel ...]",
			"Subscribes to shard channels.")),
		shardChannels(-1, newCommand("sunsubscribe", -1, clientOnly|command.PubSub, unsubscribe(shards, "sunsubscribe"),
			"7.0.0", "O(1)", "[shardchannel [shardchannel ...]]",
			"Unsubscribes from the given shard channels, or from all.")),
		earlyCommand("publish", 3, anyState|command.PubSub|command.Fast, publish(false), "2.0.0", "O(N)",
			"channel message",
			"Sends a message to the subscribers of a channel, on all nodes."),
		shardChannels(1, earlyCommand("spublish", 3, anyState|command.PubSub|command.Fast, publish(true), "7.0.0",
			"O(N)",
			"shardchannel message",
			"Sends a message to the subscribers of a shard channel, on all nodes.")),
		{
			Spec: container("pubsub", -2, "pubsub", "2.8.0", "Inspects Pub/Sub subscriptions."),
			Subs: []Command{
				newCommand("pubsub|channels", -2, anyState|command.PubSub, Listing(pubsubChannels), "2.8.0", "O(N)",
					"[pattern]",
					"Lists the channels that have subscribers."),
				newCommand("pubsub|numsub", -2, anyState|command.PubSub, pubsubNumSub, "2.8.0", "O(M)",
					"[channel [channel ...]]",
					"Counts the subscribers of channels."),
				newCommand("pubsub|numpat", 2, anyState|command.PubSub, Listing(pubsubNumPat), "2.8.0", "O(1)", "",
					"Counts the patterns that have subscribers."),
				newCommand("pubsub|shardchannels", -2, anyState|command.PubSub, Listing(pubsubChannels), "7.0.0",
					"O(N)", "[pattern]",
					"Lists the shard channels that have subscribers."),
				newCommand("pubsub|shardnumsub", -2, anyState|command.PubSub, pubsubNumSub, "7.0.0", "O(M)",
					"[shardchannel [shardchannel ...]]",
					"Counts the subscribers of shard channels."),
			},
		},
	}
	for i := range rows {
		rows[i].Group = "pubsub"
		switch rows[i].Name {
		case "psubscribe":
			rows[i].TooLong = func(args [][]byte) string { return glob.Refusal(args[1:]...) }
		case "publish":
			rows[i].TooLong = func(args [][]byte) string { return glob.ChannelRefusal(args[1]) }
		}
	}
	return rows
}

// shardChannels sets the position of the last shard channel among the command's arguments.
func shardChannels(last int, c Command) Command {
	c.LastChannel = last
	return c
}

// blockedBySubscription reports whether a RESP2 subscriber is barred from this command, whose reply it could
// not tell from a message.
func (c *Client) blockedBySubscription(e *entry) bool {
	if c.wire.Proto() > 2 || c.box.subs.total() == 0 {
		return false
	}
	switch e.spec.Name {
	case "ping", "quit", "reset", "subscribe", "unsubscribe", "psubscribe", "punsubscribe", "ssubscribe", "sunsubscribe":
		return false
	}
	return true
}

func errSubscriberMode(e *entry) resp.Value {
	return resp.Err("ERR Can't execute '" + e.spec.Name + "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET " +
		"are allowed in this context")
}

// SUBSCRIBE channel [channel ...], PSUBSCRIBE, SSUBSCRIBE
func subscribe(kind topic, verb string) runFunc {
	return func(c *Client, args [][]byte) resp.Value {
		if kind == shards && c.tx.executing {
			return resp.Err("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")
		}
		costs, errReply := c.chargeSubscriptions(kind, args[1:])
		if errReply.IsError() {
			c.revokeUnusedGrants(args[1:])
			return errReply
		}
		for i, arg := range args[1:] {
			name := string(arg)
			c.box.hold() // no message may precede the subscription's confirmation
			if c.box.subs.has(kind, name) {
				c.releaseSubscribed(costs[i]) // the command may name it twice
			} else {
				c.box.subs.add(kind, name, costs[i])
				c.listen()
				c.srv.hub.join(kind, name, c)
				if !c.maySubscribe(c.account.perms.Load(), kind, name) {
					c.quit = true // the user's permissions changed after the ACL check of this command
				}
			}
			c.push(resp.Str(verb), resp.Str(name), resp.Int(c.box.subs.confirmed(kind)))
		}
		return resp.Value{}
	}
}

// chargeSubscriptions charges the client for all the subscriptions that it lacks and returns the cost of each, or
// charges nothing and returns an error reply.
func (c *Client) chargeSubscriptions(kind topic, names [][]byte) (costs []int64, errReply resp.Value) {
	if c.box.subs.total()+len(names) > c.srv.hub.perClient {
		return nil, resp.Err("ERR too many subscriptions on this connection; unsubscribe, or use another connection")
	}
	costs = make([]int64, len(names))
	nodes, total := c.srv.cfg.Nodes(), int64(0)
	for i, name := range names {
		if c.box.subs.has(kind, string(name)) {
			continue
		}
		costs[i] = subscriptionCost(kind, name, nodes)
		if errReply = c.chargeSubscribed(costs[i]); errReply.IsError() {
			c.releaseSubscribed(total)
			return nil, errReply
		}
		total += costs[i]
	}
	return costs, errReply
}

// subscriptionCost returns the bytes that a subscription takes on all nodes together. Each node charges its own clients
// for the copies elsewhere, and that bounds the copies that it keeps for the others.
func subscriptionCost(kind topic, name []byte, nodes int) int64 {
	compiled := 0
	if kind == patterns {
		compiled = glob.Compile(string(name)).Size()
	}
	return int64(subscriptionOverhead + compiled + nodes*(countOverhead+len(name)+compiled))
}

// chargeSubscribed charges the client for subscriptions or tracking prefixes, or returns an error reply.
func (c *Client) chargeSubscribed(cost int64) (errReply resp.Value) {
	if errReply = c.srv.subscribed.take(c.box.subs.charged, cost); !errReply.IsError() {
		c.box.subs.charged += cost
	}
	return errReply
}

func (c *Client) releaseSubscribed(cost int64) {
	c.srv.subscribed.release(cost)
	c.box.subs.charged -= cost
}

// UNSUBSCRIBE [channel [channel ...]], PUNSUBSCRIBE, SUNSUBSCRIBE
func unsubscribe(kind topic, verb string) runFunc {
	return func(c *Client, args [][]byte) resp.Value {
		var names []string
		for _, arg := range args[1:] {
			names = append(names, string(arg))
		}
		if len(names) == 0 {
			names = slices.Sorted(maps.Keys(c.box.subs.names[kind].m))
		}
		if len(names) == 0 {
			c.push(resp.Str(verb), resp.Null, resp.Int(c.box.subs.confirmed(kind)))
		}
		for _, name := range names {
			c.leave(kind, name)
			c.push(resp.Str(verb), resp.Str(name), resp.Int(c.box.subs.confirmed(kind)))
		}
		return resp.Value{}
	}
}

// leave removes a subscription after writing the held messages, which must precede the confirmation.
func (c *Client) leave(kind topic, name string) {
	if !c.box.subs.has(kind, name) {
		return
	}
	c.srv.hub.leave(kind, name, c)
	if kind == channels {
		c.sessions.channels.Delete(name)
	}
	if c.box.held && !c.tx.executing {
		for _, f := range c.box.takeHeld() {
			c.out.buf = append(c.out.buffer(), f.in(c.wire.Proto())...)
		}
	}
	if c.box.redirects.Load() {
		c.box.hold() // a RESP2 client must get no invalidation after its last unsubscribe
	}
	c.releaseSubscribed(c.box.subs.remove(kind, name))
	c.listen()
}

// leaveAll ends all subscriptions.
func (c *Client) leaveAll() {
	for kind, names := range c.box.subs.names {
		for name := range names.m {
			c.leave(topic(kind), name)
		}
	}
}

// announce waits until the other nodes know of the client's subscription changes. It runs before replies are
// sent and before data commands, which may publish on another node, so a pipeline of changes waits only once.
// box.mu must not be held while there are changes, or the wait would block publishers.
func (c *Client) announce() {
	if c.box.subs.unannounced {
		c.box.subs.unannounced = false
		if !c.srv.backend.AnnounceSubscribers(c.ctx) {
			c.Kill()
		}
	}
}

// push writes a push message, which CLIENT REPLY OFF does not suppress.
func (c *Client) push(elems ...resp.Value) { c.write(resp.Value{Kind: resp.Push, Elems: elems}) }

// A message is copied several times on its way, and no budget counts the copies. So a batch of messages ends at
// largeMessage bytes, and clients take turns to publish a message of that size.
const (
	largeMessage  = 64 << 10
	maxPublishing = 1
)

// PUBLISH channel message, SPUBLISH shardchannel message
//
// Consecutive messages of a pipeline go to the backend in one call, unless the client may
// receive them itself.
func publish(shard bool) runFunc {
	return func(c *Client, args [][]byte) resp.Value {
		if receivers := c.tx.receivers; len(receivers) > 0 { // see [Client.planMessages]
			c.tx.receivers = receivers[1:]
			return resp.Int(receivers[0])
		}
		large := len(args[1])+len(args[2]) >= largeMessage
		if len(c.batch.calls) > 0 || large {
			c.executePending()
		}
		if large {
			if !c.srv.publishing.await(c.ctx) {
				return errClosing
			}
			defer c.srv.publishing.end()
		}
		c.addMessage(shard, args)
		if c.box.listening() || c.batch.full() || c.batch.bytes >= largeMessage {
			c.executePending()
		}
		return resp.Value{}
	}
}

package redisproto

import (
	"maps"
	"slices"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// maxSubscriptions bounds the subscriptions of one connection.
const maxSubscriptions = 100_000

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
				newCommand("pubsub|channels", -2, anyState|command.PubSub, pubsubChannels, "2.8.0", "O(N)", "[pattern]",
					"Lists the channels that have subscribers."),
				newCommand("pubsub|numsub", -2, anyState|command.PubSub, pubsubNumSub, "2.8.0", "O(M)",
					"[channel [channel ...]]",
					"Counts the subscribers of channels."),
				newCommand("pubsub|numpat", 2, anyState|command.PubSub, pubsubNumPat, "2.8.0", "O(1)", "",
					"Counts the patterns that have subscribers."),
				newCommand("pubsub|shardchannels", -2, anyState|command.PubSub, pubsubChannels, "7.0.0", "O(N)",
					"[pattern]",
					"Lists the shard channels that have subscribers."),
				newCommand("pubsub|shardnumsub", -2, anyState|command.PubSub, pubsubNumSub, "7.0.0", "O(M)",
					"[shardchannel [shardchannel ...]]",
					"Counts the subscribers of shard channels."),
			},
		},
	}
	for i := range rows {
		rows[i].Group = "pubsub"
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
		if c.box.subs.total()+len(args)-1 > c.srv.hub.perClient {
			return resp.Err("ERR too many subscriptions on this connection; unsubscribe, or use another connection")
		}
		for _, arg := range args[1:] {
			name := string(arg)
			c.box.hold() // no message may precede the subscription's confirmation
			if !c.box.subs.has(kind, name) {
				c.box.subs.set(kind, name, true)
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

// UNSUBSCRIBE [channel [channel ...]], PUNSUBSCRIBE, SUNSUBSCRIBE
func unsubscribe(kind topic, verb string) runFunc {
	return func(c *Client, args [][]byte) resp.Value {
		names := slices.Sorted(maps.Keys(c.box.subs.names[kind]))
		if len(args) > 1 {
			names = names[:0]
			for _, arg := range args[1:] {
				names = append(names, string(arg))
			}
		} else if len(names) == 0 {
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
	c.box.subs.set(kind, name, false)
	c.listen()
}

// leaveAll ends all subscriptions.
func (c *Client) leaveAll() {
	for kind, names := range c.box.subs.names {
		for name := range names {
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
		c.srv.backend.AnnounceSubscribers(c.ctx)
	}
}

// push writes a push message, which CLIENT REPLY OFF does not suppress.
func (c *Client) push(elems ...resp.Value) { c.write(resp.Value{Kind: resp.Push, Elems: elems}) }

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
		if len(c.batch.calls) > 0 {
			c.executePending()
		}
		c.batch.messages = append(c.batch.messages, Message{
			Shard:   shard,
			Channel: string(args[1]),
			Payload: string(args[2]),
			Cause:   c.tx.cause,
			from:    c,
		})
		c.batch.bytes += len(args[1]) + len(args[2])
		if c.box.listening() || c.batch.full() {
			c.executePending()
		}
		return resp.Value{}
	}
}

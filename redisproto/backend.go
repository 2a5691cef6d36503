package redisproto

import (
	"context"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Backend executes what a [Server] cannot answer by itself: the commands on data, and
// those that concern the clients of other nodes.
//
// Connections call its methods concurrently. Each method has to return soon after ctx is
// cancelled. All but Wait have to return in bounded time even if ctx is not cancelled.
//
// Every call has its Spec, which is the subcommand's if there is one, and the number of
// arguments fits it. The server does not change the calls or their arguments before the
// method returns. After that it reuses the slice of calls, but not the bytes of the
// arguments. Copy an argument to keep it: the original keeps its whole command in memory.
type Backend interface {
	// Loading returns the reply to PING of a node that has not started yet, and false of one that has.
	// It lets clients and proxies use another node.
	Loading() (refusal resp.Value, loading bool)
	// Specs returns the specs of all data commands. It is called once, by [New].
	Specs() []*command.Spec
	// BatchKey returns the lane of one client's calls. Calls of several clients with the same lane may be
	// executed together. Calls of different lanes may take very different times. Those without a lane,
	// which is the zero value, are executed alone.
	BatchKey(calls []command.Call) BatchKey
	// Do executes calls in order and returns one reply for each.
	Do(ctx context.Context, calls []command.Call) []resp.Value
	// Watch returns the current versions of keys, for a later Exec. If that fails, fault
	// is the error reply.
	Watch(ctx context.Context, db int, keys [][]byte) (versions []command.KeyVersion, fault resp.Value)
	// Exec executes calls as a transaction: no command of another client runs between
	// them. The reply is an array of their replies. It is a [resp.NilArray] if a watched
	// key has changed its version: then nothing was executed. It is an error if the
	// transaction is refused, for example because its keys belong to several groups.
	Exec(ctx context.Context, watched []command.KeyVersion, calls []command.Call) resp.Value
	// Timeout returns how long a call of a blocking command may wait; 0 means for ever. If
	// timeout is negative, the call does not wait. If fault is an error, its arguments are
	// invalid. In both cases, the server calls Do instead of Wait, and Do makes the reply.
	Timeout(call command.Call) (timeout time.Duration, fault resp.Value)
	// Wait executes a call of a blocking command. If the call cannot be served at once, it
	// waits; the waiters of a key are served in the order of their arrival. ok is false if
	// ctx ended first: then the call has taken nothing from the keys, and never will.
	Wait(ctx context.Context, call command.Call) (reply resp.Value, ok bool)
	// Undo puts back what Wait took from a key, because the client disconnected before it
	// got the reply.
	Undo(call command.Call, reply resp.Value)
	// ChangeUsers changes the rules of the users, by name, on all nodes: each calls [Server.SetUsers]. It may call the function
	// change more than once. If that returns an error, ChangeUsers changes nothing and returns the error.
	ChangeUsers(ctx context.Context, change func(rules map[string]string) error) error
	// Track makes sure that the backend reports all changes of keys to [Server.Invalidate], for as long as
	// [Server.Tracking] is not 0. If it cannot, it returns an error reply.
	Track(ctx context.Context) (refusal resp.Value)
	// Replicas returns how many other nodes have a write, at least, when it is acknowledged.
	Replicas() int
	// Publish sends messages, in order, to the subscribers on all nodes, this one included:
	// each node calls [Server.Deliver], this one with these messages, before Publish returns. It returns the number of
	// deliveries of each message.
	Publish(ctx context.Context, messages []Message) []int
	// QueryNodes returns what [Server.HandleQuery] answers to question on every node, this one
	// included. Nodes that cannot be reached are left out.
	QueryNodes(ctx context.Context, question [][]byte) []resp.Value
}

// BatchKey is a kind of calls: see [Backend].
type BatchKey struct {
	Group string
	Kind  byte
	// Local is true if the calls may be answered near the client: see Config.ReadLatest.
	Local bool
}

// Message is what PUBLISH sends to a channel, or SPUBLISH to a shard channel.
type Message struct {
	Shard   bool
	Channel string
	Payload string
	from    *Client // who publishes it, on the publisher's own node
}

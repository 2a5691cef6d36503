package redisproto

import (
	"context"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Backend executes the commands that a [Server] cannot answer alone: data commands, and those involving clients
// of other nodes.
//
// Its methods are called concurrently and must return promptly once ctx is cancelled. All but Wait and
// AwaitReplicas must return in bounded time regardless.
//
// Each call has its Spec (the subcommand's, if any) and a valid arity. The server reuses the slice of calls
// after the method returns, but never modifies argument bytes. Copy an argument to retain it: the original pins
// its whole command in memory.
type Backend interface {
	// Loading reports whether the node is still starting and, if so, returns the error reply to PING, which
	// makes clients and proxies use another node.
	Loading() (errReply resp.Value, loading bool)
	// Specs returns the specs of all data commands. It is called once, by [New].
	Specs() []*command.Spec
	// BatchKey classifies one client's calls for batching. Calls of different clients with equal batch keys may
	// be executed as one batch; latency may differ widely between batch keys. The zero BatchKey is never
	// batched with others.
	BatchKey(calls []command.Call) BatchKey
	// Do executes calls in order and returns one reply for each. It charges them to the [replybudget.Hold] of ctx, as do
	// Exec and Wait. If that is full, Do may leave calls unexecuted, with zero replies, to be passed again.
	Do(ctx context.Context, calls []command.Call) []resp.Value
	// Watch returns the current versions of keys for a later Exec, or an error reply.
	Watch(ctx context.Context, db int, keys [][]byte) (versions []command.KeyVersion, errReply resp.Value)
	// Exec executes calls atomically and returns an array of their replies. It executes nothing and returns a
	// [resp.NilArray] if a watched key has changed, or an error if the transaction is rejected, for example
	// because its keys span groups.
	Exec(ctx context.Context, watched []command.KeyVersion, calls []command.Call) resp.Value
	// Timeout returns how long a call of a blocking command may block: 0 means forever, negative not at all. It
	// returns an error reply for invalid arguments. If the timeout is negative or the arguments are invalid,
	// the server calls Do instead of Wait.
	Timeout(call command.Call) (timeout time.Duration, errReply resp.Value)
	// Wait executes a blocking command, blocking until it can be served. The waiters of a key are served in
	// FIFO order. ok is false if ctx was cancelled first, in which case the call has consumed nothing and never
	// will. If the call has to outwait an outage, because it may have been served already, Wait passes the
	// [resp.Outage] reply to stalled, on the caller's goroutine and perhaps repeatedly, and keeps waiting.
	Wait(ctx context.Context, call command.Call, stalled func(resp.Value)) (reply resp.Value, ok bool)
	// Undo puts back the list element or lock that Wait took, if the client disconnects before the reply.
	Undo(call command.Call, reply resp.Value)
	// ChangeUsers applies change to the ACL rules, keyed by user name; every node then calls [Server.SetUsers].
	// change may be called more than once. If it fails, nothing is changed and its error is returned.
	// If it asks for confirmation, unconfirmed lists the nodes that may be running with the old users.
	ChangeUsers(ctx context.Context, change UsersChange) (unconfirmed []string, err error)
	// Track makes the backend report every key change to [Server.Invalidate] for as long as [Server.Tracking]
	// is nonzero, or returns an error reply.
	Track(ctx context.Context) (errReply resp.Value)
	// NoteWrite adds the groups of a write to a client's list, after its reply. It must be fast.
	NoteWrite(written *command.Written, spec *command.Spec, args [][]byte)
	// AssuredReplicas returns a lower bound on the replicas that have a client's acknowledged writes. It does not block.
	AssuredReplicas(written command.Written) int
	// AwaitReplicas counts the replicas that have a client's acknowledged writes, until there are enough or ctx is
	// cancelled. If once is set, it returns the first count.
	AwaitReplicas(ctx context.Context, written command.Written, enough int, once bool) int
	// Publish delivers messages in order by calling [Server.Deliver] on all nodes with subscribers, and returns
	// the number of receivers of each. Local delivery gets the same Message values and completes before Publish
	// returns.
	Publish(ctx context.Context, messages []Message) []int
	// SetSubscribers records how many of this node's clients subscribe to t. It must neither block nor call the
	// server.
	SetSubscribers(t Topic, count int)
	// AnnounceSubscribers tells the other nodes what SetSubscribers has recorded, and waits until their Publish
	// takes it into account. Cancelling ctx ends only the wait. It returns false if they never will, and the
	// client is then disconnected without a confirmation.
	AnnounceSubscribers(ctx context.Context) bool
	// QueryNodes calls [Server.HandleQuery] on every node, including this one, and returns the replies. For a
	// node that does not answer, it may use [AnswerPubSub] instead. silent lists those nodes.
	QueryNodes(ctx context.Context, query [][]byte) (answers []resp.Value, silent []string, errReply resp.Value)
}

// BatchKey identifies calls that may be executed as one batch. See [Backend].
type BatchKey struct {
	Group string
	Kind  byte
	// Local is set if [Config.ReadLatest] may be able to serve the calls from a local replica.
	Local bool
}

// Topic is what a client subscribes to: a channel, unless Shard or Pattern is set.
type Topic struct {
	Shard, Pattern bool
	Name           string
}

// Message is what PUBLISH sends to a channel, or SPUBLISH to a shard channel.
type Message struct {
	Shard   bool
	Channel string
	Payload string
	// Cause is the first command with keys of the transaction that publishes the message, or nil. It is set only
	// on the publisher's node, and is the same for all messages of one [Backend.Publish].
	Cause *command.Call
	from  *Client // the publisher; set only on its own node
}

// UsersChange edits the ACL rules, keyed by user name. confirm is true if no running node may keep the old ones.
type UsersChange func(rules map[string]string) (confirm bool, err error)

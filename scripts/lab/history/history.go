// Package history generates the commands of test clients, records them with their replies, and
// checks whether some order of the operations explains all replies. That property is called
// linearizability; the library porcupine searches for the order. The simulation and the torture
// program use the package. It never talks to a cluster itself.
//
// # How a history is judged
//
// Every operation has one of three outcomes. The reply to an answered operation must fit the order.
// An operation of unknown outcome may have been executed once, at any time after it was sent, or
// not at all. A refused operation counts as not executed and is left out. If it was executed all
// the same, some reply shows an effect that nothing explains.
//
// Check divides the history into partitions, sets of keys that can be judged separately. Each has a
// model, which says what operations do to its keys: value.go for plain values, lock.go for locks
// and semaphores, ref.go for references. judge.go searches for an order that fits the model.
// queuejudge.go judges lists for which clients wait, and streamjudge.go and groupjudge.go judge streams,
// without a search, and mergecheck.go counts the events in payloads. lease.go computes when sessions can have ended.
package history

import (
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/respclient"
)

// Outcome says what the client knows about an operation.
type Outcome byte

const (
	// Answered operations have a reply. It may be an error of the command.
	Answered Outcome = iota
	// Unknown operations were executed at most once, perhaps after the client gave up.
	Unknown
	// Refused operations were certainly not executed.
	Refused
)

func (o Outcome) String() string { return [...]string{"answered", "unknown", "refused"}[o] }

// Never is the Return of an operation that has no reply yet.
const Never = time.Duration(math.MaxInt64)

// Op is one operation of one client.
type Op struct {
	Client int
	Node   string   // the node that the client was connected to
	Args   []string // the command
	// Call is when the client sent the operation, Return when it had the reply or gave up. Both are
	// times since the start of the run, by one monotonic clock for all clients.
	Call, Return time.Duration
	Reply        resp.Value // set if there was a reply, which may be an error
	Outcome      Outcome
	Err          string // the error of the connection, "" if there was a reply
	// Garbled is true if the data received was not a valid reply.
	Garbled bool
	// Batch is the number of the pipeline in which the command was sent, 0 if it was sent alone.
	// The commands of a pipeline are recorded in their order.
	Batch int
	// Calls are the commands of a transaction; Args is then only EXEC. Watched has the reads of the
	// watched keys. If one of these reads has another result when EXEC is executed, EXEC must
	// answer nil and change nothing.
	Calls   [][]string
	Watched []Read
	// Forgiven is true if the operation was answered, but may have been lost with a region: see [Recovery].
	Forgiven bool
	// Withdrawn is the reply that the client has got, if a [Recovery] has changed the outcome.
	Withdrawn resp.Value
	// Gone is true if the client closed the connection while it waited.
	Gone bool
}

// Read is a reading command with its reply.
type Read struct {
	Args  []string
	Reply resp.Value
}

// commands returns all commands of the operation, also those that read the watched keys.
func (o *Op) commands() [][]string {
	if o.Calls == nil {
		return [][]string{o.Args}
	}
	list := slices.Clone(o.Calls)
	for _, w := range o.Watched {
		list = append(list, w.Args)
	}
	return list
}

// Recorder records the history of a run. It is safe for concurrent use.
type Recorder struct {
	now func() time.Duration

	mu      sync.Mutex
	last    time.Duration
	batches int
	ops     []Op
}

// NewRecorder returns a recorder without operations. now returns the time since the start of the
// run, and must not go back.
func NewRecorder(now func() time.Duration) *Recorder { return &Recorder{now: now} }

// stamp returns a time that is later than all before. In virtual time the clock may not have moved
// since the last event; then it adds a nanosecond, so that the order of the events stays visible.
// The lock is held.
func (r *Recorder) stamp() time.Duration {
	r.last = max(r.now(), r.last+1)
	return r.last
}

// Do records one command. do sends it once and returns the reply, or an error of the connection:
// see [Classify].
func (r *Recorder) Do(client int, node string, args []string, do func(args ...string) (resp.Value, error)) (resp.Value, error) {
	replies, err := r.Pipeline(client, node, [][]string{args}, func(commands [][]string) ([]resp.Value, error) {
		v, err := do(commands[0]...)
		if err != nil {
			return nil, err
		}
		return []resp.Value{v}, nil
	})
	if err != nil {
		return resp.Value{}, err
	}
	return replies[0], nil
}

// errTooFew is the error of a command without a reply if do returned no error.
var errTooFew = errors.New("history: fewer replies than commands")

// Pipeline records several commands that do sends together over one connection. If do returns an
// error, it also returns the replies received before.
func (r *Recorder) Pipeline(client int, node string, commands [][]string, do func(commands [][]string) ([]resp.Value, error)) ([]resp.Value, error) {
	first := r.begin(client, node, commands)
	replies, err := do(commands)
	if err == nil && len(replies) < len(commands) {
		err = errTooFew
	}
	r.end(first, len(commands), replies, err)
	return replies, err
}

func (r *Recorder) begin(client int, node string, commands [][]string) (first int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	batch := 0
	if len(commands) > 1 {
		r.batches++
		batch = r.batches
	}
	first, call := len(r.ops), r.stamp()
	for _, args := range commands {
		r.ops = append(r.ops, Op{
			Client: client, Node: node, Args: slices.Clone(args), Call: call, Return: Never,
			Outcome: Unknown, Err: "no reply yet", Batch: batch,
		})
	}
	return first
}

func (r *Recorder) end(first, n int, replies []resp.Value, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.stamp()
	for i := range n {
		op := &r.ops[first+i]
		op.Return, op.Err = now, ""
		if i < len(replies) {
			op.Reply = replies[i]
			op.Outcome = Classify(replies[i], nil)
			continue
		}
		op.Outcome = Classify(resp.Value{}, err)
		op.Err, op.Garbled = err.Error(), errors.Is(err, respclient.ErrProtocol)
	}
}

// Exec records a transaction as one operation. do sends MULTI, the calls and EXEC together, over
// the connection on which the watched keys were read.
func (r *Recorder) Exec(client int, node string, watched []Read, calls [][]string, do func(commands [][]string) ([]resp.Value, error)) (resp.Value, error) {
	first := r.begin(client, node, [][]string{{"EXEC"}})
	r.mu.Lock()
	r.ops[first].Calls, r.ops[first].Watched = calls, watched
	r.mu.Unlock()
	commands := slices.Concat([][]string{{"MULTI"}}, calls, [][]string{{"EXEC"}})
	replies, err := do(commands)
	if err == nil && len(replies) < len(commands) {
		err = errTooFew
	}
	var last []resp.Value
	if err == nil {
		last = replies[len(replies)-1:]
	}
	r.end(first, 1, last, err)
	if err != nil {
		return resp.Value{}, err
	}
	return last[0], nil
}

// Ops returns the history so far, in the order of the calls. An operation without a reply has an
// unknown outcome, and its Return is [Never].
func (r *Recorder) Ops() []Op {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.ops)
}

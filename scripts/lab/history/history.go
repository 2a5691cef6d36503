// Package history generates client workloads, records their operations, and checks the recorded history for
// linearizability with porcupine. The simulation, the chaos test and the integration tests use it. It never
// connects to a cluster itself.
//
// # Checking
//
// Every operation has one of three outcomes. An answered operation takes effect once, with its reply. An
// operation with an unknown outcome takes effect at most once, at any time after its call. A rejected operation
// never takes effect and is left out; if it did take effect, some other reply is not linearizable.
//
// [Check] splits the history into partitions: sets of keys that can be checked independently. For plain values,
// locks and references, search.go searches for a linearization under a model (model_*.go). Queues, streams,
// merged events and sessions are checked without a search (check_*.go). The generators are in workload_*.go.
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

// Outcome is what a client knows about the fate of an operation.
type Outcome byte

const (
	// Answered operations were executed and have a reply, which may be a command error.
	Answered Outcome = iota
	// Unknown operations were executed at most once, possibly after the client gave up.
	Unknown
	// Rejected operations were certainly not executed.
	Rejected
)

func (o Outcome) String() string { return [...]string{"answered", "unknown", "rejected"}[o] }

// Never is the Return of an operation that has no reply yet.
const Never = time.Duration(math.MaxInt64)

// Op is one operation of one client.
type Op struct {
	Client int
	Node   string   // the node that the client was connected to
	Args   []string // the command's name and arguments
	// Call is when the client sent the operation, Return when it got the reply or gave up. Both are measured
	// from the start of the run, on one monotonic clock for all clients.
	Call, Return time.Duration
	Reply        resp.Value // the server's reply, possibly an error reply; zero if there was none
	Outcome      Outcome
	Err          string // the connection error, or "" if there was a reply
	// Malformed is true if the data received was not a valid reply.
	Malformed bool
	// Batch identifies the pipeline that contained the command; it is 0 for a single command. The commands of a
	// pipeline are recorded in order.
	Batch int
	// Calls are the commands of a transaction; Args is then just EXEC. Watched holds the reads of the watched
	// keys. If any of them would return something else at the time of EXEC, EXEC must reply nil and change
	// nothing.
	Calls   [][]string
	Watched []Read
	// MaybeLost is true if the operation was answered, but a [Recovery] may have lost it.
	MaybeLost bool
	// OriginalReply is the reply that the client got, if a [Recovery] has changed the outcome.
	OriginalReply resp.Value
	// Disconnected is true if the client closed the connection while it was blocked.
	Disconnected bool
}

// Read is a read command and its reply.
type Read struct {
	Args  []string
	Reply resp.Value
}

// commands returns all commands of the operation, including the reads of watched keys.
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

// NewRecorder returns an empty recorder. now returns the time since the start of the run and must be monotonic.
func NewRecorder(now func() time.Duration) *Recorder { return &Recorder{now: now} }

// timestamp returns a strictly increasing time. Virtual time may not have advanced since the last event; a
// nanosecond is then added to preserve the order. r.mu must be held.
func (r *Recorder) timestamp() time.Duration {
	r.last = max(r.now(), r.last+1)
	return r.last
}

// Do records one command. do sends it once and returns the reply or a connection error; see [Classify].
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

// errTooFew marks a command for which do returned neither a reply nor an error.
var errTooFew = errors.New("history: fewer replies than commands")

// SendFunc sends commands as one pipeline. On error, it also returns the replies received so far.
type SendFunc func(commands [][]string) ([]resp.Value, error)

// Pipeline records commands that do sends as one pipeline.
func (r *Recorder) Pipeline(client int, node string, commands [][]string, do SendFunc) ([]resp.Value, error) {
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
	first, call := len(r.ops), r.timestamp()
	for _, args := range commands {
		r.ops = append(r.ops, Op{
			Client:  client,
			Node:    node,
			Args:    slices.Clone(args),
			Call:    call,
			Return:  Never,
			Outcome: Unknown,
			Err:     "no reply yet",
			Batch:   batch,
		})
	}
	return first
}

func (r *Recorder) end(first, n int, replies []resp.Value, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.timestamp()
	for i := range n {
		op := &r.ops[first+i]
		op.Return = now
		op.Err = ""
		if i < len(replies) {
			op.Reply = replies[i]
			op.Outcome = Classify(replies[i], nil)
			continue
		}
		op.Outcome = Classify(resp.Value{}, err)
		op.Err, op.Malformed = err.Error(), errors.Is(err, respclient.ErrProtocol)
	}
}

// Exec records a transaction as one operation. do sends MULTI, the calls and EXEC together, over
// the connection on which the watched keys were read.
func (r *Recorder) Exec(client int, node string, watched []Read, calls [][]string, do SendFunc) (resp.Value, error) {
	first := r.begin(client, node, [][]string{{"EXEC"}})
	r.mu.Lock()
	r.ops[first].Calls = calls
	r.ops[first].Watched = watched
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

// Ops returns the history so far, in call order. An operation still in flight has an unknown outcome, and its
// Return is [Never].
func (r *Recorder) Ops() []Op {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.ops)
}

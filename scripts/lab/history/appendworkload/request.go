package appendworkload

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/serial"
)

// request holds the commands of one transaction. The reply to the last command is its result.
type request struct {
	what     string
	commands [][]string
	steps    []step
	wrapped  bool // true if the reply is an array with an element for each step
	waits    bool // true for a blocking command, whose null reply means that it had no effect

	txn   *txn
	reply resp.Value
}

func single(s step) *request {
	return &request{what: s.args[0], commands: [][]string{s.args}, steps: []step{s}}
}

func blocking(s step) *request {
	r := single(s)
	r.waits = true
	return r
}

func multi(steps ...step) *request {
	r := &request{what: "MULTI", commands: [][]string{{"MULTI"}}, steps: steps, wrapped: true}
	for _, s := range steps {
		r.commands = append(r.commands, s.args)
	}
	r.commands = append(r.commands, []string{"EXEC"})
	return r
}

// interpreter runs the commands in ARGV, each preceded by its length, and returns their replies.
const interpreter = `local replies, i = {}, 1
while i <= #ARGV do
  local n = tonumber(ARGV[i])
  replies[#replies + 1] = redis.call(unpack(ARGV, i + 1, i + n))
  i = i + n + 1
end
return replies`

// script runs steps in a script. Unless declare is set, KEYS contains only the first key, so the node cannot
// predict the others. The script then touches all keys first, so that a key in another group fails it before
// any write.
func script(declare bool, steps ...step) *request {
	var names []string
	var touches []step
	for _, s := range steps {
		for _, k := range s.keys {
			names, touches = append(names, k.String()), append(touches, command("TYPE", k.String()))
		}
	}
	if !declare {
		names = names[:1]
		steps = append(touches, steps...)
	}
	args := append([]string{"EVAL", interpreter, strconv.Itoa(len(names))}, names...)
	for _, s := range steps {
		args = append(append(args, strconv.Itoa(len(s.args))), s.args...)
	}
	return &request{what: "EVAL", commands: [][]string{args}, steps: steps, wrapped: true}
}

// atomically wraps steps in a transaction or a script.
func (c *client) atomically(steps ...step) *request {
	if c.rng.IntN(2) == 0 {
		return multi(steps...)
	}
	return script(c.rng.IntN(2) == 0, steps...)
}

func (r *request) answered() bool { return r.txn.Outcome == history.Answered }

// do sends a command that is not part of the history. The reply has the kind resp.None if the connection has failed.
func (c *client) do(args ...string) resp.Value {
	if c.err != nil {
		return resp.Value{}
	}
	var replies []resp.Value
	replies, c.err = c.conn.Pipe([][]string{args})
	if c.err != nil {
		return resp.Value{}
	}
	return replies[0]
}

// send sends requests in one pipeline, and records them.
func (c *client) send(requests ...*request) {
	c.begin(requests...)
	c.finish(requests...)
}

// begin adds requests to the history, with an unknown outcome.
func (c *client) begin(requests ...*request) {
	w := c.w
	w.mu.Lock()
	defer w.mu.Unlock()
	call := w.timestamp()
	for _, r := range requests {
		t := &txn{Txn: serial.Txn{
			Node:    c.node,
			What:    r.what,
			Outcome: history.Unknown,
			Call:    call,
			Return:  history.Never,
		}}
		for _, s := range r.steps {
			if s.value != 0 {
				t.Ops = append(t.Ops, s.ops(resp.Value{})...)
				t.written = append(t.written, s.keys[0])
				w.writers[s.value] = t
			}
		}
		if len(requests) > 1 {
			t.What = "pipelined " + t.What
		}
		if c.session != nil && t.written == nil {
			t.What = "READONLY " + t.What
			t.Staleness = w.o.Staleness
		}
		r.txn = t
		w.txns = append(w.txns, t)
	}
}

// finish sends requests that were passed to begin, records their replies, and checks newly seen writes on all
// nodes.
func (c *client) finish(requests ...*request) {
	var commands [][]string
	for _, r := range requests {
		commands = append(commands, r.commands...)
	}
	var replies []resp.Value
	err := history.ErrNotSent
	if c.err == nil {
		replies, err = c.conn.Pipe(commands)
		c.err = err
	}
	session := c.session
	if session == nil {
		session = map[string]*txn{}
	}
	w := c.w
	var revealed []*txn
	w.mu.Lock()
	now := w.timestamp()
	for _, r := range requests {
		if len(replies) < len(r.commands) {
			r.txn.Outcome = history.Classify(resp.Value{}, err)
			replies = nil
			continue
		}
		r.txn.Outcome = w.classify(r, replies[:len(r.commands)])
		replies = replies[len(r.commands):]
		if r.answered() {
			r.record(now, session)
			revealed = append(revealed, w.revealedBy(r.txn)...)
		}
	}
	w.mu.Unlock()
	for _, t := range revealed {
		w.probe(t)
	}
}

// classify returns the outcome of a request from the replies to its commands. w.mu must be held.
func (w *Workload) classify(r *request, replies []resp.Value) history.Outcome {
	r.reply = replies[len(replies)-1]
	if slices.ContainsFunc(replies, isCrossGroup) {
		if i := slices.IndexFunc(r.steps, func(s step) bool { return s.keys != nil && s.keys[0].cell != nil }); i >= 0 {
			r.steps[i].keys[0].cell.split.Store(true)
		}
		return history.Rejected
	}
	if outcome := history.Classify(r.reply, nil); outcome != history.Answered {
		return outcome
	}
	if r.waits && (r.reply.Kind == resp.Nil || r.reply.Kind == resp.NilArray) {
		return history.Rejected
	}
	if r.reply.IsError() || r.wrapped && (len(r.reply.Elems) != len(r.steps) || slices.ContainsFunc(r.reply.Elems, resp.Value.IsError)) {
		w.unexpected = append(w.unexpected, fmt.Sprintf("at %v, unexpected reply from node %s to %q: %v",
			w.last, r.txn.Node, r.commands, replies))
		return history.Unknown
	}
	return history.Answered
}

// isCrossGroup reports whether v rejects a request because its keys span several groups.
func isCrossGroup(v resp.Value) bool {
	return v.IsError() && (strings.HasPrefix(v.Str, "CROSSSLOT") || strings.Contains(v.Str, "Script attempted to access a non local key"))
}

// record completes the transaction of an answered request. session holds the connection's last transaction per
// tag, because session order holds only within a group, and only keys with the same tag certainly share one.
func (r *request) record(now time.Duration, session map[string]*txn) {
	t := r.txn
	t.Return = now
	t.Ops = nil
	for i, s := range r.steps {
		reply := r.reply
		if r.wrapped {
			reply = reply.Elems[i]
		}
		t.Ops = append(t.Ops, s.ops(reply)...)
		for _, k := range s.keys {
			if earlier := session[k.tag]; earlier != nil && earlier != t {
				t.After = append(t.After, &earlier.Txn)
			}
			session[k.tag] = t
		}
	}
}

// revealedBy returns the writes that no client had observed before the reply to t, including t itself. w.mu
// must be held.
func (w *Workload) revealedBy(t *txn) (revealed []*txn) {
	if t.written != nil {
		t.revealed, revealed = true, append(revealed, t)
	}
	for _, op := range t.Ops {
		for _, value := range op.List {
			if writer := w.writers[value]; writer != nil && !writer.revealed {
				writer.revealed, revealed = true, append(revealed, writer)
			}
		}
	}
	return revealed
}

// notice records when, how and at which node a client was notified of transaction t.
func (w *Workload) notice(t *txn, at time.Duration, how, node string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t.Notices = append(t.Notices, serial.Notice{At: at, How: how, Node: node})
}

package witness

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha1"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
	"phonond/scripts/harness/respclient"
	"phonond/scripts/lab/history"
)

var table = fsm.DataCommands()

// reference runs calls as their client sent them, one at a time, with none of the leader's shortcuts. It takes from
// the actual replies only what the state does not determine: random choices, the time, and rejections.
type reference struct {
	*Witness
	state    fsm.Fork
	since    time.Duration // when the calls were sent
	op       *op           // nil for a logged request
	early    bool          // the calls may have run on a fork, whose clock differs from the state's
	writes   []command.Call
	messages []string
}

// rejection matches the errors that depend on a node rather than on the state, and promise that nothing was applied.
var rejection = regexp.MustCompile(`^(CLUSTERDOWN|TRYAGAIN|LOADING|MISCONF|OOM|CROSSSLOT|EXECABORT|` +
	`ERR (the reply is too large|Script killed|Script attempted to access a non local|` +
	`script exceeded its limit of \d+s))`)

func rejected(v resp.Value) bool {
	return v.IsError() && rejection.MatchString(v.Str) || history.IsGated(v)
}

// run returns the reply that c should get. got is the one that it did get.
func (r *reference) run(c command.Call, got resp.Value, try func(fsm.Fork, command.Call) resp.Value) resp.Value {
	switch {
	case rejected(got), isNil(got) && r.contended(c, r.op, r.since):
		return got
	case c.Spec.RunsScript():
		return r.script(c, got)
	case c.Spec.Name == "ref.claim" && len(got.Elems) > 0 && got.Elems[0].Str == "busy":
		if r.contended(asWaitLast(c), r.op, r.since) {
			c = claimingNoType(c)
		}
	case r.early && strings.Contains(c.Spec.Name, "expire") && len(c.Args) == 4 && c.Args[3][1] == 'T' && got.Kind == resp.Integer:
		c.Args = c.Args[:3]
		if got.Int == 0 { // GT and LT compare at the fork's time
			return got
		}
	case c.Spec.Name == "spop", c.Spec.Name == "xadd" && r.early && slices.ContainsFunc(c.Args, func(a []byte) bool { return string(a) == "*" }):
		if own := try(r.state.Copy(), c); !similar(wire(own), wire(got), true) || own.IsError() {
			return own
		} else if effect, ok := table.Effect(c, got); ok {
			r.writes = append(r.writes, c)
			if v := try(r.state, effect); v.IsError() || v.Kind == resp.Integer && v.Int != int64(len(effect.Args)-2) {
				return own
			}
		}
		return got
	}
	version := r.state.StateVersion()
	own := try(r.state, c)
	if !own.IsError() && r.state.Wrote(version) {
		r.writes = append(r.writes, c)
	}
	chosen := c.Spec.Has(command.Random) || c.Spec.Name == "time" || c.Spec.Name == "object|encoding" // which is not replicated
	chosen = chosen || r.early && c.Spec.Name == "dump" && strings.HasPrefix(own.Str, "\x13")         // a stream has delivery times
	timed := r.early && (c.Spec.Has(command.Clock|command.ReadOnly) || c.Spec.Name == "xinfo|stream")
	timed = timed || r.early && r.countsFromRecovery(own) && r.countsFromRecovery(got)
	if (chosen || timed) && similar(wire(own), wire(got), chosen) {
		return got
	}
	return own
}

// countsFromRecovery reports whether v is the "noref" of REF.MERGE with a retry window that began within the run. Such
// a window grows with the clock. The full window is a constant, and longer than a run.
func (r *reference) countsFromRecovery(v resp.Value) bool {
	return len(v.Elems) == 2 && v.Elems[0].Str == "noref" && v.Elems[1].Int <= r.Now().Milliseconds()
}

// script runs a script in the interpreter. If it calls more than a lock script does, it must return all replies.
func (r *reference) script(c command.Call, got resp.Value) resp.Value {
	keys, argv, _ := fsm.ScriptArgs(c.Args)
	_, cached := r.state.Script(c.Args[1])
	unknownSHA := !cached && c.Spec.Scripting == command.RunSHA
	if unknownSHA && (got.Str == resp.ErrNoScript.Str || c.Spec.Name == fsm.EvalSHAAs) {
		return resp.ErrNoScript
	}
	text := cmp.Or(r.Scripts[string(c.Args[1])], string(c.Args[1]))
	if c.Spec.Scripting == command.RunText {
		r.state.Try(table.Call("SCRIPT", "LOAD", text))
	}
	h := &host{reference: *r, call: c, got: got.Elems}
	h.state = r.state.Copy()
	reply, complete := r.lua.Run(context.Background(), h, fmt.Sprintf("%x", sha1.Sum([]byte(text))), text, keys, argv)
	if complete {
		*r = h.reference
	}
	return reply
}

// host executes the commands of one script.
type host struct {
	reference
	call command.Call
	got  []resp.Value
}

func (h *host) Call(args [][]byte) (got resp.Value) {
	if len(h.got) > 0 {
		got, h.got = h.got[0], h.got[1:]
	}
	if string(args[0]) == "publish" {
		h.messages = append(h.messages, string(args[2]))
		return resp.Int64(got.Int)
	}
	return h.run(command.Call{Spec: table.Lookup(args), DB: h.call.DB, Args: args, Client: h.call.Client}, got, fsm.Fork.TryInScript)
}

func (*host) Allowed([][]byte) (allowed, known bool) { return true, true }
func (*host) Log(int, string)                        {}

// checkOriginal checks that a logged transaction or script has the replies and the effects of the original request.
func (w *Witness) checkOriginal(s *state, q *request, at step, replies []resp.Value) bool {
	calls := q.Calls[:len(replies)]
	logged := at.logged.Calls
	if at.logged.Kind == oplog.Run {
		calls = calls[at.call:][:1]
		logged = logged[at.call:][:1]
		replies = replies[at.call:]
	}
	r := reference{Witness: w, state: at.before.Copy(), since: q.sent, early: at.logged.Kind == oplog.Effects}
	for i, c := range calls {
		if want := r.run(c, replies[i], fsm.Fork.Try); !equal(wire(want), wire(replies[i])) {
			w.Report("not serializable: %v answers call %d of %s\n got %s\nwant %s", s, i, showCalls(calls), show(replies[i]), show(want))
			return false
		}
	}
	for _, m := range r.messages {
		w.messages[m]++
	}
	// The log has the original of a transaction. A built-in script that has exceeded the allowance has no effects.
	if at.logged.Kind == oplog.Exec || at.logged.Kind == oplog.Run && replies[0].Is(resp.ErrNoMemory) {
		return true
	}
	actual := at.before.Copy()
	for _, c := range logged {
		actual.Try(c)
	}
	for _, c := range slices.Concat(r.writes, logged) {
		keys, _ := table.Lookup(c.Args).Keys(nil, c.Args)
		for _, key := range append(keys, nil) {
			got, gotEnd := content(actual, c.DB, string(key))
			want, end := content(r.state, c.DB, string(key))
			// A TTL that a slow script has computed from an earlier one runs from its entry, so it may end late.
			if got != want || gotEnd < end || gotEnd > end+(w.Now()-q.sent).Milliseconds()+1 {
				w.Report("wrong effects: %v has %s for %s\n got %.500s until %d\nwant %.500s until %d",
					s, showCalls(logged), showCalls(calls), got, gotEnd, want, end)
				return false
			}
		}
	}
	return true
}

func content(s fsm.State, db int, key string) (value string, expireAt int64) {
	if image, ok := s.Image(db, key); ok {
		return fmt.Sprintf("%q", slices.Collect(image.Build(key))), image.ExpireAt()
	}
	one, _ := s.DBSize(1) // these reveal the writes that name no key
	two, _ := s.DBSize(2)
	return fmt.Sprint("no ", key, " among keys ", one, two), 0
}

// wire returns a reply as a RESP2 client reads it.
func wire(v resp.Value) resp.Value {
	if v.Kind != resp.None {
		v, _ = respclient.Read(bufio.NewReaderSize(bytes.NewReader(respcodec.AppendReply(nil, v, 2)), 64))
	}
	return v
}

func isNil(v resp.Value) bool { return v.Kind == resp.Nil || v.Kind == resp.NilArray }

// leaderFields are the fields that only the leader knows: the waiters in LOCK.INFO and the like, and the times in
// REF.RECORDS.
var leaderFields = map[string]bool{"queue": true, "age-ms": true, "retry-ms": true}

// equal compares replies, except for the leaderFields.
func equal(a, b resp.Value) bool {
	for i := range min(len(a.Elems), len(b.Elems)) {
		if (i == 0 || !leaderFields[a.Elems[i-1].Str]) && !equal(a.Elems[i], b.Elems[i]) {
			return false
		}
	}
	return a.Kind == b.Kind && a.Int == b.Int && message(a) == message(b) && len(a.Elems) == len(b.Elems)
}

// message returns the text of a reply, without the script and line that an error names.
func message(v resp.Value) string {
	text, _, _ := strings.Cut(v.Str, " script: ")
	return text
}

// similar compares replies except for numbers that may be times, and with anyText also except for strings.
func similar(a, b resp.Value, anyText bool) bool {
	return isNil(a) && isNil(b) || a.Kind == b.Kind && min(a.Int, 0) == min(b.Int, 0) && (anyText && !a.IsError() || a.Str == b.Str) &&
		slices.EqualFunc(a.Elems, b.Elems, func(a, b resp.Value) bool { return similar(a, b, anyText) })
}

func show(v resp.Value) string {
	return fmt.Sprintf("%.1000q", bytes.ReplaceAll(respcodec.AppendReply(nil, v, 2), []byte("\r\n"), []byte(" ")))
}

func showCalls(calls []command.Call) (text string) {
	for _, c := range calls {
		text += fmt.Sprintf("%.40q", c.Args)
	}
	return strings.ReplaceAll(text, `"`, "")
}

package witness

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"phonond/cluster/internal/route"
	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/lab/history"
)

// position is a place in the order of a group's operations: within the entry that led to a state, or after it.
type position struct {
	*state
	order int
}

const afterEntry = math.MaxInt

func (p position) precedes(q position) bool {
	return q.state != nil && p.generation == q.generation && cmp.Or(cmp.Compare(p.Index(), q.Index()), cmp.Compare(p.order, q.order)) < 0
}

// execution is a place at which an operation was logged or could have been answered, with its reply there.
type execution struct {
	position
	before fsm.State
	reply  resp.Value
}

// applied returns the executions of o that may have changed the state, unless a recovery may have lost them.
func (o *op) applied() []execution {
	return slices.DeleteFunc(slices.Clone(o.executions), func(x execution) bool {
		failed := x.reply.IsError() || o.exec && !slices.ContainsFunc(x.reply.Elems, func(v resp.Value) bool { return !v.IsError() })
		return !o.writes() || failed || x.generation < x.shadow.generation
	})
}

// executed checks that a write is applied at most once, and not after its reply.
func (w *Witness) executed(o *op, x execution) {
	earlier := o.applied()
	o.executions = append(o.executions, x)
	switch {
	case len(o.applied()) == len(earlier), w.Migrates && strings.HasPrefix(o.calls[0].Spec.Name, "flush"): // a migration repeats a flush
	case len(earlier) > 0 && earlier[0].shadow == x.shadow && !x.descendsFrom(earlier[0].state):
		// A recovery applies the survivor's uncommitted entries, which the lost replicas may have replaced and repeated.
	case len(earlier) > 0:
		w.Report("applied twice: %v is in %v and in %v", o, earlier[0].state, x.state)
	case o.reply.Kind != resp.None && x.replaced():
		// Likewise, the lost replicas may have rejected the retry. That reply falls in the loss window.
	case o.reply.Kind != resp.None:
		w.Report("applied after its reply: %v got %s, and is in %v", o, show(o.reply), x.state)
	default:
		w.checkOrder(o, x)
	}
}

// replaced reports whether an entry of a later term was applied before the new state s. Its own entry is then not in the
// committed log, and only a recovery applies it.
func (s *state) replaced() bool {
	return slices.ContainsFunc(s.shadow.states, func(other *state) bool {
		return other.generation == s.generation && other.Term() > s.Term()
	})
}

// check checks the reply of an operation, and returns how it did.
func (w *Witness) check(o *op) (how string) {
	spec, aborted := o.calls[0].Spec, o.exec && isNil(o.reply)
	allGroups := !o.exec && spec.Scatter == command.AllGroups
	if o.staleTimeout != "" && isNil(o.reply) && len(o.executions) == 0 {
		w.Report("%s: %v", o.staleTimeout, o)
	}
	switch {
	case rejected(o.reply) || aborted || w.lacksSession(o):
		for _, p := range append(o.parts, o) {
			if applied := p.applied(); len(applied) > 0 {
				w.Report("applied although rejected: %v got %s, but is in %v", o, show(o.reply), applied[0].state)
			}
		}
		if aborted && !w.mayAbort(o) {
			w.Report("aborted without a conflict: %v", o)
		}
		if !w.mayRefuse(o) {
			w.Report("refused without a cause: %v got %s", o, show(o.reply))
		}
		return "rejected"
	case spec.Scripting == command.KillScripts, allGroups && spec.Join != command.Total:
		return "unchecked" // no single state determines the reply
	case allGroups && w.Migrates && w.everMigrated():
		return w.checkAllGroups(o)
	case allGroups:
		owners := slices.Collect(maps.Values(w.Owners))
		o.parts = slices.DeleteFunc(o.parts, func(p *op) bool { return !slices.Contains(owners, p.group) })
	}
	if len(o.parts) > 0 && len(o.applied()) == 0 && w.joins(o, nil) {
		return "split"
	}
	var wanted []string
	for x := range w.candidates(o) {
		switch last := o.follows(x.shadow); {
		case !o.got(x.reply):
			wanted = append(wanted, fmt.Sprintf("%s at %v", show(x.reply), x.state))
		case !w.servesPatterns(o, x):
			wanted = append(wanted, fmt.Sprintf("a group that serves the keys of its patterns, not %v", x.state))
		case x.precedes(last):
			wanted = append(wanted, fmt.Sprintf("a place after the connection's previous command at %v, not %v", last.state, x.state))
		case len(o.watched) > 0 && w.watchBroken(o, x):
			wanted = append(wanted, fmt.Sprintf("nil, because a watched key has changed, at %v", x.state))
		default:
			if len(o.keys()) > 0 { // otherwise any group may have answered
				w.tookEffect(o, x.position)
			}
			return map[bool]string{true: "read", false: "logged"}[x.order == afterEntry]
		}
	}
	if len(wanted) > 4 { // show the first two and the last two
		wanted = slices.Delete(wanted, 2, len(wanted)-2)
	}
	w.Report("not linearizable: %v\n got %s\nwant %s", o, show(o.reply), strings.Join(wanted, "\n  or "))
	return "wrong"
}

// got reports whether o has got a reply of the state machine, given that nodes redact locks and refine TIME.
func (o *op) got(reply resp.Value) bool {
	got, want := o.reply.Elems, reply.Elems
	if !o.exec {
		got = []resp.Value{o.reply}
		want = []resp.Value{reply}
	}
	for i, want := range want[:min(len(got), len(want))] {
		if c := o.calls[i]; c.Spec.ShowsOwners {
			want = fsm.FilterLocks(c.Spec.Name, c.Args, want, func(string) bool { return true })
		}
		if !equal(got[i], want) && (o.calls[i].Spec.Name != "time" || !similar(got[i], want, true)) {
			return false
		}
	}
	return len(got) == len(o.calls) && len(want) == len(o.calls)
}

// candidates yields the replies that o may have: the logged ones and, unless it was applied, those that change nothing.
func (w *Witness) candidates(o *op) iter.Seq[execution] {
	return func(yield func(execution) bool) {
		if applied := o.applied(); len(applied) > 0 {
			yield(applied[0])
			return
		}
		for _, x := range o.executions {
			if !yield(x) {
				return
			}
		}
		c, from := o.calls[0], o.sent
		blocks := !o.exec && timeoutOf(c) >= 0
		if blocks && isNil(o.reply) {
			from += timeoutOf(c)
		} else if o.client.ReadOnly && !slices.ContainsFunc(o.calls, mayWrite) {
			from -= w.Staleness
		}
		for _, s := range w.readable(o, from) {
			replies := w.unlogged(o, s)
			if blocks {
				replies = append(slices.DeleteFunc(replies, isNil), w.unserved(o, s)...)
			}
			for _, reply := range replies {
				if !yield(execution{position: position{state: s, order: afterEntry}, before: s, reply: wire(reply)}) {
					return
				}
			}
		}
	}
}

// mayWrite is false for reads, and for calls such as SORT without STORE, which a node turns into reads.
func mayWrite(c command.Call) bool {
	keys, _ := c.Spec.Keys(nil, c.Args)
	return c.Spec.Has(command.Write) && (c.Spec.ReadOnlyVariant == "" || len(keys) > 1)
}

// readable returns the states since a time in which a group has owned the keys of o, oldest first.
func (w *Witness) readable(o *op, from time.Duration) (states []*state) {
	keys := o.keys()
	for name, g := range w.groups {
		for _, s := range g.states {
			replaced := s.generation < g.generation && !o.lost && from > g.recovered
			if s.until != 0 && s.until < from || replaced || cmp.Or(o.group, name) != name {
				continue
			}
			if !slices.ContainsFunc(keys, func(key []byte) bool { return !w.owns(s, string(route.Tag(key))) }) {
				states = append(states, s)
			}
		}
	}
	slices.SortStableFunc(states, func(a, b *state) int { return cmp.Compare(a.since, b.since) }) // the keys may have changed groups
	return states
}

// unlogged returns the replies that o can get from s without a log entry. A fork has a later clock than s: it sees keys
// expire before the next entry, and less of the time that remains of a backoff or an aggregator's interval.
func (w *Witness) unlogged(o *op, s *state) (replies []resp.Value) {
	for clock := s.Clock(); ; {
		reply := w.replyAt(o, s, clock)
		replies = append(replies, reply)
		if !o.early || o.got(wire(reply)) {
			return replies
		}
		if elapsed := decrease(wire(reply), o.reply); elapsed > 0 && w.mayFork(s, clock+elapsed) {
			replies = append(replies, w.replyAt(o, s, clock+elapsed))
		}
		clock = max(clock, s.NextDeadline()) + 1
		if s.NextDeadline() == 0 || !w.mayFork(s, clock) {
			return replies
		}
	}
}

// mayFork reports whether a leader can have answered from a fork of s with the given clock.
func (w *Witness) mayFork(s *state, clock int64) bool {
	switch next := s.next; {
	case clock < s.Clock(): // the caller's sum has overflowed
		return false
	case next != nil && clock <= next.Clock():
		return true
	case next != nil && next.Term() == s.Term() && next.Clock() > s.Clock(): // the same leader stamped it after the fork
		return false
	case s.NextDeadline() != 0 && clock > s.NextDeadline(): // an expiry may be revealed only if the next entry logs it
		return false
	}
	return clock-s.Clock() <= w.Now().Milliseconds()
}

// replyAt returns the reply that o gets without a log entry from a fork of s with the given clock.
func (w *Witness) replyAt(o *op, s *state, clock int64) resp.Value {
	r := reference{Witness: w, state: s.Fork(clock, clock+s.Offset()), since: o.sent, op: o, early: o.early}
	reply := resp.List(make([]resp.Value, len(o.calls))...)
	for i, c := range o.calls {
		got := o.reply
		if o.exec && i < len(got.Elems) {
			got = got.Elems[i]
		}
		// The strict variant only adds an error, which precedes the others.
		if got.IsError() && c.Spec.Strict != nil && c.Spec.Strict(true) != "" {
			c.Args = append([][]byte{[]byte(c.Spec.Strict(true))}, c.Args[1:]...)
		}
		reply.Elems[i] = r.run(c, got, fsm.Fork.Try)
	}
	switch {
	case len(r.writes)+len(r.messages) > 0:
		return resp.Status("a log entry")
	case !o.exec:
		return reply.Elems[0]
	}
	return reply
}

// decrease returns by how much the first number that differs is lower in b than in a.
func decrease(a, b resp.Value) int64 {
	for i := range min(len(a.Elems), len(b.Elems)) {
		if d := decrease(a.Elems[i], b.Elems[i]); d != 0 {
			return d
		}
	}
	return a.Int - b.Int
}

// joins reports whether the reply of o can be put together from the replies chosen for its first parts, and any of the rest.
func (w *Witness) joins(o *op, chosen []resp.Value) bool {
	if len(chosen) < len(o.parts) {
		var last resp.Value
		for x := range w.candidates(o.parts[len(chosen)]) {
			if !x.precedes(o.parts[len(chosen)].follows(x.shadow)) && !equal(last, x.reply) {
				last = x.reply
				if w.joins(o, append(chosen, x.reply)) {
					if x.order != afterEntry {
						w.tookEffect(o.parts[len(chosen)], x.position)
					}
					return true
				}
			}
		}
		return false
	}
	rest := o.reply
	rest.Elems = slices.Clone(rest.Elems)
	for i, v := range chosen {
		rest.Int -= v.Int
		if v.Kind != rest.Kind || v.Str != rest.Str {
			return false
		}
		for n, e := range v.Elems {
			at := slices.IndexFunc(rest.Elems, func(x resp.Value) bool { return equal(x, e) })
			if at < 0 || o.parts[i].group == "" && !equal(e, o.reply.Elems[slices.IndexFunc(o.calls[0].Args[1:], func(key []byte) bool {
				return bytes.Equal(key, o.parts[i].calls[0].Args[n+1])
			})]) {
				return false
			}
			rest.Elems = slices.Delete(rest.Elems, at, at+1)
		}
	}
	return rest.Int == 0 && len(rest.Elems) == 0
}

// lacksSession reports whether o was refused because a session that it names has ended in its home group.
func (w *Witness) lacksSession(o *op) bool {
	return o.reply.Str == errtext.NoSession.Str && slices.ContainsFunc(o.calls, func(c command.Call) bool {
		id := fsm.SessionOf(c)
		return id != "" && slices.ContainsFunc(w.readable(&op{group: fsm.SessionGroup(id), lost: o.lost}, o.sent), func(s *state) bool {
			return s.Read(table.Call("session.show", id)).IsError()
		})
	})
}

// mayRefuse reports whether the run or the operation has a cause for the refusal that o has got.
func (w *Witness) mayRefuse(o *op) bool {
	switch prefix, _, _ := strings.Cut(o.reply.Str, " "); {
	case prefix == "OOM":
		return w.LacksMemory
	case o.reply.Is(resp.ErrReplyTooLarge):
		return w.LimitsReplies
	case history.IsGated(o.reply):
		return w.HoldsUpgrade
	case prefix == "MISCONF":
		return w.LacksDisk
	case prefix == "CROSSSLOT":
		return o.maySpanGroups()
	}
	return true
}

func (o *op) maySpanGroups() bool {
	tags := map[string]bool{}
	for _, key := range o.keys() {
		tags[string(route.Tag(key))] = true
	}
	for _, key := range o.watched {
		tags[string(route.Tag([]byte(key)))] = true
	}
	return len(tags) > 1 || slices.ContainsFunc(o.calls, func(c command.Call) bool {
		return c.Spec.Scatter == command.AllGroups || c.Spec.Patterns != nil && len(c.Spec.Patterns(c.Args)) > 0
	})
}

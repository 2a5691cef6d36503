package history

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// refModel is the model of the REF commands: references to a resource, and the completion that is due when the
// last one is gone.
//
// The guarantee: the first reference starts a generation. The generation ends when its last reference is
// released, or lost with its session. One process per generation, the executor, performs the completion;
// generations complete one at a time, oldest first. The executor gets a token and passes it to REF.DONE.
//
// A completion left by SESSION.CLOSE is deferred: the next reference with a session dissolves it, unless a process
// executes it first. The model also allows it not to be, because the session may have expired before it was closed.
//
// A recovery gives an open generation a higher number.
//
// Replies mostly reveal the number of references, not their owners. A state is therefore a set of possible
// views, which differ in the sessions that have ended.
type refModel struct {
	*lockModel // supplies the session bounds and the waiting operations
	asked      map[*Op]refCall
	// work is the CPU cost since the last reset, counted in comparisons of refViews. A state may have thousands
	// of them if many sessions may have ended.
	work int
}

// viewWork is the cost of applying an operation to a refView, relative to comparing two of them.
const viewWork = 10

// minDeferredTTL is the least time for which the cleanup of a resource (its completion) stays pending after
// SESSION.CLOSE has deferred it: ten minutes minus a margin for drift.
const minDeferredTTL = 590 * time.Second

// refCall is a parsed REF command.
type refCall struct {
	name             string // the command name in lower case, without the prefix "ref."
	process, session string
	token            int64
	modified         bool
}

var refCommands = wordSet("acquire release touch waitlast done info")

func parseRef(args []string) (c refCall, ok bool) {
	name, ok := strings.CutPrefix(strings.ToLower(args[0]), "ref.")
	if !ok || len(args) < 2 {
		return c, false
	}
	c.name = name
	if len(args) > 2 {
		c.process = args[2]
		c.token, _ = strconv.ParseInt(args[2], 10, 64)
	}
	if i := slices.Index(args, "SESSION"); i > 0 && i+1 < len(args) {
		c.session = args[i+1]
	}
	c.modified = slices.Contains(args, "MODIFIED")
	return c, refCommands[name]
}

func isReference(args []string) bool {
	_, ok := parseRef(args)
	return ok
}

func newRefModel(o *CheckOptions, sessions map[string]sessionBounds, ops []*Op) *refModel {
	r := &refModel{lockModel: newLockModel(o, sessions, nil), asked: map[*Op]refCall{}}
	for _, op := range ops {
		r.asked[op], _ = parseRef(op.Args)
		if slices.Contains(op.Args, "WAIT") {
			r.waiting = append(r.waiting, op)
		}
	}
	return r
}

func (r *refModel) start() any { return []refView{{}} }

func (r *refModel) equal(a, b any) bool {
	return slices.EqualFunc(a.([]refView), b.([]refView), func(x, y refView) bool { return x.equal(&y) })
}

func (r *refModel) step(state any, op *Op) (fits bool, next any) {
	c, ok := r.asked[op]
	if !ok { // op is not cached because it is a copy made by checker.until
		c, _ = parseRef(op.Args)
		r.asked[op] = c
	}
	back := op.Return
	if op.Outcome == Unknown {
		back = Never
	}
	var views []refView
	for _, v := range state.([]refView) {
		v.at = max(v.at, op.Call)
		for _, before := range r.ends(v, back) {
			t := replyMatcher{op: op, known: op.Outcome == Answered, hadWaiters: r.hadWaiters(op)}
			after := before.clone()
			r.do(&after, &c, &t)
			if t.wrong || !t.known && after.equal(&before) {
				continue
			}
			r.work += viewWork + len(views)
			if !slices.ContainsFunc(views, func(v refView) bool { return v.equal(&after) }) {
				views = append(views, after)
			}
		}
	}
	if views == nil {
		return false, state
	}
	return true, views
}

// ends returns the states that v can have reached by the given time through the expiry or closing of sessions.
func (r *refModel) ends(v refView, by time.Duration) []refView {
	views := []refView{v}
	if loss := v.generation.outdated; len(v.processes) > 0 && loss != Never && loss <= by {
		v.generation.number, v.generation.outdated = serial{n: v.maxSerial}, r.recoveredAfter(loss+1)
		views = append(views, v)
	}
	// The loop ends sessions in one order only, but any of them may have held the last reference.
	mayDefer := slices.ContainsFunc(v.processes, func(p process) bool {
		return p.session != "" && r.bounds(p.session).closedBy(by)
	})
	for _, step := range v.endSteps(r.endInSteps) {
		known := r.bounds(step.session)
		if by < known.from {
			continue
		}
		for _, v := range views {
			due := len(v.left)
			v = v.clone()
			v.end(step)
			v.at = max(v.at, known.from)
			views = append(views, v)
			if len(v.left) > due && mayDefer {
				v = v.clone()
				v.deferred = true
				views = append(views, v)
			}
		}
	}
	for _, v := range views {
		if v.deferred && len(v.left) == 1 && by > minDeferredTTL {
			v.left = nil
			v.deferred = false
			views = append(views, v)
		}
	}
	for _, v := range views {
		if v.executor.undelivered { // the client elected to clean up may have disconnected, which frees the job for others
			v.executor = executor{}
			views = append(views, v)
		}
	}
	return slices.DeleteFunc(views, func(v refView) bool {
		return v.at > by || slices.ContainsFunc(v.sessions(), func(s string) bool { return r.bounds(s).until < v.at })
	})
}

// hadWaiters reports whether op may have been denied because others were waiting.
func (r *refModel) hadWaiters(op *Op) bool {
	return slices.ContainsFunc(r.waiting, func(w *Op) bool {
		return w != op && w.Call < op.Return && (w.Outcome == Unknown || w.Return > op.Call)
	})
}

// do applies REF command c to the candidate state v, and matches the result against the reply.
func (r *refModel) do(v *refView, c *refCall, t *replyMatcher) {
	if t.known && strings.HasPrefix(t.op.Reply.Str, "NOSESSION ") {
		t.wrong = c.session == "" || t.op.Return < r.bounds(c.session).from
		return
	}
	if slices.Contains(v.ended, c.session) {
		t.wrong = true
		return
	}
	i := slices.IndexFunc(v.processes, func(p process) bool { return p.name == c.process })
	switch c.name {
	case "acquire":
		v.acquire(c, i, r.recoveredAfter(t.op.Call))
		t.is(0, len(v.processes))
		t.number(1, &v.generation.number, v)
	case "touch":
		if i < 0 {
			t.none()
			return
		}
		if c.modified {
			v.generation.times++
		}
		t.is(0, len(v.processes))
		t.is(1, v.generation.times)
		t.number(2, &v.generation.number, v)
	case "release":
		v.release(c, i, t)
	case "waitlast":
		v.elect(c, t)
	case "done":
		// The client may have learned the token from a reply whose effect a [Recovery] lost.
		tokenUnknown := !v.executor.token.known && v.executor.name != ""
		mayHaveSucceeded := !t.known || t.op.Reply.Int == 1
		tokenFromLostReply := tokenUnknown && c.token > v.executor.token.n && mayHaveSucceeded
		if !tokenFromLostReply && v.executor.token != (serial{known: true, n: c.token}) {
			t.int(0)
			return
		}
		v.left = v.left[1:]
		v.executor = executor{}
		t.int(1)
	case "info":
		t.info(v)
	}
}

func (r *refModel) describe(state any) string {
	var lines []string
	for _, v := range state.([]refView) {
		lines = append(lines, v.String())
	}
	return strings.Join(lines, "; or ")
}

func (r *refModel) expected(state any, op *Op) string {
	return fmt.Sprintf("a reply consistent with one of %d views", len(state.([]refView)))
}

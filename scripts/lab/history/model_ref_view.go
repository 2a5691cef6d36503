package history

import (
	"fmt"
	"slices"
	"time"

	"phonond/redisproto/resp"
)

// refView is one state of a resource that is consistent with the replies so far.
type refView struct {
	at         time.Duration // the earliest possible time of the last operation
	processes  []process
	generation generation   // the period from the resource's first current reference until none is left
	left       []generation // ended reference periods whose cleanup (completion) is pending, oldest first
	deferred   bool         // true if SESSION.CLOSE deferred the newest pending cleanup; see [refModel]
	executor   executor     // the process elected to perform the oldest pending cleanup
	ended      []string     // the sessions that have ended
	maxSerial  int64        // the largest generation number or fencing token seen in any reply
}

type process struct{ name, session string }

type generation struct {
	number   serial
	times    int           // how often the resource was modified
	last     string        // the process that had the last reference
	outdated time.Duration // the quorum loss whose recovery renumbers the generation if it is still open, or Never
}

// anyone stands for the holder of a resource's last reference if sessions expired in an unknown order.
const anyone = "*"

func (g *generation) endedWith(process string) bool { return g.last == process || g.last == anyone }

// executor is the process elected to clean up a resource that has no references left. An empty name means none.
type executor struct {
	process
	token       serial
	undelivered bool // true while the client may have disconnected before learning of its election
}

// serial is a generation number or a token. If a reply has shown it, known is true and n is its value;
// otherwise n is an exclusive lower bound.
type serial struct {
	known bool
	n     int64
}

func (v *refView) equal(o *refView) bool {
	return v.at == o.at && v.generation == o.generation && v.executor == o.executor &&
		v.maxSerial == o.maxSerial && v.deferred == o.deferred &&
		slices.Equal(v.processes, o.processes) && slices.Equal(v.left, o.left) && slices.Equal(v.ended, o.ended)
}

func (v *refView) clone() refView {
	c := *v
	c.processes, c.left, c.ended = slices.Clone(v.processes), slices.Clone(v.left), slices.Clone(v.ended)
	return c
}

func (v *refView) String() string {
	return fmt.Sprintf("processes %v, generation %v, due completions %v (deferred: %v), executor %v, ended sessions %v",
		v.processes, v.generation, v.left, v.deferred, v.executor, v.ended)
}

// sessions returns the sessions that hold a reference to the resource, or are elected to clean it up.
func (v *refView) sessions() (list []string) {
	for _, p := range append(slices.Clip(v.processes), v.executor.process) {
		if p.session != "" && !slices.Contains(list, p.session) {
			list = append(list, p.session)
		}
	}
	return list
}

// endStep is what one log entry releases of an ended session.
type endStep struct {
	session    string
	references []string // the names of the processes
	claim      bool     // the executor's claim on the completion
}

// endSteps returns a step for each session, or for each grant that has a session.
func (v *refView) endSteps(perGrant bool) (steps []endStep) {
	stepOf := func(session string) *endStep {
		i := slices.IndexFunc(steps, func(s endStep) bool { return s.session == session })
		if i < 0 || perGrant {
			i, steps = len(steps), append(steps, endStep{session: session})
		}
		return &steps[i]
	}
	for _, p := range v.processes {
		if p.session != "" {
			s := stepOf(p.session)
			s.references = append(s.references, p.name)
		}
	}
	if v.executor.session != "" {
		stepOf(v.executor.session).claim = true
	}
	return steps
}

// end ends the session of s, and releases the grants that s lists.
func (v *refView) end(s endStep) {
	if i, found := slices.BinarySearch(v.ended, s.session); !found {
		v.ended = slices.Insert(v.ended, i, s.session)
	}
	if s.claim {
		v.executor = executor{}
	}
	for i := 0; i < len(v.processes); {
		if !slices.Contains(s.references, v.processes[i].name) {
			i++
		} else if _, _, left := v.drop(i); left {
			v.left[len(v.left)-1].last = anyone
		}
	}
}

func (v *refView) acquire(c *refCall, i int, nextLoss time.Duration) {
	if len(v.processes) == 0 {
		v.generation = generation{number: serial{n: v.maxSerial}, outdated: nextLoss}
	}
	if last := len(v.left) - 1; v.deferred && c.session != "" {
		v.generation.times += v.left[last].times
		v.left = v.left[:last]
		v.deferred = false
	}
	if i >= 0 {
		v.processes[i].session = c.session
		return
	}
	v.processes = append(v.processes, process{name: c.process, session: c.session})
	slices.SortFunc(v.processes, func(a, b process) int {
		if a.name < b.name {
			return -1
		}
		return 1
	})
}

// drop removes reference i, and returns its generation. last is true if no reference remains, and left if the
// resource then awaits cleanup.
func (v *refView) drop(i int) (g generation, last, left bool) {
	p := v.processes[i]
	v.processes = slices.Delete(v.processes, i, i+1)
	g = v.generation
	if len(v.processes) > 0 {
		return g, false, false
	}
	v.generation = generation{}
	g.last = p.name
	if p.session != "" {
		v.left = append(v.left, g)
		v.deferred = false
	}
	return g, true, p.session != ""
}

// release models REF.RELEASE. The process that releases the last reference is elected to clean up the resource,
// unless older cleanups are pending.
func (v *refView) release(c *refCall, i int, t *replyMatcher) {
	held := i >= 0
	if held {
		p := v.processes[i]
		switch g, last, left := v.drop(i); {
		case !last:
			t.released(v, len(v.processes), 0, &v.generation, false)
			return
		case !left:
			t.released(v, 0, 1, &g, false)
			return
		case len(v.left) == 1:
			v.executor = executor{process: p, token: serial{n: v.maxSerial}}
		}
	}
	i = len(v.left) - 1
	if !held {
		i = v.leftBy(c.process, t)
	}
	if i < 0 || v.left[i].last == anyone && isNil(t.op.Reply) {
		t.none()
		return
	}
	t.released(v, len(v.processes), 1, &v.left[i], i == 0 && v.executor.name == c.process)
}

// leftBy returns the index of the pending cleanup that process caused by releasing the last reference, or -1.
// Among several candidates it prefers one whose generation number matches the reply.
func (v *refView) leftBy(process string, t *replyMatcher) int {
	at := -1
	for i, g := range v.left {
		if g.endedWith(process) && t.mayBe(3, g.number) && (at < 0 || g.number.known && !v.left[at].number.known) {
			at = i
		}
	}
	return at
}

// elect assigns the resource's pending cleanup (completion) to the caller, unless it is already assigned.
func (v *refView) elect(c *refCall, t *replyMatcher) {
	who := process{name: c.process, session: c.session}
	free := len(v.left) > 0 && v.executor.name == ""
	switch {
	case v.executor.process == who:
		v.executor.undelivered = v.executor.undelivered && !t.known
	case !free, t.hadWaiters && t.known && isNil(t.op.Reply):
		t.none()
		return
	default:
		v.executor = executor{process: who, token: serial{n: v.maxSerial}, undelivered: !t.known}
		v.deferred = v.deferred && len(v.left) > 1
	}
	t.is(0, v.left[0].times)
	t.number(1, &v.left[0].number, v)
	t.number(2, &v.executor.token, v)
}

// replyMatcher compares a candidate state of a resource with the reply to a REF command, if there is one.
type replyMatcher struct {
	op         *Op
	known      bool
	hadWaiters bool // true if other clients may have been waiting to clean up the resource
	wrong      bool
}

func (t *replyMatcher) expect(ok bool) { t.wrong = t.wrong || t.known && !ok }

func (t *replyMatcher) none() { t.expect(isNil(t.op.Reply)) }

func (t *replyMatcher) int(n int64) { t.expect(t.op.Reply.Kind == resp.Integer && t.op.Reply.Int == n) }

// elem returns element i of the reply.
func (t *replyMatcher) elem(i int) resp.Value {
	if i < len(t.op.Reply.Elems) {
		return t.op.Reply.Elems[i]
	}
	t.expect(false)
	return resp.Value{}
}

// mayBe reports whether element i of the reply can be the generation number or token n.
func (t *replyMatcher) mayBe(i int, n serial) bool {
	return !n.known || i >= len(t.op.Reply.Elems) || t.op.Reply.Elems[i].Int == n.n
}

func (t *replyMatcher) is(i, n int) { t.expect(t.elem(i).Int == int64(n)) }

// number matches element i of the reply against the generation number or token n, and records its value in n.
func (t *replyMatcher) number(i int, n *serial, v *refView) { t.learn(t.elem(i).Int, n, v) }

func (t *replyMatcher) learn(got int64, n *serial, v *refView) {
	t.expect(n.known && got == n.n || !n.known && got > n.n)
	if t.known {
		*n, v.maxSerial = serial{known: true, n: got}, max(v.maxSerial, got)
	}
}

// released matches the reply to REF.RELEASE.
func (t *replyMatcher) released(v *refView, count, last int, g *generation, elected bool) {
	t.is(0, count)
	t.is(1, last)
	t.is(2, g.times)
	t.number(3, &g.number, v)
	if elected {
		t.number(4, &v.executor.token, v)
	} else {
		t.expect(isNil(t.elem(4)))
	}
}

// info matches the reply to REF.INFO.
func (t *replyMatcher) info(v *refView) {
	processes, left := t.op.Reply.Field("processes").Elems, t.op.Reply.Field("completions").Elems
	t.expect(t.op.Reply.Field("count").Int == int64(len(v.processes)) && len(processes) == len(v.processes) && len(left) == len(v.left))
	if t.wrong {
		return
	}
	if len(processes) > 0 {
		t.learn(t.op.Reply.Field("generation").Int, &v.generation.number, v)
	}
	t.expect(t.op.Reply.Field("times-modified").Int == int64(v.generation.times))
	for _, p := range processes {
		t.expect(slices.Contains(v.processes, process{name: p.Field("process").Str, session: p.Field("session").Str}))
	}
	for i := range left {
		t.learn(left[i].Field("generation").Int, &v.left[i].number, v)
		t.expect(v.left[i].endedWith(left[i].Field("last").Str) && left[i].Field("times-modified").Int == int64(v.left[i].times))
	}
	if len(left) > 0 {
		t.expect(left[0].Field("executor").Str == v.executor.name)
	}
}

package history

import (
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
)

// CheckOptions say how strictly a history is judged.
type CheckOptions struct {
	// MaxSteps limits the search in each partition. A search that needs more steps is undecided,
	// which is a violation, or after a recovery counts against [Searches.Err].
	// The limit is a number of steps and not a time, so that the verdict does not depend on the
	// speed of the machine or on virtual time. Default 300,000, which take some seconds and 200 MB
	// at worst; a usual search takes some hundred.
	MaxSteps int
	// MaxDuration is the longest time that an operation may take, 0 for no limit.
	MaxDuration time.Duration
	// Drift is how much faster the clocks of nodes may run than the clock of the history, in parts
	// per million. Slack is how much earlier a lock may expire beside that. Both are 0 in virtual
	// time.
	Drift int
	Slack time.Duration
	// Healed, if not 0, is the time from which on there are no more faults: locks must then expire,
	// at most Grace later than promised.
	Healed, Grace time.Duration
	// Well, if not 0, is the time from which on every operation that is sent must be answered.
	Well time.Duration
	// Notice is how long it may take after Well until a waiting client gets an element that is
	// available, and until a disconnected client gets none any more. Default 2 s.
	Notice time.Duration
	// Unheard has the nodes whose link to clients was down. Long after it is up again, TCP may not have told them yet that a client has
	// disconnected, because it tries that more and more rarely.
	Unheard []string
	// Opening is how much longer that may take for a lock of a session, whose part may have to be opened first.
	Opening time.Duration
	// Recovered has the times at which groups lost their majority before they were recovered. Clients lose the locks and permits
	// that they had got before.
	Recovered []time.Duration
	// Workers is how many partitions are judged at the same time. Default GOMAXPROCS.
	Workers int
}

const (
	defaultSteps  = 300_000
	defaultNotice = 2 * time.Second
)

// Violation is a part of the history that must not happen.
type Violation struct {
	Key  string // the key, or several
	Why  string // the reason, in one line
	Text string // the operations that show it
}

func (v *Violation) String() string { return fmt.Sprintf("%s: %s\n%s", v.Key, v.Why, v.Text) }

// Count has the numbers of operations by outcome.
type Count struct{ Answered, Unknown, Refused int }

// Report is the result of a check.
type Report struct {
	Ops, Keys          int
	Unknowns, Refusals int
	Kinds              map[string]Count // by command, lower case
	Longest            time.Duration    // the longest time that an operation took
	Steps              int              // the steps of all searches
	MostSteps          int              // the steps of the longest search
	Elements           int              // how many elements were pushed into queues
	Swallowed          int              // how many of them were lost with clients that had disconnected
	Events             int              // how many events REF.MERGE has acknowledged
	Searches           Searches
	Violations         []Violation
}

// ErrViolated is returned when a history has violations.
var ErrViolated = errors.New("history: violated")

// Err returns nil if all is well, or all violations as an error that wraps
// [ErrViolated].
func (r *Report) Err() error {
	if len(r.Violations) == 0 {
		return nil
	}
	var b strings.Builder
	for i := range r.Violations {
		fmt.Fprintf(&b, "\n%s", r.Violations[i].String())
	}
	return fmt.Errorf("%w: %d violations%s", ErrViolated, len(r.Violations), b.String())
}

// String returns the figures, without the violations.
func (r *Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d operations on %d keys: %d of unknown outcome, %d refused; the longest took %v; %d violations\n",
		r.Ops, r.Keys, r.Unknowns, r.Refusals, r.Longest.Round(time.Millisecond), len(r.Violations))
	fmt.Fprintln(&b, r.Searches)
	if r.Elements > 0 {
		fmt.Fprintf(&b, "%d elements were pushed into queues, of which %d were lost with clients that had disconnected\n", r.Elements, r.Swallowed)
	}
	if r.Events > 0 {
		fmt.Fprintf(&b, "%d events were merged\n", r.Events)
	}
	for _, kind := range slices.Sorted(maps.Keys(r.Kinds)) {
		c := r.Kinds[kind]
		fmt.Fprintf(&b, "  %-12s %8d answered %6d unknown %6d refused\n", kind, c.Answered, c.Unknown, c.Refused)
	}
	return b.String()
}

// Check judges a history. The violations are in the order of the first calls on their keys.
func Check(ops []Op, o CheckOptions) Report {
	if o.MaxSteps == 0 {
		o.MaxSteps = defaultSteps
	}
	if o.Notice == 0 {
		o.Notice = defaultNotice
	}
	if o.Workers == 0 {
		o.Workers = runtime.GOMAXPROCS(0)
	}
	c := &check{o: o, reader: reader{fsm.DataCommands()}}
	c.report.Kinds = map[string]Count{}
	c.count(ops)
	parts, left := c.partitions(ops)
	c.sessions = c.leases(ops)
	c.single(ops, left)
	results := c.judgeAll(parts)
	for i, p := range parts {
		c.report.Keys += len(p.keys)
		c.report.Steps += results[i].steps
		c.report.MostSteps = max(c.report.MostSteps, results[i].steps)
		c.report.Searches.Add(results[i].searches)
		if v := results[i].violation; v != nil {
			c.report.Violations = append(c.report.Violations, *v)
		}
	}
	return c.report
}

// check is one run of Check.
type check struct {
	reader
	o        CheckOptions
	sessions map[string]lease
	mu       sync.Mutex // guards report while partitions are judged
	report   Report
}

func (c *check) count(ops []Op) {
	r := &c.report
	r.Ops = len(ops)
	for i := range ops {
		op := &ops[i]
		name := ""
		if len(op.Args) > 0 {
			name = strings.ToLower(op.Args[0])
		}
		n := r.Kinds[name]
		switch op.Outcome {
		case Answered:
			n.Answered++
		case Unknown:
			n.Unknown++
			r.Unknowns++
		case Refused:
			n.Refused++
			r.Refusals++
		}
		r.Kinds[name] = n
		if asked, endless := c.patience(op); op.Return != Never && !endless {
			r.Longest = max(r.Longest, op.Return-op.Call-asked)
		}
	}
}

// maxLines is how many operations are listed for one violation.
const maxLines = 60

// single finds operations that are a violation by themselves.
func (c *check) single(ops []Op, left []*Op) {
	var last time.Duration
	for i := range ops {
		last = max(last, ops[i].Call)
		if ops[i].Return != Never {
			last = max(last, ops[i].Return)
		}
	}
	var late, garbled, denied []*Op
	for i := range ops {
		op := &ops[i]
		asked, endless := c.patience(op)
		if c.o.MaxDuration > 0 && !endless && min(op.Return, last)-op.Call > asked+c.o.MaxDuration {
			late = append(late, op)
		}
		if op.Garbled {
			garbled = append(garbled, op)
		}
		if c.o.Well > 0 && op.Call > c.o.Well && op.Outcome != Answered && !op.Gone && !unknownScript(op) {
			denied = append(denied, op)
		}
	}
	c.list(fmt.Sprintf("not answered within %v", c.o.MaxDuration), late)
	c.list("the reply is not valid in the Redis protocol", garbled)
	c.list(fmt.Sprintf("refused or of unknown outcome, although there were no faults since %s", instant(c.o.Well)), denied)
	c.list("no model has this command, so it cannot be judged", left)
}

// patience returns how long an operation asked to wait; endless is true if it set no limit.
func (c *check) patience(op *Op) (asked time.Duration, endless bool) {
	if !c.has(op.Args, command.Blocking) {
		return 0, false
	}
	ms, _ := fsm.BlockTimeout(callOf(op.Args).Args)
	return time.Duration(max(ms, 0)) * time.Millisecond, ms == 0
}

// unknownScript reports whether a node did not have the script. That may happen at any time: the
// client then sends the text.
func unknownScript(op *Op) bool { return strings.HasPrefix(op.Reply.Str, "NOSCRIPT") }

func (c *check) list(why string, ops []*Op) {
	if len(ops) == 0 {
		return
	}
	var lines []string
	for _, op := range ops[:min(len(ops), maxLines)] {
		lines = append(lines, op.String())
	}
	c.report.Violations = append(c.report.Violations, Violation{
		Key: fmt.Sprintf("%d operations", len(ops)), Why: why, Text: strings.Join(lines, "\n") + "\n",
	})
}

// judgement is the result of judging a partition.
type judgement struct {
	steps     int
	searches  Searches
	violation *Violation
}

func (c *check) judgeAll(parts []*partition) []judgement {
	results := make([]judgement, len(parts))
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(c.o.Workers, len(parts)) {
		workers.Go(func() {
			for i := int(next.Add(1)) - 1; i < len(parts); i = int(next.Add(1)) - 1 {
				results[i] = c.judge(parts[i])
			}
		})
	}
	workers.Wait()
	return results
}

// model returns the model for a partition, nil for queues, and a function that reports whether the
// model has a command.
func (c *check) model(p *partition) (m model, knows func(args []string) bool) {
	switch {
	case p.has(isLock):
		return newLocks(&c.o, c.sessions, p.ops), isLockCommand
	case p.has(isReference):
		return newReferences(&c.o, c.sessions, p.ops), isReference
	case c.isQueue(p):
		return nil, nil
	}
	return newValues(c.table, p.keys), isJudged
}

func (c *check) judge(p *partition) judgement {
	if p.has(c.isStream) {
		return c.judgeStream(p)
	}
	if p.has(usesPayloads) {
		return c.checkMerges(p)
	}
	m, knows := c.model(p)
	if m == nil {
		return c.judgeQueue(p)
	}
	if op := p.foreign(knows); op != nil {
		return judgement{violation: &Violation{
			Key: strings.Join(p.keys, " "), Why: "the model of these keys does not have this operation, so it cannot be judged", Text: op.String() + "\n",
		}}
	}
	steps, forgiven := c.o.MaxSteps, slices.ContainsFunc(p.ops, func(op *Op) bool { return op.Forgiven })
	if forgiven {
		steps /= 10 // too many operations may have been lost with a region: most searches that are long do not end
	}
	ops := c.relevant(p.ops)
	j := newJudge(m, ops, steps)
	v, _ := j.search(false)
	if _, ok := m.(*values); ok && v == undecided && forgiven && explainedByLostSuffix(m, ops, steps/10) {
		v = explained
	}
	done := judgement{steps: j.steps, searches: Searches{Total: 1}}
	if forgiven {
		done.searches.Recovered = 1
	}
	if v == undecided {
		done.searches.Undecided = 1
	}
	if v == unexplained || v == undecided && !forgiven {
		done.violation = c.explain(p, m, v)
	}
	return done
}

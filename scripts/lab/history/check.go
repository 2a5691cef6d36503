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

// CheckOptions set the tolerances of [Check].
type CheckOptions struct {
	// MaxSteps limits the linearizability search in each partition. A search that exceeds it is undecided,
	// which is a violation or, after a recovery, counts against [Searches.Err]. The limit is in steps so that
	// the result does not depend on machine speed or virtual time. The default, 300,000, takes a few seconds
	// and 200 MB at worst; a typical search takes a few hundred steps.
	MaxSteps int
	// MaxDuration is the longest an operation may take; 0 means no limit.
	MaxDuration time.Duration
	// Drift is how much faster node clocks may run than the history's clock, in parts per million. Slack is how
	// much earlier than that a lock may expire. Both are 0 in virtual time.
	Drift int
	Slack time.Duration
	// Healed, if not 0, is when the last fault ended. From then on a lock must expire at most Grace after its
	// TTL.
	Healed, Grace time.Duration
	// Stable, if not 0, is the time after which every operation sent must be answered.
	Stable time.Duration
	// WakeWithin is how long after Stable a blocked client may wait for an available element, and how long a
	// disconnected client may still be given one. The default is 2 s.
	WakeWithin time.Duration
	// LinkDown lists the nodes whose link to clients was down. Because TCP backs off, such a node may learn of
	// a client's disconnect long after the link is up again.
	LinkDown []string
	// SubSessionDelay is added to WakeWithin for a lock whose session may first have to be opened in the lock's
	// group.
	SubSessionDelay time.Duration
	// SessionsEndInSteps must be set if the ended sessions of a group can hold more grants than one log entry
	// releases. Otherwise a session must lose its grants in a partition atomically.
	SessionsEndInSteps bool
	// Recovered lists the times at which groups lost their quorum and were then recovered. Clients lose the
	// locks and permits granted before such a time.
	Recovered []time.Duration
	// Workers is the number of partitions checked concurrently. The default is GOMAXPROCS.
	Workers int
}

const (
	defaultSteps      = 300_000
	defaultWakeWithin = 2 * time.Second
)

// Violation is a part of the history that a correct cluster cannot produce.
type Violation struct {
	Key  string // the key or keys on which the violation occurred
	Why  string // the reason for the violation, in one line
	Text string // a listing of the operations that show the violation
}

func (v *Violation) String() string { return fmt.Sprintf("%s: %s\n%s", v.Key, v.Why, v.Text) }

// Count counts operations by outcome.
type Count struct{ Answered, Unknown, Rejected int }

// Report is the result of a check.
type Report struct {
	Ops, Keys            int
	Unknowns, Rejections int
	Kinds                map[string]Count // operation counts by lower-case command name
	Longest              time.Duration    // the duration of the slowest operation
	Steps                int              // total steps of all linearizability searches
	MostSteps            int              // steps of the longest linearizability search
	Elements             int              // number of elements pushed into queues
	LostToDisconnect     int              // number of queue elements that were delivered to disconnected clients
	Events               int              // number of events acknowledged by REF.MERGE
	Searches             Searches
	Violations           []Violation
}

// ErrViolated is returned when a history has violations.
var ErrViolated = errors.New("history: check failed")

// Err returns an error that wraps [ErrViolated] and lists all violations, or nil if there are none.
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

// String returns the statistics, without the violations.
func (r *Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d operations on %d keys: %d with unknown outcome, %d rejected; the slowest took %v; %d violations\n",
		r.Ops, r.Keys, r.Unknowns, r.Rejections, r.Longest.Round(time.Millisecond), len(r.Violations))
	fmt.Fprintln(&b, r.Searches)
	if r.Elements > 0 {
		fmt.Fprintf(&b, "%d queue elements pushed, %d of them lost to disconnected clients\n", r.Elements, r.LostToDisconnect)
	}
	if r.Events > 0 {
		fmt.Fprintf(&b, "%d events were merged\n", r.Events)
	}
	for _, kind := range slices.Sorted(maps.Keys(r.Kinds)) {
		c := r.Kinds[kind]
		fmt.Fprintf(&b, "  %-12s %8d answered %6d unknown %6d rejected\n", kind, c.Answered, c.Unknown, c.Rejected)
	}
	return b.String()
}

// Check checks a history. Violations are ordered by the first call on their keys.
func Check(ops []Op, o CheckOptions) Report {
	if o.MaxSteps == 0 {
		o.MaxSteps = defaultSteps
	}
	if o.WakeWithin == 0 {
		o.WakeWithin = defaultWakeWithin
	}
	if o.Workers == 0 {
		o.Workers = runtime.GOMAXPROCS(0)
	}
	c := &checker{o: o, commandTable: commandTable{fsm.DataCommands()}}
	c.report.Kinds = map[string]Count{}
	c.count(ops)
	parts, left := c.partitions(ops)
	c.sessions = c.checkSessions(ops)
	c.checkEachOp(ops, left)
	results := c.checkAll(parts)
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

// checker holds the state of one call of Check.
type checker struct {
	commandTable
	o        CheckOptions
	sessions map[string]sessionBounds
	mu       sync.Mutex // guards report while partitions are checked
	report   Report
}

func (c *checker) count(ops []Op) {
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
		case Rejected:
			n.Rejected++
			r.Rejections++
		}
		r.Kinds[name] = n
		if asked, endless := c.blockTimeout(op); op.Return != Never && !endless {
			r.Longest = max(r.Longest, op.Return-op.Call-asked)
		}
	}
}

// maxLines is the maximum number of operations listed for one violation.
const maxLines = 60

// checkEachOp reports operations that are violations regardless of order: late, malformed, failed without a
// fault, or not covered by a model.
func (c *checker) checkEachOp(ops []Op, left []*Op) {
	var last time.Duration
	for i := range ops {
		last = max(last, ops[i].Call)
		if ops[i].Return != Never {
			last = max(last, ops[i].Return)
		}
	}
	var late, malformed, denied []*Op
	for i := range ops {
		op := &ops[i]
		asked, endless := c.blockTimeout(op)
		if c.o.MaxDuration > 0 && !endless && min(op.Return, last)-op.Call > asked+c.o.MaxDuration {
			late = append(late, op)
		}
		if op.Malformed {
			malformed = append(malformed, op)
		}
		if c.o.Stable > 0 && op.Call > c.o.Stable && op.Outcome != Answered && !op.Disconnected && !unknownScript(op) {
			denied = append(denied, op)
		}
	}
	c.list(fmt.Sprintf("not answered within %v", c.o.MaxDuration), late)
	c.list("malformed RESP reply", malformed)
	c.list(fmt.Sprintf("rejected or timed out after the faults ended at %s", instant(c.o.Stable)), denied)
	c.list("cannot be checked: no model supports this command", left)
}

// blockTimeout returns how long op asked to block; endless is true if it set no timeout.
func (c *checker) blockTimeout(op *Op) (asked time.Duration, endless bool) {
	if !c.has(op.Args, command.Blocking) {
		return 0, false
	}
	ms, _ := fsm.BlockTimeout(callOf(op.Args).Args)
	return time.Duration(max(ms, 0)) * time.Millisecond, ms == 0
}

// unknownScript reports whether op failed with NOSCRIPT. That is allowed at any time: the client then sends the
// script's source.
func unknownScript(op *Op) bool { return strings.HasPrefix(op.Reply.Str, "NOSCRIPT") }

func (c *checker) list(why string, ops []*Op) {
	if len(ops) == 0 {
		return
	}
	var lines []string
	for _, op := range ops[:min(len(ops), maxLines)] {
		lines = append(lines, op.String())
	}
	c.report.Violations = append(c.report.Violations, Violation{
		Key:  fmt.Sprintf("%d operations", len(ops)),
		Why:  why,
		Text: strings.Join(lines, "\n") + "\n",
	})
}

// partitionResult is the result of checking one partition.
type partitionResult struct {
	steps     int
	searches  Searches
	violation *Violation
}

func (c *checker) checkAll(parts []*partition) []partitionResult {
	results := make([]partitionResult, len(parts))
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(c.o.Workers, len(parts)) {
		workers.Go(func() {
			for i := int(next.Add(1)) - 1; i < len(parts); i = int(next.Add(1)) - 1 {
				results[i] = c.checkPartition(parts[i])
			}
		})
	}
	workers.Wait()
	return results
}

// model returns the model for p, or nil for queues, and a function that reports whether the model supports a
// command.
func (c *checker) model(p *partition) (m model, knows func(args []string) bool) {
	switch {
	case p.has(isLock):
		return newLockModel(&c.o, c.sessions, p.ops), isLockCommand
	case p.has(isReference):
		return newRefModel(&c.o, c.sessions, p.ops), isReference
	case c.isQueue(p):
		return nil, nil
	}
	return newValueModel(c.table, p.keys), isValueCommand
}

func (c *checker) checkPartition(p *partition) partitionResult {
	if p.has(c.isStream) {
		return c.checkStream(p)
	}
	if p.has(usesPayloads) {
		return c.checkMerges(p)
	}
	m, knows := c.model(p)
	if m == nil {
		return c.checkQueue(p)
	}
	if op := p.unsupported(knows); op != nil {
		return partitionResult{violation: &Violation{
			Key:  strings.Join(p.keys, " "),
			Why:  "cannot be checked: the model for these keys does not support this operation",
			Text: op.String() + "\n",
		}}
	}
	steps, maybeLost := c.o.MaxSteps, slices.ContainsFunc(p.ops, func(op *Op) bool { return op.MaybeLost })
	if maybeLost {
		steps /= 10 // with many possibly lost operations, a long search rarely finishes
	}
	ops := c.relevant(p.ops)
	j := newSearcher(m, ops, steps)
	v, _ := j.search(false)
	if _, ok := m.(*valueModel); ok && v == undecided && maybeLost && linearizableWithLostSuffix(m, ops, steps/10) {
		v = linearizable
	}
	if v == undecided && linearizableWithFewUnknown(m, ops, steps/10) {
		v = linearizable
	}
	done := partitionResult{steps: j.steps, searches: Searches{Total: 1}}
	if maybeLost {
		done.searches.Recovered = 1
	}
	if v == undecided {
		done.searches.Undecided = 1
	}
	if v == notLinearizable || v == undecided && !maybeLost {
		done.violation = c.explain(p, m, v)
	}
	return done
}

package history

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// explain describes why p is not linearizable, or why its search was undecided. It finds the first reply that
// makes the history impossible, and lists the operations before it.
func (c *checker) explain(p *partition, m model, v verdict) *Violation {
	out := &Violation{Key: strings.Join(p.keys, " "), Why: "not linearizable"}
	culprit, known := c.culprit(p, m)
	if v == undecided {
		out.Why = fmt.Sprintf("undecided: the search exceeded %d steps", c.o.MaxSteps)
	}
	ops := c.relevant(p.ops)
	if culprit != nil {
		ops = known
	}
	var b strings.Builder
	j := newSearcher(m, ops, c.o.MaxSteps)
	_, order := j.search(true)
	c.printOrder(&b, j, order)
	c.printOps(&b, p, culprit)
	c.printSessions(&b, p)
	out.Text = b.String()
	return out
}

// culprit returns the first operation whose reply makes the history non-linearizable, and the history as it was
// known at that time. It returns nil if the searches take too many steps.
func (c *checker) culprit(p *partition, m model) (culprit *Op, known []*Op) {
	var replies []*Op
	for _, op := range p.ops {
		if op.Outcome == Answered {
			replies = append(replies, op)
		}
	}
	slices.SortStableFunc(replies, func(a, b *Op) int { return int(a.Return - b.Return) })
	// More replies never make a history linearizable again, so a binary search works.
	low, high := 0, len(replies)
	for low < high {
		middle := (low + high) / 2
		ops := c.until(p, replies[middle].Return)
		if v, _ := newSearcher(m, ops, c.o.MaxSteps).search(false); v == notLinearizable {
			culprit = replies[middle]
			known = ops
			high = middle
		} else {
			low = middle + 1
		}
	}
	return culprit, known
}

// until returns the history as it was known at time t. Operations without a reply by then have an unknown
// outcome.
func (c *checker) until(p *partition, t time.Duration) []*Op {
	var ops []*Op
	for _, op := range p.ops {
		if op.Call > t {
			continue
		}
		if op.Outcome == Answered && op.Return > t {
			waiting := *op
			waiting.Outcome = Unknown
			waiting.Return = Never
			waiting.Err = "no reply yet at that time"
			op = &waiting
		}
		ops = append(ops, op)
	}
	return c.relevant(ops)
}

// printOrder prints the end of a partial linearization, and the answered operations that cannot follow it.
func (c *checker) printOrder(b *strings.Builder, j *searcher, order []int) {
	state := j.model.start()
	placed := make([]bool, len(j.ops))
	var last []string
	for _, i := range order {
		placed[i] = true
		if _, next := j.model.step(state, j.ops[i]); next != nil {
			state = next
		}
		last = append(last, "  "+j.ops[i].String())
	}
	if n := len(last) - maxLast; n > 0 {
		last = append([]string{fmt.Sprintf("  (%d more)", n)}, last[n:]...)
	}
	fmt.Fprintf(b, "The longest partial linearization has %d operations and ends with\n%s\nresulting state: %s\n",
		len(order), strings.Join(last, "\n"), shorten(j.model.describe(state)))
	limit := Never // an operation sent after this time cannot come next in the linearization
	for i, op := range j.ops {
		if !placed[i] && op.Outcome == Answered {
			limit = min(limit, op.Return)
		}
	}
	b.WriteString("None of these can follow:\n")
	for i, op := range j.ops {
		if !placed[i] && op.Outcome == Answered && op.Call <= limit {
			fmt.Fprintf(b, "  %s, want %s\n", op, shorten(j.model.expected(state, op)))
		}
	}
}

// maxLast is the number of trailing operations printed for a linearization or a session.
const maxLast = 12

// printOps prints the operations of p in call order, up to a few after the culprit.
func (c *checker) printOps(b *strings.Builder, p *partition, culprit *Op) {
	at := len(p.ops)
	if i := slices.Index(p.ops, culprit); i >= 0 {
		at = i + 1
	}
	upto := min(len(p.ops), at+maxLines/4)
	from := max(0, upto-maxLines)
	fmt.Fprintf(b, "Operations %d to %d of %d in call order; > marks the first impossible reply:\n", from+1, upto, len(p.ops))
	for _, op := range p.ops[from:upto] {
		mark := " "
		if op == culprit {
			mark = ">"
		}
		fmt.Fprintf(b, "%s %s\n", mark, op)
	}
}

// printSessions prints the sessions that the operations of p use, with the last operations on each.
func (c *checker) printSessions(b *strings.Builder, p *partition) {
	var shown []string
	for _, op := range p.ops {
		id := sessionOf(op.Args)
		known, ok := c.sessions[id]
		if !ok || slices.Contains(shown, id) {
			continue
		}
		shown = append(shown, id)
		fmt.Fprintf(b, "Session %s can have ended between %s and %s:\n", id, instant(known.from), instant(known.until))
		for _, op := range known.ops[max(0, len(known.ops)-maxLast):] {
			fmt.Fprintf(b, "  %s\n", op)
		}
	}
}

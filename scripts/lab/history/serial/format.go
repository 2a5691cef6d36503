package serial

import (
	"fmt"
	"strings"
	"time"

	"phonond/scripts/lab/history"
)

func (op Op) String() string {
	if op.Value != 0 {
		return fmt.Sprintf("append %d to %s", op.Value, op.Key)
	}
	return fmt.Sprintf("read %s = %v", op.Key, op.List)
}

func (t *Txn) String() string {
	var ops []string
	for _, op := range t.Ops {
		if op.Value != 0 || t.Outcome == history.Answered {
			ops = append(ops, op.String())
		}
	}
	when := fmt.Sprint("from ", round(t.Call))
	if t.Return != history.Never {
		when += fmt.Sprint(" to ", round(t.Return))
	}
	return fmt.Sprintf("%s at %s, %s, %s: %s", t.What, t.Node, when, t.Outcome, strings.Join(ops, ", "))
}

func round(d time.Duration) time.Duration { return d.Round(time.Microsecond) }

// describeCycle lists the transactions of a cycle, and explains why each precedes the next.
func (c *checker) describeCycle(cycle []edge) string {
	var b strings.Builder
	b.WriteString("each transaction must precede the next")
	for i, e := range cycle {
		fmt.Fprintf(&b, "\n  T%d: %v", i+1, c.txns[e.from])
	}
	for i, e := range cycle {
		from := fmt.Sprint("T", i+1)
		to := fmt.Sprint("T", (i+1)%len(cycle)+1)
		fmt.Fprintf(&b, "\n  %s < %s: %s", from, to, c.explain(e, from, to))
	}
	return b.String()
}

func (c *checker) explain(e edge, from, to string) string {
	switch e.kind {
	case writeWrite:
		return fmt.Sprintf("%s appended to %s after %s", to, e.key, from)
	case writeRead:
		return fmt.Sprintf("%s read what %s appended to %s", to, from, e.key)
	case readWrite:
		return fmt.Sprintf("%s did not read what %s appended to %s", from, to, e.key)
	case session:
		return fmt.Sprintf("one connection sent %s before %s", from, to)
	}
	began := "before " + to + " began"
	if bound := c.txns[e.to].Staleness; bound > 0 {
		began = fmt.Sprintf("more than %v %s", bound, began)
	}
	if at, notice := c.txns[e.from].end(); notice != nil {
		return fmt.Sprintf("%s revealed %s at %v, %s", notice, from, round(at), began)
	}
	return fmt.Sprintf("%s returned %s", from, began)
}

package history

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// sessionBounds is the interval [from, until] in which a session can have ended, as far as its clients can
// tell.
//
// The guarantee: unless it is closed, a session lives for its TTL, counted from when its client sent the last
// keepalive that was answered. It may live longer, by the time the group had no leader and by one TTL per new
// leader. When it ends, the group releases everything it holds atomically.
//
// The bounds follow from the operations on the session, without a search. They limit when its locks can have
// been released.
type sessionBounds struct {
	from, until time.Duration
	ops         []*Op // the SESSION commands on this session
}

// closedBy reports whether the client may have closed the session by time t.
func (l sessionBounds) closedBy(t time.Duration) bool {
	return slices.ContainsFunc(l.ops, func(op *Op) bool {
		closes, _ := op.ends()
		return closes && op.Call <= t
	})
}

// sessionOps are the operations on one session.
type sessionOps struct {
	id string
	// maybeLostID is the session's id if a recovery may have lost its SESSION.OPEN.
	maybeLostID string
	ttl         time.Duration
	ops         []*Op
}

// isSession reports whether args is a SESSION command.
func isSession(args []string) bool {
	return len(args) > 1 && strings.HasPrefix(strings.ToLower(args[0]), "session.")
}

// checkSessions checks the sessions of a history, and returns their bounds by session id.
func (c *checker) checkSessions(ops []Op) map[string]sessionBounds {
	byName := map[string]*sessionOps{}
	var order []*sessionOps
	for i := range ops {
		op := &ops[i]
		if !isSession(op.Args) {
			continue
		}
		name, _, _ := strings.Cut(op.Args[1], "@")
		opens := strings.EqualFold(op.Args[0], "SESSION.OPEN")
		if opens && len(op.Args) == 4 {
			name = op.Args[3] // the command has the form SESSION.OPEN ttl ID name
		}
		s := byName[name]
		if s == nil {
			s = &sessionOps{}
			byName[name] = s
			order = append(order, s)
		}
		if opens {
			s.ttl, _ = millis(op.Args[1])
			if op.Outcome == Answered {
				s.id = op.Reply.Str
			} else if op.MaybeLost {
				s.maybeLostID = op.OriginalReply.Str
			}
		}
		s.ops = append(s.ops, op)
	}
	known := map[string]sessionBounds{}
	for _, s := range order {
		if s.id != "" {
			known[s.id] = c.checkSession(s)
		} else if s.maybeLostID != "" {
			known[s.maybeLostID] = sessionBounds{until: Never, ops: s.ops} // a possibly lost session may end at any time, but its SESSION.CLOSE still counts
		}
	}
	return known
}

// ends reports whether o closes its session, and whether its reply shows that the session has ended.
func (o *Op) ends() (closes, over bool) {
	closes = strings.EqualFold(o.Args[0], "SESSION.CLOSE")
	return closes, o.Outcome == Answered && (closes && !o.Reply.IsError() || strings.HasPrefix(o.Reply.Str, "NOSESSION "))
}

// checkSession checks one session and returns its bounds.
func (c *checker) checkSession(s *sessionOps) sessionBounds {
	l := lockModel{rate: 1 - float64(c.o.Drift)/1e6, slack: c.o.Slack}
	known := sessionBounds{until: Never, ops: s.ops}
	closed := Never
	over := Never
	released := Never
	var last time.Duration // the latest time at which the node may have received a keepalive
	for _, op := range s.ops {
		closes, ended := op.ends()
		if !ended && op.Outcome == Answered {
			known.from = max(known.from, l.end(op.Call, s.ttl))
		}
		if closes && op.Outcome != Rejected {
			closed = min(closed, op.Call)
		}
		if ended {
			over = min(over, op.Return)
		}
		if ended && op.Reply.Int == 1 {
			released = min(released, op.Return)
		}
		last = max(last, op.Return)
		if op.Outcome == Unknown {
			last = Never
		}
	}
	known.from = min(known.from, closed)
	if c.o.Healed > 0 && last != Never {
		// Allow for one more leader change, which restarts the TTL.
		known.until = max(last, c.o.Healed) + 2*s.ttl + c.o.Grace
	}
	known.until = min(known.until, released)
	for _, op := range s.ops {
		closes, ended := op.ends()
		switch {
		case op.Outcome != Answered:
		case ended && op.Return < known.from && !(closes && op.Reply.Int == 1):
			c.wrongSession(s, op, fmt.Sprintf("session expired early, before %s", instant(known.from)))
		case !ended && op.Call > over:
			c.wrongSession(s, op, fmt.Sprintf("session is alive although it had ended by %s", instant(over)))
		}
	}
	return known
}

func (c *checker) wrongSession(s *sessionOps, wrong *Op, why string) {
	var b strings.Builder
	for _, op := range s.ops {
		mark := " "
		if op == wrong {
			mark = ">"
		}
		fmt.Fprintf(&b, "%s %s\n", mark, op)
	}
	c.report.Violations = append(c.report.Violations, Violation{Key: "session " + s.id, Why: why, Text: b.String()})
}

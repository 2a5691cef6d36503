package history

import (
	"cmp"
	"slices"
	"time"

	"phonond/redisproto/resp"
)

// Recovery describes how groups went on without the majority of their voters, while some nodes were lost or cut off. All
// times are those of the history.
type Recovery struct {
	// Lost is the announced loss: writes that were acknowledged after it may be missing.
	Lost time.Duration
	// From Cut to Back the nodes apart had no link to the others. What they acknowledged then has no effect.
	Cut, Back time.Duration
	// Led is when the groups got their last leader on the nodes apart.
	Led time.Duration
	// Whole has the time from which on each node apart has the state of the recovered groups. Between Back and Whole, the
	// node may still have served the old state.
	Whole map[string]time.Duration
}

// An operation through a node apart may also have been sent over a broken link, and arrive when the link is back. That did not
// happen if it was answered within oneAttempt, and all nodes apart had known the leader for that time.
const oneAttempt = time.Second

// Explainable returns the history that the recovered groups have to explain.
func (r *Recovery) Explainable(ops []Op) []Op {
	var kept []Op
	for _, op := range ops {
		whole, apart := r.Whole[op.Node]
		if apart && op.Outcome == Answered && op.Call > max(r.Cut, r.Led)+oneAttempt && op.Return < r.Back && op.Return-op.Call < oneAttempt {
			if isMerge(op.Args) || isReference(op.Args) { // the client may have acted on the reply in the recovered state
				op.Outcome, op.Withdrawn, op.Reply = Refused, op.Reply, resp.Value{}
				kept = append(kept, op)
			}
			continue
		}
		if apart && op.Err != "" && op.Call < r.Back {
			op.Return = op.Call // the client has waited for a node that may have been switched off
		}
		until := r.Cut
		if apart {
			until = whole
		}
		settled := op.Return // when the command had its whole effect
		if op.Outcome != Answered {
			settled += openingPart
		}
		doubtful := op.Call <= until && settled >= r.Lost
		if doubtful && op.Outcome == Answered {
			op.Outcome, op.Forgiven, op.Withdrawn, op.Reply = Unknown, true, op.Reply, resp.Value{}
		}
		kept = append(kept, op)
		if id := sessionOf(op.Args); id != "" && doubtful {
			kept = append(kept, Op{Client: op.Client, Node: op.Node, Args: []string{"SESSION.CLOSE", id}, Call: op.Call, Return: op.Call, Outcome: Unknown, Forgiven: true})
		}
	}
	return kept
}

// lateOps is how many of the last forgiven operations a node apart may have sent to the recovered group.
const lateOps = 5

// explainedByLostSuffix tries the histories that a recovery usually leaves: the forgiven operations up to some time were
// executed with their replies, and later ones were lost. Each is a special case of ops, so one that has a linearization
// decides the search. Without these guesses, it would try all subsets of the forgiven operations.
func explainedByLostSuffix(m model, ops []*Op, steps int) bool {
	forgiven := slices.DeleteFunc(slices.Clone(ops), func(op *Op) bool { return !op.Forgiven })
	slices.SortFunc(forgiven, func(a, b *Op) int { return cmp.Compare(a.Call, b.Call) })
	for _, late := range []int{0, lateOps} {
		unknown := forgiven[max(len(forgiven)-late, 0):]
		for _, last := range forgiven {
			var guess []*Op
			for _, op := range ops {
				switch {
				case !op.Forgiven || slices.Contains(unknown, op):
					guess = append(guess, op)
				case op.Return < last.Call:
					kept := *op
					kept.Outcome, kept.Reply = Answered, op.Withdrawn
					guess = append(guess, &kept)
				case op.Call <= last.Call:
					guess = append(guess, op)
				}
			}
			if v, _ := newJudge(m, guess, steps).search(false); v == explained {
				return true
			}
		}
	}
	return false
}

// A node goes on opening a part of a session for this long, even if the client has its reply. A part that only the old state
// has, or only the recovered one, ends the session.
const openingPart = 25 * time.Second

// sessionOf returns the session that a command uses, "" if there is none.
func sessionOf(args []string) string {
	if isSession(args) && len(args) == 2 {
		return args[1]
	}
	if i := slices.Index(args, "SESSION"); i >= 0 && i+1 < len(args) {
		return args[i+1]
	}
	return ""
}

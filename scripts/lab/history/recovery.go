package history

import (
	"cmp"
	"slices"
	"time"

	"phonond/fsm"
	"phonond/redisproto/resp"
)

// Recovery describes the forced recovery of groups that lost their quorum while a region was down or
// partitioned. All times are on the history's clock.
type Recovery struct {
	// LossFrom is the start of the announced loss window: writes acknowledged after it may be lost.
	LossFrom time.Duration
	// The lost nodes were disconnected from the others from Partitioned to Healed. Writes that they
	// acknowledged in between have no effect.
	Partitioned, Healed time.Duration
	// LastElection is when the last leader was elected among the lost nodes.
	LastElection time.Duration
	// Rejoined holds, for each lost node, the time by which it had the recovered state. Between Healed and
	// then, it may still have served the old state.
	Rejoined map[string]time.Duration
	// Spared holds the keys of the groups that were not recovered. They keep all guarantees.
	Spared map[string]bool
}

// ServesOldState reports whether node is on the lost side, and may not have learned of the recovery by the
// given time.
func (r *Recovery) ServesOldState(node string, at time.Duration) bool {
	rejoined, lost := r.Rejoined[node]
	return lost && at <= rejoined
}

// InLossWindow reports whether a request to a recovered group, sent through node at call and finished at ret,
// may have written or read state that the recovery discarded.
func (r *Recovery) InLossWindow(node string, call, ret time.Duration) bool {
	return ret >= r.LossFrom && (call <= r.Partitioned || r.ServesOldState(node, call))
}

// Spares reports whether there are keys, and none of them is in a recovered group.
func (r *Recovery) Spares(keys []string) bool {
	return len(keys) > 0 && !slices.ContainsFunc(keys, func(key string) bool { return !r.Spared[key] })
}

// Keys returns the keys that ops name, with repetitions.
func Keys(ops []Op) (keys []string) {
	table := commandTable{fsm.DataCommands()}
	for i := range ops {
		keys = append(keys, table.keysOf(&ops[i])...)
	}
	return keys
}

// oneAttempt rules out late delivery: an operation sent through a partitioned node cannot arrive after the
// partition heals if it was answered within this time, and all lost nodes had known their leader for as long.
const oneAttempt = time.Second

// OnlyInLostState reports whether a request to a recovered group, sent through node at call and answered at
// ret, was certainly executed on the lost side alone.
func (r *Recovery) OnlyInLostState(node string, call, ret time.Duration) bool {
	_, lost := r.Rejoined[node]
	return lost && call > max(r.Partitioned, r.LastElection)+oneAttempt && ret < r.Healed && ret-call < oneAttempt
}

// Adjust returns the history that the recovered groups must satisfy: it removes operations that executed only
// in the lost state, and makes the outcome of those in the loss window unknown.
func (r *Recovery) Adjust(ops []Op) []Op {
	table := commandTable{fsm.DataCommands()}
	var kept []Op
	for _, op := range ops {
		if _, lost := r.Rejoined[op.Node]; lost && op.Err != "" && op.Call < r.Healed {
			op.Return = op.Call // the node may have been down, so a long wait for the reply is not a violation
		}
		// A session may belong to a recovered group, even if the command's keys do not.
		if sessionOf(op.Args) == "" && r.Spares(table.keysOf(&op)) {
			kept = append(kept, op)
			continue
		}
		if op.Outcome == Answered && r.OnlyInLostState(op.Node, op.Call, op.Return) {
			if usesPayloads(op.Args) || isReference(op.Args) { // the client may have acted on this reply later, in the recovered state
				op.Outcome = Rejected
				op.OriginalReply = op.Reply
				op.Reply = resp.Value{}
				kept = append(kept, op)
			}
			continue
		}
		finished := op.Return // when the command had taken full effect
		if op.Outcome != Answered {
			finished += subSessionTimeout
		}
		inLossWindow := r.InLossWindow(op.Node, op.Call, finished)
		if inLossWindow && op.Outcome == Answered {
			op.Outcome = Unknown
			op.MaybeLost = true
			op.OriginalReply = op.Reply
			op.Reply = resp.Value{}
		}
		kept = append(kept, op)
		if id := sessionOf(op.Args); id != "" && inLossWindow {
			kept = append(kept, Op{
				Client:    op.Client,
				Node:      op.Node,
				Args:      []string{"SESSION.CLOSE", id},
				Call:      op.Call,
				Return:    op.Call,
				Outcome:   Unknown,
				MaybeLost: true,
			})
		}
	}
	return kept
}

// lateOps is how many of the last possibly lost operations may instead have been forwarded to the recovered
// group.
const lateOps = 5

// linearizableWithLostSuffix tries the histories that a recovery usually leaves: the MaybeLost operations up to
// some time took effect with their original replies, and later ones were lost. Each is a special case of ops,
// so one that is linearizable decides the search, which would otherwise try every subset of the MaybeLost
// operations.
func linearizableWithLostSuffix(m model, ops []*Op, steps int) bool {
	maybeLost := slices.DeleteFunc(slices.Clone(ops), func(op *Op) bool { return !op.MaybeLost })
	slices.SortFunc(maybeLost, func(a, b *Op) int { return cmp.Compare(a.Call, b.Call) })
	for _, late := range []int{0, lateOps} {
		unknown := maybeLost[max(len(maybeLost)-late, 0):]
		for _, last := range maybeLost {
			var guess []*Op
			for _, op := range ops {
				switch {
				case !op.MaybeLost || slices.Contains(unknown, op):
					guess = append(guess, op)
				case op.Return < last.Call:
					kept := *op
					kept.Outcome = Answered
					kept.Reply = op.OriginalReply
					guess = append(guess, &kept)
				case op.Call <= last.Call:
					guess = append(guess, op)
				}
			}
			if v, _ := newSearcher(m, guess, steps).search(false); v == linearizable {
				return true
			}
		}
	}
	return false
}

// subSessionTimeout is how long a node keeps trying to extend a session to another group, even after it has
// replied. If a recovery leaves the groups in disagreement about that sub-session, the whole session ends.
const subSessionTimeout = 25 * time.Second

// sessionOf returns the session that a command uses, or "".
func sessionOf(args []string) string {
	if isSession(args) && len(args) == 2 {
		return args[1]
	}
	if i := slices.Index(args, "SESSION"); i >= 0 && i+1 < len(args) {
		return args[i+1]
	}
	return ""
}

package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"phonond/fsm/errtext"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Outcome is the result of one request of an entry.
type Outcome struct {
	Status  Status
	Replies []resp.Value // one per call, if Status is Applied or Duplicate
	Missing Buckets      // if Status is NoIntent: the key buckets for which the entry declared no write intent
}

const (
	// maxReadReplyBytes limits the total size of the read replies in one request, because they are cached for
	// deduplication like write replies. Execution stops at the first reply over the limit. That reply and all
	// later ones stay zero, and the proposer resends their calls in a new request.
	maxReadReplyBytes = 256 << 10
	// maxExecReplyBytes is the corresponding limit for a transaction, which cannot be split.
	maxExecReplyBytes = 16 << 20
	// writeReplyFactor times the limit for reads, 16 MiB, is the limit for the write replies in one request. Execution
	// stops after the first reply over it. Otherwise the pops of many clients could together exceed what a node can
	// forward, and their elements would be lost.
	writeReplyFactor = 64
)

// applying is the machine plus the temporary state of the entry being applied.
type applying struct {
	*machine
	allowance oplog.Allowance
	worked    int64 // the [meter.cost] of the entry's calls so far
	examined  int64 // what its searches have examined so far
	outcomes  []Outcome
	waiters   []waiter // blocked calls of this entry, in serving order
	// triedAtVersion is the state version at which all waiters were last tried. They are tried again once it is stale.
	triedAtVersion uint64
}

// request executes request i of the entry.
func (a *applying) request(i int, r *oplog.Request) (err error) {
	out := &a.outcomes[i]
	defer func() { a.sum.request(r, out.Status) }()

	// A large request arrives in chunks. Earlier chunks are only buffered. The last one executes the reassembled
	// request, and gets its outcome.
	if r.Kind == oplog.Chunk {
		whole, missing, err := a.addChunk(r)
		switch {
		case err != nil:
			return err
		case missing:
			out.Status = Void
			return nil
		case whole == nil:
			out.Status = Applied
			return nil
		}
		r = whole
		a.sum.skipLongStrings = true
		defer func() {
			a.sum.skipLongStrings = false
			a.mainArgument = nil
		}()
	}

	switch r.Kind {
	case oplog.RegisterProposer:
		a.registerProposer(r)
		out.Status = Applied
		return nil
	case oplog.Acknowledge:
		a.acknowledge(r)
		out.Status = Applied
		return nil
	case oplog.FromLeader:
		if err := a.checkCommands(r.Calls); err != nil {
			return err
		}
		*out = a.execute(r, limits{})
		return nil
	}
	return a.executeOnce(i, r)
}

// executeOnce executes request i, which comes from a proposer (a node process), and caches its replies. A retry gets
// the cached replies. Only the status Applied is cached: with any other, no call has taken effect.
func (a *applying) executeOnce(i int, r *oplog.Request) error {
	out := &a.outcomes[i]
	o := a.proposers[r.ProposerID]
	if o == nil {
		out.Status = UnknownProposer
		return nil
	}
	o.seen = a.clock
	o.ack(r.Acked)
	o.forget(r.Done)

	if replies, ok := o.replies(r.Seq); ok {
		*out = Outcome{Status: Duplicate, Replies: replies}
		return nil
	}
	switch {
	case r.Seq < o.acked:
		out.Status = Stale
		return nil
	case o.done.Len() >= MaxUnacked:
		out.Status = Overrun
		return nil
	case !a.readsUnchanged(r) && a.WatchMigrated(r) == nil:
		// A watched key that has migrated is no conflict: the request is redirected below, to the group that can tell.
		out.Status = Conflict
		return nil
	}
	if err := a.checkCommands(r.Calls); err != nil {
		return err
	}

	redirect := cmp.Or(a.Misrouted(a.legacyTrustPatterns(r.Calls)), a.WatchMigrated(r))
	switch {
	case r.Kind == oplog.Effects && (redirect != nil || a.Fenced(r.Calls...)):
		out.Status = Conflict // the leader reruns the scripts, which then get the error
		return nil
	case redirect != nil:
		// The redirect is cached too, so that a delayed duplicate does not run if the keys migrate back.
		*out = failAll(r, redirect.Reply())
	case r.Kind == oplog.Exec && a.Fenced(r.Calls...):
		*out = failAll(r, ErrRestoring)
	case r.Kind == oplog.Wait:
		a.wait(i, o, r)
		return nil
	case r.Kind == oplog.Exec:
		*out = a.executeTransaction(r, a.limitsFor(o, len(r.Calls)))
	case r.Kind == oplog.Effects: // the leader has checked the scripts' memory
		*out = a.execute(r, limits{})
	default:
		*out = a.execute(r, a.limitsFor(o, len(r.Calls)))
	}
	if out.Status != Applied {
		return nil
	}

	// The calls were only the scripts' writes. The client gets the replies that the leader computed for the scripts.
	if r.Kind == oplog.Effects {
		out.Replies = r.Replies
	}
	o.finish(r.Seq, out.Replies)
	return nil
}

// failAll returns the outcome in which every call of r gets the same error.
func failAll(r *oplog.Request, errReply resp.Value) Outcome {
	return Outcome{Status: Applied, Replies: slices.Repeat([]resp.Value{errReply}, len(r.Calls))}
}

// checkCommands returns an error if any call uses a command that this release does not support.
func (m *machine) checkCommands(calls []command.Call) error {
	for _, c := range calls {
		if m.table.lookup(c.Args) == nil {
			return fmt.Errorf("%w: unknown command %q", oplog.ErrEntry, printable(c.Args))
		}
	}
	return nil
}

// executeTransaction executes a transaction if it fits as a whole.
func (a *applying) executeTransaction(r *oplog.Request, l limits) Outcome {
	if a.searchedEnough(0) && a.hasSearch(r.Calls) {
		return failAll(r, resp.Value{})
	}
	switch a.checkTransaction(r.Calls, l) {
	case Postponed:
		return failAll(r, resp.Value{})
	case NoMemory:
		return failAll(r, errtext.TransactionNoMemory)
	case tooCostly:
		return failAll(r, errtext.TransactionTooCostly)
	}
	return a.execute(r, limits{work: WorkLimit(a.allowance), onlyReads: true})
}

// execute executes the calls of a request. Blocked calls are retried after each call if the request's kind is
// Run, and otherwise once at the end.
//
// A Run request is a pipeline, so it may stop between two calls: the remaining replies stay zero, and the proposer
// resends those calls. That happens if the replies grow too large, if a call is postponed, or if it writes a
// read-everywhere key that the entry has not declared with a write intent. Transactions and the effects of scripts
// cannot be split in this way.
func (a *applying) execute(r *oplog.Request, l limits) Outcome {
	if missing := a.missingForRequest(r.Calls); len(missing) > 0 {
		return Outcome{Status: NoIntent, Missing: missing}
	}

	replies := make([]resp.Value, len(r.Calls))
	wrote, examined, readCost := false, a.examined, int64(0)
	readBudget := a.cfg.ReadReplyBytes
	writeBudget := writeReplyFactor * a.cfg.ReadReplyBytes
	if r.Kind != oplog.Run && r.Kind != oplog.FromLeader {
		readBudget = maxExecReplyBytes
	}
	if a.cfg.Executing != nil && len(r.Calls) == 0 {
		a.cfg.Executing(r, 0, a.machine)
	}

	for i := range r.Calls {
		if a.cfg.Executing != nil {
			a.cfg.Executing(r, i, a.machine)
		}
		cmd := a.table.lookup(r.Calls[i].Args)
		if cmd.Globs && r.Kind == oplog.Exec && a.searchedEnough(examined) {
			if !wrote && slices.ContainsFunc(r.Calls[i:], a.writes) { // as for a reply that is too long
				return failAll(r, errtext.SearchesTooLong)
			}
			replies[i] = errtext.SearchDropped
			continue
		}
		a.atomic = r.Kind == oplog.Exec || r.Kind == oplog.Effects
		writes := cmd.Write != nil
		bounds := a.callLimits(l, cmd, r.Kind, readBudget)
		onlySmall := !writes && readBudget >= 0 && readCost > maxTransactionCost && !a.legacyPostponesNothing()
		if onlySmall {
			bounds = bounds.atMost(largeCall)
		}
		reply := a.call(cmd, &r.Calls[i], bounds)
		a.atomic = false
		if a.refused != NotRefused && r.Kind == oplog.Run && (a.refused == Postponed || !writes) {
			break // a read that is sent again needs no entry
		}
		// A call that lacked a write intent was rolled back. If no earlier call has written, the request has had no
		// effect, and can be retried as a whole.
		if a.undeclared != nil && !wrote {
			return Outcome{Status: NoIntent, Missing: a.undeclared}
		}
		if a.undeclared != nil && r.Kind == oplog.Run {
			break // a blocked call was served, so the write intent check is stale; the proposer resends the rest
		}
		wrote = wrote || writes

		if !writes {
			readCost += a.meter.cost(cmd)
			costly := onlySmall && a.refused != NotRefused
			readBudget -= a.canonical(reply).Size()
			if a.refused != NotRefused && !costly {
				readBudget = -1
			}
			if readBudget < 0 && r.Kind == oplog.Run {
				break
			}
			// Any other request cannot be split, so the client will not get this reply. Later writes might then delete
			// data that it has never seen, as in LRANGE followed by DEL. The whole request therefore fails, provided
			// that it has not written yet.
			if costly || readBudget < 0 {
				dropped, failure := errtext.ReplyDropped, errtext.RepliesTooLong
				if costly {
					dropped, failure = errtext.ReadDropped, errtext.TransactionTooCostly
				}
				if !wrote && !a.legacyWritesAfterDroppedReply() && slices.ContainsFunc(r.Calls[i:], a.writes) {
					return failAll(r, failure)
				}
				reply = dropped
			}
		}
		if r.Kind != oplog.Effects { // a script has used these replies already, and all together may be huge
			replies[i] = reply
			if len(r.Calls) > 1 {
				detachFromPack(cmd, &replies[i])
			}
		}
		if l.contended {
			l.spend(ReplyMemory(reply) + a.meter.cost(cmd))
		} else if r.Kind == oplog.Run && a.entrySpent() {
			l.work, l.contended = a.smallRequest(len(r.Calls)-i), true
		}

		if r.Kind == oplog.Run {
			a.serve()
		}
		if r.Kind == oplog.Run && writes && !a.legacyUnlimitedReplies() {
			writeBudget -= a.canonical(reply).Size()
			if writeBudget < 0 {
				break
			}
		}
	}
	a.serve()
	return Outcome{Status: Applied, Replies: replies}
}

func (m *machine) writes(c command.Call) bool { return m.table.lookup(c.Args).Write != nil }

// call executes a call within limits, and adds it to the digest.
func (a *applying) call(cmd *commandDef, c *command.Call, l limits) resp.Value {
	a.sum.call(c)
	a.limits = l
	reply := a.run(cmd, c)
	a.limits = limits{}
	a.worked += a.meter.cost(cmd)
	a.examined += a.meter.examined
	if cmd.Write != nil {
		a.sum.reply(a.canonical(reply))
	}
	return reply
}

func (m *machine) HasProposer(proposer uint64) bool { return m.proposers[proposer] != nil }

func (m *machine) CachedOutcome(proposer, seq uint64) (out Outcome, ok bool) {
	if o := m.proposers[proposer]; o != nil {
		out.Replies, ok = o.replies(seq)
		if ok {
			out.Status = Duplicate
		}
	}
	return out, ok
}

package history

import (
	"slices"
	"strings"
	"time"
)

// consumerGroupChecker checks the pending entries list of a stream's consumer group.
//
// An entry is pending for the consumer that received it until another consumer claims it or it is acknowledged.
// Once acknowledged, it is never pending again. [queueChecker.checkOnce] checks that the group delivers each
// entry only once.
type consumerGroupChecker struct {
	*streamChecker
	pending map[*element][]pendingReply
	acks    map[*element][]*Op // for each entry, the XACKs that name it and were not rejected
	unknown []*Op              // operations with an unknown outcome that may have assigned entries to their consumer
	created time.Duration      // the time by which the consumer group certainly existed
}

// pendingReply is a reply that shows an entry as pending for a consumer.
type pendingReply struct {
	*Op
	consumer string
}

func newConsumerGroupChecker(s *streamChecker) *consumerGroupChecker {
	j := &consumerGroupChecker{
		streamChecker: s,
		pending:       map[*element][]pendingReply{},
		acks:          map[*element][]*Op{},
		created:       Never,
	}
	for _, op := range s.ops {
		j.record(op)
	}
	return j
}

// record records what op shows or changes. Ids whose entry no reply has shown are ignored.
func (j *consumerGroupChecker) record(op *Op) {
	switch name := strings.ToLower(op.Args[0]); {
	case op.Outcome == Rejected:
	case name == "xack":
		for _, id := range op.Args[3:] {
			if e := j.ids[parseID(id)]; e != nil {
				j.acks[e] = append(j.acks[e], op)
			}
		}
	case op.Outcome == Unknown:
		if assigns(op.Args) {
			j.unknown = append(j.unknown, op)
		}
	case name == "xgroup":
		j.created = min(j.created, op.Return)
	case name == "xpending":
		for _, p := range op.Reply.Elems {
			if e := j.ids[parseID(p.Elems[0].Str)]; e != nil {
				j.pending[e] = append(j.pending[e], pendingReply{Op: op, consumer: p.Elems[1].Str})
			}
		}
	case name == "xreadgroup", name == "xclaim", name == "xautoclaim":
		for _, s := range entriesIn(op) {
			e := j.ids[s.id]
			j.pending[e] = append(j.pending[e], pendingReply{Op: op, consumer: consumerOf(op.Args)})
		}
	}
}

func (j *consumerGroupChecker) run() {
	for _, e := range j.sorted {
		j.checkAckedOnce(e)
		for _, h := range j.pending[e] {
			if !assigns(h.Args) && !j.mayHave(e, h) {
				j.wrong(e, "pending for %s, which never received it or lost it to another consumer: %s", h.consumer, h.Op)
			}
		}
	}
	for _, op := range j.ops {
		switch name := strings.ToLower(op.Args[0]); {
		case op.Outcome != Answered:
		case op.Reply.IsError():
			exists := strings.HasPrefix(op.Reply.Str, "BUSYGROUP")
			missing := strings.HasPrefix(op.Reply.Str, "NOGROUP")
			if !exists && !(missing && op.Call < j.created) {
				j.wrongReply(op, "unexpected error reply")
			}
		case name == "xack":
			j.checkAckCount(op)
		case name == "xreadgroup" && !readsNew(op.Args):
			j.checkPendingRead(op)
		}
	}
}

// checkAckedOnce checks that an entry is acknowledged at most once, and is not pending afterwards.
func (j *consumerGroupChecker) checkAckedOnce(e *element) {
	var by *Op
	for _, op := range j.acks[e] {
		if op.Outcome != Answered || int(op.Reply.Int) < len(op.Args[3:]) {
			continue // the XACK may not have acknowledged this particular entry
		}
		if by != nil {
			j.wrong(e, "acknowledged twice:\n    %s\n    %s", by, op)
		}
		by = op
		for _, h := range j.pending[e] {
			if h.Call > op.Return {
				j.wrong(e, "pending after it was acknowledged:\n    %s\n    %s", op, h.Op)
				break
			}
		}
	}
}

// mayHave reports whether stream entry e can belong to the consumer for which a reply lists it as pending.
func (j *consumerGroupChecker) mayHave(e *element, shown pendingReply) bool {
	var last time.Duration // lower bound on when e was last assigned to a different consumer
	for _, h := range j.pending[e] {
		if assigns(h.Args) && h.consumer != shown.consumer && h.Return < shown.Call {
			last = max(last, h.Call)
		}
	}
	return slices.ContainsFunc(j.unknown, func(op *Op) bool {
		return consumerOf(op.Args) == shown.consumer && op.Call < shown.Return
	}) ||
		slices.ContainsFunc(j.pending[e], func(h pendingReply) bool {
			return assigns(h.Args) && h.consumer == shown.consumer && h.Call < shown.Return && h.Return > last
		})
}

// certainlyPending reports whether e was pending when op executed: it was pending before, and no operation
// other than op can have acknowledged it.
func (j *consumerGroupChecker) certainlyPending(e *element, op *Op) bool {
	return slices.ContainsFunc(j.pending[e], func(h pendingReply) bool { return h.Return < op.Call }) &&
		!slices.ContainsFunc(j.acks[e], func(ack *Op) bool {
			return ack != op && ack.Call < op.Return && (ack.Outcome == Unknown || ack.Reply.Int > 0)
		})
}

// checkAckCount checks that the reply to XACK counts every entry that was pending.
func (j *consumerGroupChecker) checkAckCount(op *Op) {
	least := 0
	for _, id := range op.Args[3:] {
		if e := j.ids[parseID(id)]; e != nil && j.certainlyPending(e, op) {
			least++
		}
	}
	if int(op.Reply.Int) < least {
		j.wrongReply(op, "XACK counts too few entries: at least %d were pending", least)
	}
}

// checkPendingRead checks that a consumer that reads its pending entries gets all of them.
func (j *consumerGroupChecker) checkPendingRead(op *Op) {
	me := consumerOf(op.Args)
	for _, e := range j.sorted {
		if !j.certainlyPending(e, op) || slices.ContainsFunc(j.pending[e], func(h pendingReply) bool { return h.Op == op }) {
			continue
		}
		others := func(h pendingReply) bool { return h.consumer != me && h.Call < op.Return }
		claims := func(o *Op) bool { return consumerOf(o.Args) != me && o.Call < op.Return }
		if !slices.ContainsFunc(j.pending[e], others) && !slices.ContainsFunc(j.unknown, claims) {
			j.wrong(e, "missing from the pending entries of %s: %s", me, op)
		}
	}
}

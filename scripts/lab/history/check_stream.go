package history

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
)

// streamChecker checks a stream to which each value is added once and from which nothing is deleted.
// [consumerGroupChecker] checks its consumer group.
//
// An added entry stays. It has one id, which is higher than those of all entries added before. A reply contains
// every requested entry that was certainly present, and a blocked client gets a new entry.
//
// The entries are also checked as the elements of a queue that the consumer group consumes.
type streamChecker struct {
	queueChecker
	ops    []*Op
	ids    map[entryID]*element
	sorted []*element // the stream's entries sorted by value, so that reports are deterministic
}

// isStream reports whether args is a stream command.
func (r commandTable) isStream(args []string) bool { return r.kind(args) == "stream" }

func (c *checker) checkStream(p *partition) partitionResult {
	j := &streamChecker{
		queueChecker: queueChecker{c: c, elements: map[string]*element{}},
		ops:          p.ops,
		ids:          map[entryID]*element{},
	}
	for _, op := range p.ops {
		j.recordPushes(op)
	}
	for _, op := range p.ops {
		j.recordEntries(op)
		if readsNew(op.Args) {
			j.recordDeliveries(op)
		}
	}
	for _, value := range slices.Sorted(maps.Keys(j.elements)) {
		j.sorted = append(j.sorted, j.elements[value])
	}
	j.recordUndelivered()
	j.checkMissing()
	for _, e := range j.sorted {
		j.checkOnce(e)
	}
	j.checkIDOrder()
	for _, op := range p.ops {
		switch name := strings.ToLower(op.Args[0]); {
		case readsNew(op.Args):
			j.checkStarvation(op)
		case name == "xlen":
			j.checkLength(op)
		case name == "xrange", name == "xread":
			j.checkComplete(op)
		}
	}
	newConsumerGroupChecker(j).run()
	return j.verdict(p)
}

// wrongReply reports an operation whose reply is wrong.
func (j *streamChecker) wrongReply(op *Op, format string, args ...any) {
	j.lines = append(j.lines, fmt.Sprintf(format, args...)+"\n    "+op.String())
}

// recordEntries records and validates the entries in a reply.
func (j *streamChecker) recordEntries(op *Op) {
	list := entriesIn(op)
	for i, s := range list {
		if i > 0 && list[i-1].id.compare(s.id) >= 0 {
			j.wrongReply(op, "entries are not in id order")
		}
		e := j.find(s.value)
		switch other := j.ids[s.id]; {
		case e.id != entryID{} && e.id != s.id:
			j.wrong(e, "has two ids, %s and %s", e.id, s.id)
		case other != nil && other != e:
			j.wrong(e, "%s has the same id", other.name)
		case e.push != nil && op.Return < e.push.Call:
			j.wrong(e, "read before it was added: %s", op)
		}
		e.id, e.presentBy, j.ids[s.id] = s.id, min(e.presentBy, op.Return), e
	}
}

// recordUndelivered records the entries that the consumer group may not have delivered. Delivery is in id order, so an
// entry was delivered or lost if a later reply has a higher id, or fewer entries than requested.
func (j *streamChecker) recordUndelivered() {
	for _, e := range j.sorted {
		passed := func(op *Op) bool {
			if !readsNew(op.Args) || op.Outcome != Answered || op.Reply.IsError() || e.presentBy >= op.Call {
				return false
			}
			list := entriesIn(op)
			return len(list) < maxCount(op.Args) || list[len(list)-1].id.compare(e.id) > 0
		}
		if len(e.taken) == 0 && !slices.ContainsFunc(j.ops, passed) {
			e.left = []string{e.key}
		}
	}
}

// checkIDOrder checks that ids increase in real-time order.
func (j *streamChecker) checkIDOrder() {
	var added []*element
	for _, op := range j.ops {
		if !strings.EqualFold(op.Args[0], "xadd") || len(entriesIn(op)) == 0 {
			continue
		}
		e := j.elements[entriesIn(op)[0].value]
		for _, before := range added {
			if before.push.Return < op.Call && before.id.compare(e.id) >= 0 {
				j.wrong(e, "id %s is not above %s, which was added earlier: %s", e.id, before.id, before.push)
				break
			}
		}
		added = append(added, e)
	}
}

// checkLength checks the reply to XLEN.
func (j *streamChecker) checkLength(op *Op) {
	if op.Outcome != Answered || op.Reply.IsError() {
		return
	}
	least, most := 0, 0
	for _, e := range j.sorted {
		if e.presentBy < op.Call {
			least++
		}
		if e.push != nil && e.push.Call < op.Return {
			most++
		}
	}
	if n := int(op.Reply.Int); n < least || n > most {
		j.wrongReply(op, "wrong length, want %d to %d", least, most)
	}
}

// checkComplete checks that the reply to XRANGE or XREAD omits no entry.
func (j *streamChecker) checkComplete(op *Op) {
	answered, timedOut := op.Outcome == Answered && !op.Reply.IsError(), j.timedOut(op)
	if !answered && !timedOut {
		return
	}
	after := parseID(op.Args[len(op.Args)-1])
	limit := math.MaxInt
	if strings.EqualFold(op.Args[0], "xrange") {
		after = parseID(strings.TrimPrefix(op.Args[2], "("))
	}
	if slices.Contains(op.Args, "COUNT") {
		limit = maxCount(op.Args)
	}
	list := entriesIn(op)
	for _, e := range j.sorted {
		switch {
		case e.presentBy == Never, e.id.compare(after) <= 0, len(list) == limit && e.id.compare(list[limit-1].id) > 0:
		case slices.ContainsFunc(list, func(s shownEntry) bool { return s.id == e.id }):
		case answered && e.presentBy < op.Call:
			j.wrong(e, "present with id %s, but missing from a later reply: %s", e.id, op)
		case timedOut && op.Return-max(e.presentBy, op.Call, j.c.o.Stable) > j.c.o.WakeWithin:
			j.wrong(e, "available for %v while this operation stayed blocked: %s", (op.Return - e.presentBy).Round(time.Millisecond), op)
		}
	}
}

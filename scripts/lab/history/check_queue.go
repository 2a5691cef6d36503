package history

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// queueChecker checks keys that are consumed by blocking pops and into which each element is pushed once.
//
// A pushed element is delivered to exactly one client, or is still in a key at the end. It may be missing only
// if it can have been delivered to a client whose connection broke; a client that disconnected before the push
// does not count. An available element must be delivered to a client that is blocked on its key.
//
// Each element is checked on its own, without a search.
type queueChecker struct {
	c            *checker
	elements     map[string]*element
	takers       []*Op // operations with an unknown outcome that may have taken a missing element
	emptyReplies []*Op // blocking operations that returned no element
	lines        []string
}

// element is what the history shows about one element.
type element struct {
	name  string
	key   string // the key to which the element was pushed
	push  *Op    // the operation that pushed the element, or nil if there was none
	taken []*Op  // the operations whose replies delivered the element
	left  []string
	moved bool // true if BLMOVE or BRPOPLPUSH moved the element to the destination list
	// presentBy is the time by which the element was certainly in its key, or Never if unknown.
	presentBy time.Duration
	id        entryID // the entry id, if the element is a stream entry
}

// item is an element with the key to which it was pushed, or from which it was taken.
type item struct{ key, element string }

// isQueue reports whether p contains a blocking command.
func (c *checker) isQueue(p *partition) bool {
	return slices.ContainsFunc(p.ops, func(op *Op) bool { return c.has(op.Args, command.Blocking) })
}

func (c *checker) checkQueue(p *partition) partitionResult {
	j := &queueChecker{c: c, elements: map[string]*element{}}
	for _, op := range p.ops {
		j.recordPushes(op)
	}
	for _, op := range p.ops {
		j.recordDeliveries(op)
	}
	if ended := j.recordRemaining(p); ended {
		j.checkMissing()
	}
	for _, name := range slices.Sorted(maps.Keys(j.elements)) {
		j.checkOnce(j.elements[name])
	}
	for _, op := range p.ops {
		j.checkStarvation(op)
	}
	return j.verdict(p)
}

// verdict returns the violations found as one result.
func (j *queueChecker) verdict(p *partition) partitionResult {
	j.c.mu.Lock()
	j.c.report.Elements += len(j.elements)
	j.c.mu.Unlock()
	if len(j.lines) == 0 {
		return partitionResult{}
	}
	return partitionResult{violation: &Violation{
		Key:  strings.Join(p.keys, " "),
		Why:  fmt.Sprintf("%d queue anomalies (lost, duplicated, phantom or withheld elements)", len(j.lines)),
		Text: strings.Join(j.lines[:min(len(j.lines), maxLines)], "\n") + "\n",
	}}
}

func (j *queueChecker) wrong(e *element, format string, args ...any) {
	line := fmt.Sprintf("%s: %s", e.name, fmt.Sprintf(format, args...))
	if e.push != nil {
		line += "\n    pushed by " + e.push.String()
	}
	for _, op := range e.taken {
		line += "\n    taken by  " + op.String()
	}
	if e.left != nil {
		line += fmt.Sprintf("\n    at the end in %q", e.left)
	}
	j.lines = append(j.lines, line)
}

// recordPushes records the elements that op pushes.
func (j *queueChecker) recordPushes(op *Op) {
	if op.Outcome == Rejected || op.Outcome == Answered && (op.Reply.IsError() || isNil(op.Reply)) {
		return
	}
	for _, i := range pushes(op) {
		e := &element{name: i.element, key: i.key, push: op, presentBy: Never}
		if op.Outcome == Answered {
			e.presentBy = op.Return
		}
		j.elements[i.element] = e
	}
}

// pushes returns the elements that an operation pushes.
func pushes(op *Op) (items []item) {
	for _, args := range op.commands() {
		switch name := strings.ToLower(args[0]); {
		case name == "rpush", name == "lpush":
			for _, e := range args[2:] {
				items = append(items, item{key: args[1], element: e})
			}
		case name == "xadd":
			items = append(items, item{key: args[1], element: args[len(args)-1]})
		case name == "zadd":
			for i := 3; i < len(args); i += 2 {
				items = append(items, item{key: args[1], element: args[i]})
			}
		case shaIn(args) == fillScript.sha:
			keys, argv := scriptArgs(args)
			for i, key := range keys {
				items = append(items, item{key: key, element: argv[i]})
			}
		}
	}
	return items
}

// recordDeliveries records the elements that op delivered to its client.
func (j *queueChecker) recordDeliveries(op *Op) {
	if !j.c.has(op.Args, command.Blocking) {
		return
	}
	if op.Outcome != Answered || op.Reply.IsError() || isNil(op.Reply) {
		j.emptyReplies = append(j.emptyReplies, op)
	}
	if op.Outcome == Unknown {
		j.takers = append(j.takers, slices.Repeat([]*Op{op}, maxCount(op.Args))...)
	}
	if op.Outcome != Answered {
		return
	}
	for _, i := range deliveries(op) {
		e := j.find(i.element)
		e.taken = append(e.taken, op)
		if !slices.Contains(sources(op.Args), i.key) {
			j.wrong(e, "taken from %q, which the command does not name", i.key)
		}
	}
}

func (j *queueChecker) find(name string) *element {
	if j.elements[name] == nil {
		j.elements[name] = &element{name: name, presentBy: Never}
	}
	return j.elements[name]
}

// sources returns the keys from which a blocking command may pop.
func sources(args []string) (keys []string) {
	for _, k := range fsm.ParseBlocking(callOf(args)).Keys {
		keys = append(keys, string(k))
	}
	return keys
}

// maxCount returns the number of elements that a command may return at most.
func maxCount(args []string) int {
	if i := slices.Index(args, "COUNT"); i >= 0 && i+1 < len(args) {
		n, _ := strconv.Atoi(args[i+1])
		return n
	}
	return 1
}

// moves reports whether a blocking command moves the element to another list.
func moves(args []string) bool {
	name := strings.ToLower(args[0])
	return name == "blmove" || name == "brpoplpush"
}

// deliveries returns the elements in the reply to a blocking command.
func deliveries(op *Op) (items []item) {
	v := op.Reply
	switch {
	case isNil(v):
		return nil
	case readsNew(op.Args):
		for _, e := range entriesIn(op) {
			items = append(items, item{key: sources(op.Args)[0], element: e.value})
		}
		return items
	case moves(op.Args):
		return []item{{op.Args[1], v.Str}}
	case len(v.Elems) < 2:
		return []item{{"", textOf("", v)}} // an error or a malformed reply
	}
	key, found := v.Elems[0].Str, v.Elems[1:]
	switch strings.ToLower(op.Args[0]) {
	case "bzpopmin", "bzpopmax":
		found = found[:1]
	case "blmpop":
		found = found[0].Elems
	case "bzmpop":
		var members []resp.Value
		for _, pair := range found[0].Elems {
			members = append(members, pair.Elems[0])
		}
		found = members
	}
	for _, e := range found {
		items = append(items, item{key: key, element: e.Str})
	}
	return items
}

// recordRemaining records the elements left in each key, according to its last full read. It returns false if a
// key was never read.
func (j *queueChecker) recordRemaining(p *partition) bool {
	last := map[string]*Op{}
	for _, op := range p.ops {
		name := strings.ToLower(op.Args[0])
		if (name == "lrange" || name == "zrange" || name == "get") && op.Outcome == Answered {
			last[op.Args[1]] = op
		}
	}
	sinks := map[string]bool{}
	for _, op := range p.ops {
		if moves(op.Args) {
			sinks[op.Args[2]] = true
		}
	}
	for _, key := range p.keys {
		op := last[key]
		if op == nil {
			return false
		}
		found := elements(op.Reply)
		if strings.EqualFold(op.Args[0], "zrange") {
			var members []string
			for pair := range slices.Chunk(found, 2) {
				members = append(members, pair[0])
			}
			found = members
		}
		for _, name := range found {
			e := j.find(name)
			e.left = append(e.left, key)
			e.moved = e.moved || sinks[key]
		}
	}
	return true
}

// checkOnce checks that e was pushed and ended up in at most one place.
func (j *queueChecker) checkOnce(e *element) {
	places := len(e.left)
	for _, op := range e.taken {
		if e.push != nil && op.Return < e.push.Call {
			j.wrong(e, "delivered before it was pushed")
		}
		if !moves(op.Args) {
			places++
		}
	}
	switch {
	case e.push == nil:
		j.wrong(e, "never pushed")
	case len(e.taken) > 1:
		j.wrong(e, "delivered %d times", len(e.taken))
	case places > 1:
		j.wrong(e, "found in %d places", places)
	}
}

// checkMissing reports lost elements: each pushed element that vanished needs its own unanswered pop to explain
// it. It also compares the destination list with the BLMOVE and BRPOPLPUSH calls.
func (j *queueChecker) checkMissing() {
	done := map[*Op]bool{} // pushes known to have executed in full, because one of their elements was seen
	for _, e := range j.elements {
		if e.push != nil && (len(e.taken) > 0 || e.left != nil) {
			done[e.push] = true
		}
	}
	m := matching{by: make([]int, len(j.takers))}
	var wanted []*element
	for _, name := range slices.Sorted(maps.Keys(j.elements)) {
		e := j.elements[name]
		nowhere := len(e.taken) == 0 && e.left == nil && (e.presentBy < Never || done[e.push])
		moved := slices.ContainsFunc(e.taken, func(op *Op) bool { return moves(op.Args) })
		switch {
		case e.push == nil:
		case moved && !e.moved:
			j.wrong(e, "moved, but missing from the destination list")
		case nowhere, e.moved && len(e.taken) == 0:
			wanted = append(wanted, e)
		}
	}
	for i, e := range wanted {
		m.may = append(m.may, nil)
		for t, op := range j.takers {
			if j.mayHaveTaken(op, e) {
				m.may[i] = append(m.may[i], t)
			}
		}
		if m.place(i) {
			continue
		}
		if e.moved {
			j.wrong(e, "in the destination list, but no operation can have moved it")
		} else {
			j.wrong(e, "lost: no client can have taken it")
		}
		j.listSuspects(e)
	}
	for t, n := range m.by {
		if n > 0 && j.takers[t].Disconnected {
			j.c.mu.Lock()
			j.c.report.LostToDisconnect++
			j.c.mu.Unlock()
		}
	}
}

// maxSuspects limits how many operations are listed as possible takers of a missing element.
const maxSuspects = 12

// listSuspects lists the operations that were blocked on the key of a missing element after its push, and
// returned nothing.
func (j *queueChecker) listSuspects(e *element) {
	shown := 0
	for _, op := range j.emptyReplies {
		if shown < maxSuspects && op.Return >= e.push.Call && slices.Contains(sources(op.Args), e.key) && moves(op.Args) == e.moved {
			j.lines[len(j.lines)-1] += "\n    suspect   " + op.String()
			shown++
		}
	}
}

// mayHaveTaken reports whether op, whose outcome is unknown, can have taken e. A disconnected client can do so
// until its node notices the disconnect.
func (j *queueChecker) mayHaveTaken(op *Op, e *element) bool {
	if !slices.Contains(sources(op.Args), e.key) || moves(op.Args) != e.moved {
		return false
	}
	return !op.Disconnected || slices.Contains(j.c.o.LinkDown, op.Node) || e.push.Call < max(op.Return, j.c.o.Stable)+j.c.o.WakeWithin
}

// matching is a bipartite matching of missing elements to the operations that may have taken them.
type matching struct {
	may [][]int // for each missing element, the indexes of the operations that may have taken it
	by  []int   // for each operation, 1 plus the index of the element matched to it; 0 if unmatched
}

// place reports whether it could match missing element i to an operation, using an augmenting path.
func (m *matching) place(i int) bool {
	seen := map[int]bool{}
	var try func(i int) bool
	try = func(i int) bool {
		for _, t := range m.may[i] {
			if seen[t] {
				continue
			}
			seen[t] = true
			if m.by[t] == 0 || try(m.by[t]-1) {
				m.by[t] = i + 1
				return true
			}
		}
		return false
	}
	return try(i)
}

// timedOut reports whether op blocked without a result until after the faults had ended.
func (j *queueChecker) timedOut(op *Op) bool {
	timedOut := op.Outcome == Answered && isNil(op.Reply) || op.Disconnected
	return j.c.o.Stable > 0 && timedOut && op.Return >= j.c.o.Stable && j.c.has(op.Args, command.Blocking)
}

// checkStarvation reports an element that stayed available, after the faults had ended, while op was blocked on
// its key.
func (j *queueChecker) checkStarvation(op *Op) {
	if !j.timedOut(op) {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(j.elements)) {
		e := j.elements[name]
		if e.presentBy == Never || !slices.Contains(sources(op.Args), e.key) {
			continue
		}
		from := max(e.presentBy, op.Call, j.c.o.Stable)
		to := op.Return
		switch {
		case len(e.taken) > 0:
			to = min(to, e.taken[0].Call)
		case !slices.Contains(e.left, e.key):
			continue
		}
		if to-from > j.c.o.WakeWithin {
			j.wrong(e, "available for %v while this operation stayed blocked: %s", (to - from).Round(time.Millisecond), op)
			return
		}
	}
}

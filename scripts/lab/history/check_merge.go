package history

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"phonond/redisproto/resp"
)

// mergeChecker checks one resource of a [MergeWorkload] by counting events, without a search. Clients merge
// events into the resource's value, its payload. A generation lasts from the first reference until none is
// left; a client then executes (stores) its payload. The guarantees:
//
//   - A generation has one payload, however often it is executed.
//   - No event is in two payloads, or twice in one, except that REF.RETRY gives a payload a new generation.
//   - An acknowledged event is in a payload for which a client has sent REF.DONE, or in the final reads.
//   - An event merged after a recovery is in no generation that a client may have stored before.
//   - No generation is claimed after a later one, which would make the database's guard skip it.
//   - An event is in no payload if all of its merges are known to have had no effect.
//   - A retried merge gets the first reply again.
//
// A reply may come from state that a [Recovery] has lost. It does not bind the cluster, but the client has
// acted on it: it may have executed a payload, or resent an event under a new owner.
type mergeChecker struct {
	merges      map[string][]*Op // the REF.MERGE operations of each event
	events      []string         // all merged events, in call order
	acquires    map[string][]*Op // the REF.ACQUIRE operations of each owner
	generations map[int64]payloadRead
	lost        map[int64]payloadRead  // payloads of generations that ended in state that a recovery may have lost
	claims      map[string]payloadRead // the payload that each token has claimed
	offers      []offer                // the claims that were answered, in call order
	finished    []string               // the tokens of all REF.DONE calls
	retried     map[string]bool        // the generations of all REF.RETRY calls
	open        []payloadRead          // values of the resource that were read while it was still referenced
	seen        map[string]bool        // events that were executed or finally read, even in state that a recovery has lost
	final       *Op                    // the last GET of the resource that was followed by HGETALL of its completions
	violation   *Violation
}

// payloadRead is a value of the resource (a list of merged events) and the first operation that returned it.
type payloadRead struct {
	payload string
	op      *Op
}

// offer is the claim of a generation.
type offer struct {
	generation int64
	op         *Op
}

func (p payloadRead) events() []string {
	return strings.FieldsFunc(p.payload, func(r rune) bool { return r == ',' })
}

// usesPayloads reports whether only clients of a [MergeWorkload] send this command.
func usesPayloads(args []string) bool {
	return isMerge(args) || isReference(args) && slices.Contains(args, "DEFER") || len(args) > 1 && jobCommands[args[0]]
}

var jobCommands = wordSet("REF.CLAIM REF.FAIL REF.RETRY")

// finalPayloadReads returns commands that read all merged events still in the cluster. When a session ends,
// they move from the resource's key to its ".completions" hash, so the key is read first.
func finalPayloadReads(resource string) [][]string {
	return [][]string{cmd("GET", resource), cmd("HGETALL", "phonon_"+resource+".completions")}
}

func (c *checker) checkMerges(p *partition) partitionResult {
	m := &mergeChecker{
		merges:      map[string][]*Op{},
		acquires:    map[string][]*Op{},
		generations: map[int64]payloadRead{},
		seen:        map[string]bool{},
	}
	m.lost = map[int64]payloadRead{}
	m.claims = map[string]payloadRead{}
	m.retried = map[string]bool{}
	var get *Op
	for _, op := range p.ops {
		m.read(op)
		switch {
		case op.Outcome != Answered:
		case op.Args[0] == "GET":
			get = op
		case op.Args[0] == "HGETALL":
			m.final = get
		}
	}
	m.countEvents()
	acknowledged := 0
	for _, event := range m.events {
		if ack := m.acknowledged(event); ack != nil {
			acknowledged++
			m.checkRepeats(event, ack)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report.Events += acknowledged
	if m.violation != nil {
		m.violation.Key = p.keys[0]
	}
	return partitionResult{violation: m.violation}
}

// fail records a violation, unless one has already been recorded.
func (m *mergeChecker) fail(why string, ops ...*Op) {
	if m.violation != nil {
		return
	}
	ops = slices.Clone(ops)
	slices.SortStableFunc(ops, func(a, b *Op) int { return int(a.Call - b.Call) })
	var text strings.Builder
	for _, op := range slices.Compact(ops) {
		fmt.Fprintln(&text, op)
	}
	m.violation = &Violation{Why: why, Text: text.String()}
}

func (m *mergeChecker) failEvent(event, what string, ops ...*Op) {
	m.fail("event "+event+" "+what, slices.Concat(m.merges[event], ops)...)
}

// read records the events that op sent and the payloads that it returned.
func (m *mergeChecker) read(op *Op) {
	v := op.Reply
	if op.Outcome != Answered {
		v = op.OriginalReply
	}
	switch op.Args[0] {
	case "REF.ACQUIRE":
		m.acquires[op.Args[2]] = append(m.acquires[op.Args[2]], op)
	case "REF.MERGE":
		event := op.Args[4][strings.LastIndexByte(op.Args[4], ',')+1:]
		if m.merges[event] == nil {
			m.events = append(m.events, event)
		}
		m.merges[event] = append(m.merges[event], op)
		switch status := mergeStatus(v); {
		case status == "merged" && !isNil(v.Elems[5]):
			m.claimed(v.Elems[4].Int, v.Elems[5].Int, payloadRead{payload: v.Elems[6].Str, op: op})
		case status == "changed":
			m.unfinished(payloadRead{payload: v.Elems[1].Str, op: op})
		case status == "" && op.Outcome == Answered:
			m.fail("REF.MERGE has an invalid reply", op)
		}
	case "REF.RELEASE":
		if op.Outcome == Answered && v.IsError() {
			m.fail("REF.RELEASE has an invalid reply", op)
		}
	case "REF.WAITLAST":
		if len(v.Elems) == 4 {
			m.claimed(v.Elems[1].Int, v.Elems[2].Int, payloadRead{payload: v.Elems[3].Str, op: op})
		}
	case "REF.CLAIM":
		if claimed(v) {
			m.claimed(v.Elems[1].Int, v.Elems[2].Int, payloadRead{payload: v.Elems[4].Str, op: op})
		}
	case "REF.DONE":
		m.finished = append(m.finished, op.Args[2])
	case "REF.RETRY":
		m.retried[op.Args[2]] = true
	case "GET":
		if !v.IsError() {
			m.unfinished(payloadRead{payload: v.Str, op: op})
		}
	case "HGETALL":
		for pair := range slices.Chunk(v.Elems, 2) {
			if number, ok := strings.CutSuffix(pair[0].Str, ".payload"); ok {
				generation, _ := strconv.ParseInt(number, 10, 64)
				m.ended(generation, payloadRead{payload: pair[1].Str, op: op})
				m.see(payloadRead{payload: pair[1].Str, op: op})
			}
		}
	}
}

func (m *mergeChecker) unfinished(p payloadRead) {
	if p.op.Outcome == Answered {
		m.open = append(m.open, p)
	}
}

func (m *mergeChecker) see(p payloadRead) {
	for _, event := range p.events() {
		m.seen[event] = true
	}
}

func (m *mergeChecker) claimed(generation, token int64, p payloadRead) {
	m.claims[strconv.FormatInt(token, 10)] = p
	m.ended(generation, p)
	if p.op.Outcome != Answered {
		return
	}
	for _, earlier := range m.offers {
		if earlier.generation > generation && earlier.op.Return < p.op.Call {
			m.fail(fmt.Sprintf("generation %d was overtaken by generation %d", generation, earlier.generation), earlier.op, p.op)
		}
	}
	m.offers = append(m.offers, offer{generation: generation, op: p.op})
}

func (m *mergeChecker) ended(generation int64, p payloadRead) {
	switch first, known := m.generations[generation]; {
	case p.op.Outcome != Answered:
		m.lost[generation] = p
	case !known:
		m.generations[generation] = p
	case first.payload != p.payload:
		m.fail(fmt.Sprintf("generation %d has two payloads", generation), first.op, p.op)
	}
}

func (m *mergeChecker) countEvents() {
	stored := map[string]*Op{} // for each event, the operation that showed it in a resource's final value
	for _, generation := range slices.Sorted(maps.Keys(m.generations)) {
		p := m.generations[generation]
		m.checkPayload(p)
		for _, event := range p.events() {
			if first := stored[event]; first != nil {
				m.doubled(event, first, p.op)
			}
			if !m.retried[strconv.FormatInt(generation, 10)] {
				stored[event] = p.op
			}
			if lost, ok := m.lost[generation]; ok && !slices.Contains(lost.events(), event) && m.mergedAfter(event, lost.op) {
				m.failEvent(event,
					fmt.Sprintf("was merged into generation %d, which had ended before a recovery", generation),
					lost.op, p.op)
			}
		}
	}
	for _, token := range m.finished {
		m.see(m.claims[token])
	}
	for _, p := range m.open {
		m.checkPayload(p)
		for _, event := range p.events() {
			if first := stored[event]; first != nil && first.Return < p.op.Call {
				m.doubled(event, first, p.op)
			}
		}
		if p.op.Args[0] == "GET" {
			m.see(p)
		}
	}
	for _, event := range m.events {
		if ack := m.acknowledged(event); ack != nil && m.final != nil && ack.Return < m.final.Call && !m.seen[event] {
			m.failEvent(event, "was acknowledged, and is lost", m.final)
		}
	}
}

// mergedAfter reports whether an event was acknowledged, and no merge of it can have taken effect before op returned.
func (m *mergeChecker) mergedAfter(event string, op *Op) bool {
	ack := m.acknowledged(event)
	return ack != nil && ack.Call > op.Return && !slices.ContainsFunc(m.merges[event], func(merge *Op) bool {
		return merge.Outcome == Unknown
	})
}

// checkPayload reports duplicate events in a payload, and events that must not be in it.
func (m *mergeChecker) checkPayload(p payloadRead) {
	has := map[string]bool{}
	for _, event := range p.events() {
		if has[event] {
			m.doubled(event, p.op)
		}
		has[event] = true
		if !slices.ContainsFunc(m.merges[event], func(op *Op) bool { return m.mayHaveMerged(event, op) }) {
			m.failEvent(event, "was reported as not merged, and is in a payload", p.op)
		}
	}
}

func (m *mergeChecker) doubled(event string, ops ...*Op) {
	merges := m.merges[event]
	for i, op := range merges {
		if mergeStatus(op.OriginalReply) == "noref" && i+1 < len(merges) && merges[i+1].Args[2] != op.Args[2] {
			return // the client resent the event under a new owner, after a reply from a state that a recovery lost
		}
	}
	m.failEvent(event, "was merged twice", ops...)
}

// acknowledged returns the first merge of an event that was answered with "merged", or nil.
func (m *mergeChecker) acknowledged(event string) *Op {
	for _, op := range m.merges[event] {
		if op.Outcome == Answered && mergeStatus(op.Reply) == "merged" {
			return op
		}
	}
	return nil
}

// mayHaveMerged reports whether a REF.MERGE can have taken effect. A later "noref" reply (no reference held)
// proves that it did not, unless the owner has acquired another reference since.
func (m *mergeChecker) mayHaveMerged(event string, op *Op) bool {
	if op.Outcome != Unknown {
		return mergeStatus(op.Reply) == "merged"
	}
	owner := op.Args[2]
	return !slices.ContainsFunc(m.merges[event], func(later *Op) bool {
		isRetry := later.Args[2] == owner && later.Call > op.Call
		if !isRetry || mergeStatus(later.Reply) != "noref" || !receiptsCover(later.Reply, later.Return-op.Call) {
			return false
		}
		reacquired := slices.ContainsFunc(m.acquires[owner], func(acquire *Op) bool { return acquire.Call > later.Call })
		return !reacquired
	})
}

// checkRepeats checks that retries after an acknowledgement get the same reply. Only the token and the payload
// may differ.
func (m *mergeChecker) checkRepeats(event string, ack *Op) {
	merges := m.merges[event]
	for _, op := range merges {
		if op.Outcome != Answered || op.Call < ack.Return || op.Args[2] != ack.Args[2] {
			continue
		}
		switch mergeStatus(op.Reply) {
		case "merged":
			if slices.EqualFunc(op.Reply.Elems[1:5], ack.Reply.Elems[1:5], func(a, b resp.Value) bool { return a.Int == b.Int }) {
				continue
			}
		case "noref":
			if !receiptsCover(op.Reply, op.Return-merges[0].Call) {
				continue
			}
		case "":
			continue
		}
		m.failEvent(event, "was acknowledged, and a retry gets another reply")
	}
}

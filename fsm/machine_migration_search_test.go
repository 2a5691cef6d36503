package fsm

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/oplog"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// This file searches a small migration exhaustively. Two real machines hold a string, a resource and a lock. The search
// interleaves the migration's steps in every order with clients' commands and with faults: a change of leader whose
// last command arrives late, a cancellation, and a recovery of either group to any prefix of its log. At most one
// group may serve a key, no write outside a recovery's loss window may be undone, and no update may be stored twice.
//
// The steps are those of package cluster/internal/control/migration, which the simulation tests as it is.

var (
	searchFaults  = flag.Int("search.faults", 1, "the most faults in one history of the exhaustive search")
	searchClients = flag.Int("search.clients", 1, "the most rounds of clients' commands in one history")
)

//test:long
func TestMigrationKeepsItsPromisesInEveryInterleaving(t *testing.T) {
	s := search{t: t, seen: map[uint64]bool{}}
	s.explore(newWorld(t))
	t.Logf("%d states; %d ends were checked, %d of them after a recovery", len(s.seen), s.ends, s.recoveredEnds)
	if s.ends == 0 || *searchFaults > 0 && s.recoveredEnds == 0 {
		t.Error("the search has not reached the end of a migration")
	}
}

type search struct {
	t                   *testing.T
	seen                map[uint64]bool
	ends, recoveredEnds int
}

// violation is the value with which a world panics.
type violation string

// action is a transition between two worlds.
type action struct {
	name    string
	enabled func(w *world) bool
	do      func(w *world)
}

func (s *search) explore(w *world) {
	key := w.fingerprint()
	if s.seen[key] {
		return
	}
	s.seen[key] = true
	for _, a := range searchActions {
		if a.enabled(w) {
			s.explore(s.after(w, a))
		}
	}
	if w.finished() {
		s.after(w, action{name: "store all updates", do: (*world).checkEnd})
		s.ends++
		if w.generation != [2]uint64{} {
			s.recoveredEnds++
		}
	}
}

// after returns the world after an action, and ends the test if that breaks a promise.
func (s *search) after(w *world, a action) *world {
	next := w.copy()
	next.history = append(slices.Clip(w.history), a.name)
	defer func() {
		switch why := recover().(type) {
		case nil:
		case violation:
			s.t.Fatalf("VIOLATION in state %d: %s, after:\n%s", len(s.seen), why, strings.Join(next.history, "\n"))
		default:
			panic(why)
		}
	}()
	a.do(next)
	next.check()
	return next
}

// The two groups, as indexes.
const (
	source = iota
	target
)

var searchGroups = [2]string{"eu", "us"}

// The string "a" has slot 1. The resource "b" and the lock "c" have slot 2. Each slot is a chunk.
var (
	chunkEnds   = [2]int{2, AllSlots}
	searchedRef = resource("b")
)

// searchPlan is "move", or the slot below which the keys stay in the target.
type searchPlan string

func (p searchPlan) Of(key []byte) (from, to string, slot int) {
	slot = 2
	if string(key) == "a" {
		slot = 1
	}
	switch moved, err := strconv.Atoi(string(p)); {
	case err != nil:
		return "eu", "us", slot
	case slot < moved:
		return "us", "us", 0
	}
	return "eu", "eu", 0
}

// The phases of the cluster's metadata. Each of the first three is a migration with that number.
const (
	moving = iota + 1
	halting
	settling
	ended
)

// world is the two groups, the processes that drive the migration, and what clients have been told.
type world struct {
	machines  [2]*machine // shared between worlds until [world.apply] copies them
	owned     [2]bool     // the machine is not shared
	survivors [2]*machine // if not nil, the replica that a recovery will start from; it receives no more entries
	history   []string
	worldState
}

// worldState is the part of a world that its fingerprint includes as it is. Its slices are copy-on-write.
type worldState struct {
	clock           int64
	generation      [2]uint64 // the groups' recovery generations
	faults, clients int       // how many are left

	phase   int
	number  uint64 // of the latest migration
	step    int    // within the phases halting and settling
	moved   int    // the slot below which the keys end up in the target
	token   int64  // see system.Rollback
	allDone bool   // the metadata's leader has seen that the source has cleared all slots
	leader  sourceLeader
	late    message // a command that a deposed leader has sent

	// A source deletes its keys after a timeout, even if no replica outside the target's region has the loads. If the
	// target is then recovered, the keys are lost or outdated, and only their ownership is checked.
	unreplicated, released [2]bool // by chunk
	exposed                bool

	values     []acknowledged // of the string, oldest first; "" for a deletion
	events     []acknowledged // merged into the resource
	stored     []string       // the events in the database
	lastStored int64          // the generation in the database's guard
	tokens     []int64        // of the lock's grants
}

// acknowledged is a write that a client has been told of.
type acknowledged struct {
	value     string
	unsafeIn  int // 1 + the group whose survivor lacks the write, or 0
	mayBeLost bool
}

type message struct {
	to   int
	args []string
}

func newWorld(t *testing.T) *world {
	w := &world{worldState: worldState{
		clock:   1000,
		faults:  *searchFaults,
		clients: *searchClients,
		phase:   moving,
		number:  1,
		moved:   AllSlots,
	}}
	for g, name := range searchGroups {
		cfg := testConfig()
		cfg.Group, cfg.ParsePlan = name, func(text string) (MigrationPlan, error) { return searchPlan(text), nil }
		cfg.OnPanic = func(command string, p any) { t.Fatalf("%s panicked: %v", command, p) }
		w.machines[g], w.owned[g] = newMachine(cfg), true
		w.must(g, SetLevel, strconv.Itoa(feature.Highest))
		w.must(g, "SESSION.PUT", "s@eu", "3600000", "s", "", "client", "", "0")
	}
	for _, process := range []string{"idle", "also idle"} { // so that the node list outlasts generations, and has several parts
		w.must(source, "REF.ACQUIRE", "b", process, "SESSION", "s@eu")
	}
	w.toggleString(source)
	w.merge(source, "MAXAGE", "200")
	w.takeLock(source)
	return w
}

func (w *world) copy() *world {
	next := *w
	next.owned = [2]bool{}
	return &next
}

func (w *world) fingerprint() uint64 {
	h := xxhash.New()
	fmt.Fprint(h, w.worldState)
	for _, m := range slices.Concat(w.machines[:], w.survivors[:]) {
		if m == nil {
			h.WriteString("none")
			continue
		}
		if m.migration != nil {
			fmt.Fprint(h, *m.migration)
		}
		fmt.Fprint(h, m.LastToken(), m.receipts.len(), m.Version(0, searchedRef.nodelist()))
		for block := range (&backup{m}).MigrationBlocks(BackupBlock, keysOf(m, 0, AllSlots)) {
			h.Write(block)
		}
	}
	return h.Sum64()
}

// keysOf returns the keys of a machine in the slots [from, end).
func keysOf(m *machine, from, end int) (keys []KeyName) {
	for key := range m.ks[0].keys.Each {
		if _, _, slot := searchPlan("move").Of([]byte(key)); from <= slot && slot < end {
			keys = append(keys, KeyName{0, key})
		}
	}
	return keys
}

func (w *world) fail(format string, args ...any) { panic(violation(fmt.Sprintf(format, args...))) }

// apply applies an entry with one command, or with none, to a group.
func (w *world) apply(g int, args ...string) resp.Value {
	if !w.owned[g] {
		w.machines[g], w.owned[g] = w.machines[g].Preview().(*machine), true
	}
	m := w.machines[g]
	e := &oplog.Entry{Epoch: m.Epoch(), Term: 1, Stamp: w.clock, Wall: testWall + w.clock}
	e.Allowance = ampleAllowance(m.level)
	if args != nil {
		e.Requests = []oplog.Request{{Kind: oplog.FromLeader, Calls: Call(args...)}}
	}
	outcomes, err := m.Apply(m.Index()+1, 1, e)
	if err != nil || args == nil {
		return resp.Value{}
	}
	return outcomes[0].Replies[0]
}

func (w *world) must(g int, args ...string) resp.Value {
	reply := w.apply(g, args...)
	if reply.IsError() || reply.Kind == resp.None {
		w.fail("%s in group %s: %s", args[0], searchGroups[g], show(reply))
	}
	return reply
}

func (w *world) read(g int, args ...string) resp.Value { return w.machines[g].Read(Call(args...)[0]) }

// owner returns the group that serves a key to a node that knows of the latest migration.
func (w *world) owner(key string) (g int, ok bool) {
	inSource := w.machines[source].Serves([]byte(key))
	inTarget := w.machines[target].migration != nil && w.machines[target].Serves([]byte(key))
	if inSource && inTarget {
		w.fail("both groups serve %s", key)
	}
	if inTarget {
		return target, true
	}
	return source, inSource
}

var searchActions = slices.Concat([]action{
	{"the source's leader takes a step", func(w *world) bool { return w.phase == moving && !w.leader.done() }, (*world).stepLeader},
	{"the metadata's leader takes a step", func(w *world) bool {
		return w.phase != ended && (w.phase != moving || w.allDone)
	}, (*world).stepMetadata},
	{"a recovered group learns that the migration has ended", func(w *world) bool {
		return w.phase == ended && !w.finished()
	}, (*world).resolveRecovered},
	{"a deposed leader's command arrives", func(w *world) bool { return w.late.args != nil }, (*world).deliverLate},

	{"clients write, and merge an update", hasClients, clientRound(false)},
	{"clients write, and store all updates", hasClients, clientRound(true)},
	{"time passes", hasClients, (*world).tick},
	{"a flush reaches only the target", func(w *world) bool { return hasClients(w) && w.targetIsEmpty() }, (*world).flushTarget},

	{"the source elects another leader", func(w *world) bool {
		return w.faults > 0 && w.phase == moving && w.leader.step > 0
	}, (*world).changeLeader},
	{"an operator cancels the migration", func(w *world) bool { return w.faults > 0 && w.phase == moving }, (*world).cancel},
}, recoveryActions(source), recoveryActions(target))

func recoveryActions(g int) []action {
	return []action{{
		"the survivor of " + searchGroups[g] + " falls behind",
		func(w *world) bool { return w.faults > 0 && w.survivors[g] == nil },
		func(w *world) { w.faults, w.survivors[g] = w.faults-1, w.machines[g] },
	}, {
		searchGroups[g] + " is recovered",
		func(w *world) bool { return w.survivors[g] != nil },
		func(w *world) { w.recoverGroup(g) },
	}}
}

// Clients.

func hasClients(w *world) bool { return w.clients > 0 }

// clientRound uses each key that a group serves.
func clientRound(stores bool) func(w *world) {
	return func(w *world) {
		w.clients--
		if g, ok := w.owner("a"); ok {
			w.toggleString(g)
		}
		g, ok := w.owner("b")
		switch {
		case ok && stores:
			w.takeLock(g)
			w.merge(g, "COMPLETE")
			w.store(g)
		case ok:
			w.merge(g)
		}
	}
}

// acknowledge appends a write in group g to a list.
func (w *world) acknowledge(list []acknowledged, g int, value string) []acknowledged {
	write := acknowledged{value: value}
	if w.survivors[g] != nil {
		write.unsafeIn = 1 + g
	}
	return append(slices.Clip(list), write)
}

func (w *world) toggleString(g int) {
	value := ""
	if w.must(g, "DEL", "a").Int == 0 {
		value = fmt.Sprint("value ", len(w.values))
		w.must(g, "SET", "a", value)
	}
	w.values = w.acknowledge(w.values, g, value)
}

func (w *world) merge(g int, options ...string) {
	event, digest := fmt.Sprint("e", len(w.events)), ""
	w.must(g, "REF.ACQUIRE", "b", event, "SESSION", "s@eu")
	payload := w.read(g, "GET", "b").Str
	if payload != "" {
		digest = digestOf(payload)
	}
	reply := w.must(g, append([]string{refTrack, "b", event, digest, payload + " " + event, "NOCLAIM"}, options...)...)
	if reply.Elems[0].Str != "merged" {
		w.fail("the merge of %s got %s", event, show(reply))
	}
	w.events = w.acknowledge(w.events, g, event)
}

// store writes all completions to a database whose guard skips the generations up to the last one stored.
func (w *world) store(g int) {
	for {
		claim := w.must(g, "REF.CLAIM", "b", "worker", "SESSION", "s@eu").Elems
		if claim[0].Str != "claimed" {
			return
		}
		if generation := claim[1].Int; generation > w.lastStored {
			w.lastStored, w.stored = generation, slices.Concat(w.stored, strings.Fields(claim[4].Str))
		}
		w.must(g, "REF.DONE", "b", fmt.Sprint(claim[2].Int))
	}
}

func (w *world) takeLock(g int) {
	w.must(g, "DEL", "c")
	token := w.must(g, "LOCK.ACQUIRE", "c", "owner", "3600000").Elems[0].Int
	if len(w.tokens) > 0 && token <= slices.Max(w.tokens) {
		w.fail("fencing token %d follows %d", token, w.tokens)
	}
	w.tokens = append(slices.Clip(w.tokens), token)
}

// tick makes the resource's timer fire.
func (w *world) tick() {
	w.clients--
	w.clock += 2 * timerRetry
	w.apply(source)
	w.apply(target)
}

func (w *world) targetIsEmpty() bool {
	m := w.machines[target]
	return m.migration != nil && !m.Serves([]byte("a")) && !m.Serves([]byte("b")) && m.Misrouted(Call("FLUSHALL")) == nil
}

func (w *world) flushTarget() {
	w.clients--
	w.must(target, "FLUSHALL")
	w.leader.disturbed = true
}

// The source's leader.

// The steps of the source's leader. Those from closing to clearing are repeated for each chunk.
const (
	beginning = iota
	attempting
	confirming
	closing
	loading
	opening
	clearingSome
	clearing
)

type sourceLeader struct {
	step      int
	chunk     int
	names     [2]string // of its attempt, by the group that gets the command
	next      message   // its next command
	loads     [][]string
	version   []string // for move.open
	keys      []KeyName
	disturbed bool // something has happened that may rightly make a command fail
}

func (l *sourceLeader) done() bool { return l.chunk == len(chunkEnds) }

// stepLeader executes the leader's next command, and prepares the one after it.
func (w *world) stepLeader() {
	l := &w.leader
	if l.step == beginning {
		w.beginAttempt()
		return
	}
	w.history[len(w.history)-1] += fmt.Sprintf(": %.20q", l.next.args)
	reply := w.deliver(l.next)
	if reply.IsError() {
		if !l.disturbed {
			w.fail("the migration does not get on: %s", reply.Str)
		}
		*l = sourceLeader{}
		return
	}
	clear := func(slot string, keys []KeyName) message {
		return message{source, withKeys([]string{"move.clear", l.names[source], slot, "0"}, keys)}
	}
	switch end := strconv.Itoa(chunkEnds[l.chunk]); l.step {
	case attempting:
		l.step, l.next = confirming, message{source, []string{MoveConfirm, l.names[source], fmt.Sprint(reply.Int)}}
	case confirming:
		w.beginChunk()
	case closing:
		w.prepareLoads(reply.Int)
		w.nextLoad(resp.Value{})
	case loading:
		w.nextLoad(reply)
	case opening:
		w.released[l.chunk] = true
		l.step, l.next = clearingSome, clear("0", l.keys[:len(l.keys)/2])
		if len(l.keys) < 2 {
			l.step, l.next = clearing, clear(end, l.keys)
		}
	case clearingSome:
		l.step, l.next = clearing, clear(end, l.keys[len(l.keys)/2:])
	case clearing:
		l.chunk++
		w.beginChunk()
	}
}

func withKeys(args []string, keys []KeyName) []string {
	for _, k := range keys {
		args = append(args, k.Key)
	}
	return args
}

// deliver executes a command of a source's leader.
func (w *world) deliver(m message) resp.Value {
	before := w.machines[m.to].version
	reply := w.apply(m.to, m.args...)
	if m.to != target || m.args[0] == "move.open" || w.survivors[target] == nil || w.machines[target].version == before {
		return reply
	}
	for chunk, end := range chunkEnds { // the survivor lacks a load, or the removal of one
		if w.machines[target].migration.openedFrom("eu") < end {
			w.unreplicated[chunk] = true
			if m.args[0] != MoveAttempt {
				break
			}
		}
	}
	return reply
}

// beginAttempt also does the work of the target's leader, which has no keys to send.
func (w *world) beginAttempt() {
	name := func(from, to int) string {
		return Attempt{1, searchGroups[from], w.generation[from], w.generation[to]}.String()
	}
	all := strconv.Itoa(AllSlots)
	w.must(source, "move.begin", "1", "move")
	w.must(target, "move.begin", "1", "move")
	w.must(source, MoveAttempt, name(target, source), "0", "0")
	w.must(target, MoveConfirm, name(target, target), "0")
	w.must(target, "move.close", name(target, target), all)
	w.must(source, "move.open", name(target, source), "us", all)
	w.must(target, "move.clear", name(target, target), all, "0")

	at := w.machines[source].migration
	w.leader = sourceLeader{step: attempting, names: [2]string{name(source, source), name(source, target)}}
	cleared, closed := strconv.Itoa(max(at.cleared, at.released)), strconv.Itoa(at.closed)
	w.leader.next = message{target, []string{MoveAttempt, w.leader.names[target], cleared, closed}}
	if at.recovered() {
		w.leader.next.args = append(w.leader.next.args, "RECOVERED")
	}
}

func (w *world) beginChunk() {
	l := &w.leader
	for !l.done() && chunkEnds[l.chunk] <= w.machines[source].Migration().Cleared {
		l.chunk++
	}
	if l.done() {
		w.allDone, l.next = true, message{}
		return
	}
	l.step, l.next = closing, message{source, []string{"move.close", l.names[source], strconv.Itoa(chunkEnds[l.chunk])}}
}

// prepareLoads sends the node list in parts, and the other keys together.
func (w *world) prepareLoads(token int64) {
	l, state := &w.leader, w.machines[source].Backup()
	l.keys, l.loads, l.version = keysOf(w.machines[source], chunkEnds[0]*l.chunk, chunkEnds[l.chunk]), nil, nil
	w.must(target, RaiseTokens, fmt.Sprint(token))
	nodelist := KeyName{0, string(searchedRef.nodelist())}
	if slices.Contains(l.keys, nodelist) {
		for block := range state.MigrationBlocks(1, []KeyName{nodelist}) {
			l.loads = append(l.loads, []string{MovePart, l.names[target], "0", nodelist.Key, string(block)})
		}
	}
	others := slices.DeleteFunc(slices.Clone(l.keys), func(k KeyName) bool { return k == nodelist })
	for block := range state.MigrationBlocks(BackupBlock, others) {
		l.loads = append(l.loads, []string{MoveLoad, l.names[target], string(block)})
	}
}

func (w *world) nextLoad(reply resp.Value) {
	l := &w.leader
	if l.next.args[0] == MovePart {
		l.version = []string{fmt.Sprint(reply.Int)}
	}
	if len(l.loads) == 0 {
		l.step, l.next = opening, message{target, []string{"move.open", l.names[target], "eu", strconv.Itoa(chunkEnds[l.chunk])}}
		if l.version != nil {
			l.next.args = append(l.next.args, "0", string(searchedRef.nodelist()), l.version[0])
		}
		return
	}
	l.step, l.next, l.loads = loading, message{target, l.loads[0]}, l.loads[1:]
	if l.next.args[0] == MovePart {
		l.next.args = slices.Concat(l.next.args, l.version)
	}
}

// Faults.

// deposeLeader leaves the leader's next command in flight.
func (w *world) deposeLeader() {
	if w.leader.next.args != nil {
		w.late = w.leader.next
	}
	w.leader = sourceLeader{}
}

func (w *world) changeLeader() {
	w.faults--
	w.deposeLeader()
}

func (w *world) deliverLate() {
	w.history[len(w.history)-1] += fmt.Sprintf(": %.20q", w.late.args)
	w.deliver(w.late)
	w.late, w.leader.disturbed = message{}, true
}

func (w *world) cancel() {
	w.changeLeader()
	w.phase, w.number = halting, halting
}

func (w *world) plan() string {
	if w.phase < settling {
		return "move"
	}
	return strconv.Itoa(w.moved)
}

func (w *world) recoverGroup(g int) {
	w.generation[g] = max(w.generation[source], w.generation[target]) + 1
	latest := LatestMigration{Number: w.number, Began: w.number, Text: w.plan(), Plan: searchPlan(w.plan()), Moving: w.phase < settling}
	if w.phase == halting {
		latest.Began = moving
	}
	m := w.survivors[g].Preview().(*machine)
	wall := testWall + w.clock + 1000*int64(w.generation[g])
	m.BeginEpoch(Recovery{Known: w.machines[1-g].LastToken(), Wall: wall, Generation: w.generation[g], Migration: latest})
	w.machines[g], w.owned[g], w.survivors[g] = m, true, nil

	for _, list := range []*[]acknowledged{&w.values, &w.events} {
		*list = slices.Clone(*list)
		for i, write := range *list {
			if write.unsafeIn == 1+g {
				(*list)[i] = acknowledged{value: write.value, mayBeLost: true}
			}
		}
	}
	if g == target {
		for chunk := range chunkEnds {
			w.exposed = w.exposed || w.unreplicated[chunk] && w.released[chunk]
		}
		w.unreplicated = [2]bool{}
	}
	w.allDone, w.step = false, 0 // the metadata's leader asks again
	w.leader.disturbed = true
	if g == source || w.leader.done() {
		w.deposeLeader()
	}
}

// The metadata's leader.

func (w *world) stepMetadata() {
	w.step++
	switch {
	case w.phase == moving:
		w.phase = ended
	case w.phase == halting && w.step == 1:
		w.must(source, MoveHalt, "2", "move")
	case w.phase == halting && w.step == 2:
		w.moved = 0
		if opened := w.must(target, MoveHalt, "2", "move").Elems; len(opened) > 0 {
			w.moved = int(opened[1].Int)
		}
		w.releaseMoved()
	case w.phase == halting:
		for g := range searchGroups {
			if state := w.read(g, "move.state").Elems; len(state) > 4 {
				w.token = max(w.token, state[4].Int)
			}
		}
		if at := w.machines[source].migration; w.machines[target].migration.recovered() {
			w.moved = max(w.moved, at.cleared, at.released)
		}
		w.phase, w.number, w.step = settling, settling, 0
	case w.step <= len(searchGroups):
		w.settle(w.step - 1)
	default:
		w.phase = ended
	}
}

func (w *world) releaseMoved() {
	for chunk, end := range chunkEnds {
		w.released[chunk] = w.released[chunk] || end <= w.moved
	}
}

func (w *world) settled(g int) bool {
	at := w.machines[g].Migration()
	return at.Number == w.number && at.Text == w.plan() && at.Cleared == AllSlots
}

func (w *world) settle(g int) {
	number := fmt.Sprint(w.number)
	settle := []string{"move.settle", number, w.plan()}
	if w.token != 0 && w.machines[g].Migration().Number < w.number {
		w.must(g, RaiseTokens, fmt.Sprint(w.token))
		settle = append(settle, "RECOVERED")
	}
	w.must(g, settle...)
	w.must(g, withKeys([]string{"move.clear", number, strconv.Itoa(AllSlots), "0"}, w.machines[g].Backup().OrphanedKeys(100))...)
}

func (w *world) resolveRecovered() {
	for g := range searchGroups {
		if w.generation[g] != 0 && !w.settled(g) {
			w.settle(g)
			return
		}
	}
}

func (w *world) finished() bool {
	return w.phase == ended && (w.generation[source] == 0 || w.settled(source)) && (w.generation[target] == 0 || w.settled(target))
}

// The promises.

// check checks what holds in every state.
func (w *world) check() {
	g, served := w.owner("a")
	lockGroup, lockServed := w.owner("c")
	if w.exposed {
		return
	}
	if served {
		value, current := w.read(g, "GET", "a").Str, false
		for _, write := range slices.Backward(w.values) {
			current = current || write.value == value
			if !write.mayBeLost {
				break
			}
		}
		if !current {
			w.fail("the string is %q, but clients have written %+v", value, w.values)
		}
	}
	for _, token := range w.tokens[:len(w.tokens)-1] {
		if lockServed && w.read(lockGroup, "LOCK.CHECK", "c", fmt.Sprint(token)).Int != 0 {
			w.fail("the lock confirms token %d, but has been granted with %d", token, w.tokens)
		}
	}
	if sorted := slices.Sorted(slices.Values(w.stored)); len(slices.Compact(sorted)) != len(w.stored) {
		w.fail("an update was stored twice: %q", w.stored)
	}
}

// checkEnd checks that each key is in its group and no other, and that every acknowledged update gets stored.
func (w *world) checkEnd() {
	for g, m := range w.machines {
		if orphans := m.Backup().OrphanedKeys(1); len(orphans) > 0 {
			w.fail("group %s keeps %s, which it does not own", searchGroups[g], orphans[0].Key)
		}
	}
	for _, key := range []string{"a", "b", "c"} {
		want, _, _ := searchPlan(w.plan()).Of([]byte(key))
		if g, ok := w.owner(key); !ok || searchGroups[g] != want {
			w.fail("group %s does not serve %s", want, key)
		}
	}
	if w.exposed {
		return
	}
	g, _ := w.owner("b")
	w.takeLock(g)
	w.merge(g, "COMPLETE")
	w.store(g)
	for _, event := range w.events {
		if !event.mayBeLost && !slices.Contains(w.stored, event.value) {
			w.fail("update %s was acknowledged, but the database has only %q", event.value, w.stored)
		}
	}
}

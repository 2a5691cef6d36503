// Package witness checks the replies that clients get against the log, so it needs no model of any command.
//
// A shadow state machine applies each committed entry, and keeps every state. Where a leader has logged something
// other than the client's request, such as a script's effects, the original runs on a copy of the state, and both must
// agree (reference.go). A client's reply must then be the logged one, or else the shadow's in some state between call
// and return (client.go). waiters.go checks that blocked calls are served, and in order. quorum.go checks that leaders
// confirm their reads, and migration.go what spans several groups.
//
// These rules must hold:
//
//   - A command in the log was applied once, and its client got the reply that applying it produced. A rejected command
//     was never applied.
//   - Any other reply, such as that to a read, is one that the shadow gives in some state between the call and its
//     return. Since the command is not in the log, it must also change nothing in that state.
//   - A leader never answers a read, or reports a conflict or a timeout, from an outdated state. It must have applied
//     an entry since the request arrived, or a quorum must have answered heartbeats that were sent since then. A lease
//     counts only until the first of a quorum's grants can have ended.
//   - A leader never validates a request against a key version that existed only in a fork, its uncommitted copy of the
//     state.
//   - A connection's commands keep their order. EXEC succeeds only in an entry that finds the watched keys unchanged. A
//     message that a script publishes arrives at most once.
//   - A session lives for at least its TTL after its last keep-alive, whether a client or a node has sent that.
//   - The target of a migration opens exactly the keys that its source has closed. A flush or SWAPDB reaches every key,
//     and KEYS lists each once.
//   - A waiter that can be served is served. No lock command overtakes one that has waited for half a second.
//   - A refusal must have applied nothing. OOM, MISCONF and CROSSSLOT also need a cause among
//     the run's faults or the command's keys.
package witness

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/fsm/lineage"
	"phonond/fsm/lua"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Config configures a [Witness].
type Config struct {
	Now       func() time.Duration
	Report    func(format string, args ...any) // receives the violations
	Scripts   map[string]string                // the Lua source for each SHA1 and function name that clients use
	Steps     int64                            // the nodes' limit on the steps of a script
	Staleness time.Duration                    // the bound for READONLY connections
	Owners    map[string]string                // the group of each hash tag that clients use, before any migration
	Migrates  bool                             // keys may migrate, and their placement rules change
	Migrating func() bool                      // reports whether the metadata has a migration, which groups may have yet to begin
	Lost      func(node string) bool           // reports whether a node may not know of a recovery yet
	Cluster   lineage.Cluster                  // what the nodes append to the calls that need it
	// Which faults the run has. Only they excuse the refusals that they cause.
	HoldsUpgrade, LacksMemory, LacksDisk, LimitsReplies bool
	// Route returns the group that owns a key according to a node, or "" if the node is down.
	Route func(node string, key []byte) string
	// FollowRecoveries returns a function that describes the recoveries of which a node has learned since this call.
	FollowRecoveries func(node string) func() Recoveries
}

// Recoveries is the result of [Config.FollowRecoveries].
type Recoveries struct {
	Groups   []string
	Migrated bool // a migration was running at one of them, or has begun since
}

// Witness observes all replicas of the data groups, and all clients. It is safe for concurrent use.
type Witness struct {
	Config
	lua *lua.Engine

	mu       sync.Mutex
	groups   map[string]*shadow
	requests map[requestID]*request
	ops      map[string]*op // the latest operation with each [identity]
	attempts []*attempt
	messages map[string]int // how often the shadow has published each message
	counts   map[string]int
	closed   map[handoff]*state // the source's state when it ceased to serve the keys
}

// shadow holds the states of a group. They form a tree, because a recovery can apply uncommitted entries.
type shadow struct {
	name       string
	states     []*state
	byDigest   map[Digest]*state
	keptAlive  map[incarnation]time.Duration // when the last acknowledged keep-alive of each session arrived
	generation int                           // the number of recoveries
	recovered  time.Duration                 // when the last one happened
	steps      []step                        // the calls of the entry being applied
}

// incarnation identifies one of the sessions with an id, or with the number 0 any of them.
type incarnation struct {
	id     string
	number int64
}

// Digest identifies a state of a group.
type Digest struct{ Epoch, Sum uint64 }

// state is the shadow after one entry. It can be read from when any replica has it, until a leader has a later one.
type state struct {
	fsm.Machine
	shadow       *shadow
	parent, next *state
	generation   int
	since, until time.Duration // until is 0 for the latest state
	named        named         // by the entry that led to the state
}

// step is a call of a logged request, with the state before it.
type step struct {
	logged *oplog.Request
	call   int
	before fsm.Fork
}

type requestID struct {
	group         string
	proposer, seq uint64
}

// request is a request as its node first sent it.
type request struct {
	oplog.Request
	sent   time.Duration
	logged bool  // an entry has carried it
	ops    []*op // for each call, the operation that it belongs to, or nil
}

// New returns a witness for a cluster that has not started yet.
func New(c Config) *Witness {
	return &Witness{
		Config:   c,
		lua:      lua.New(lua.Limits{Steps: c.Steps, Time: time.Hour}),
		groups:   map[string]*shadow{},
		requests: map[requestID]*request{},
		ops:      map[string]*op{},
		messages: map[string]int{},
		counts:   map[string]int{},
		closed:   map[handoff]*state{},
	}
}

// Counts returns the number of operations, by how they were checked. Call it after the run.
func (w *Witness) Counts() map[string]int { return w.counts }

// Replica is the witness's view of one run of a replica.
type Replica struct {
	*Witness
	shadow  *shadow
	name    string
	latest  *state
	chunks  bool // small requests are chunked
	machine fsm.Config

	isQuorum  func(agrees func(voter string) bool) bool
	heard     map[string]confirmation // by voter
	appliedAt time.Duration           // when the replica last applied an entry
}

// Replica returns the observer for a replica that is about to be opened. isQuorum reports whether the voters
// that agree are a quorum of its group.
func (w *Witness) Replica(c *group.Config, isQuorum func(agrees func(voter string) bool) bool) *Replica {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.groups[c.Name] == nil {
		w.groups[c.Name] = &shadow{
			name:      c.Name,
			byDigest:  map[Digest]*state{},
			keptAlive: map[incarnation]time.Duration{},
		}
	}
	g, m := w.groups[c.Name], c.Machine
	r := &Replica{
		Witness:  w,
		shadow:   g,
		name:     c.Replica,
		chunks:   c.Limits.EntryBytes > 0,
		isQuorum: isQuorum,
		heard:    map[string]confirmation{},
	}
	r.machine = fsm.Config{
		Group:          m.Group,
		Seed:           m.Seed,
		Table:          m.Table,
		ParsePlan:      m.ParsePlan,
		Tag:            m.Tag,
		Expiries:       m.Expiries,
		ReadReplyBytes: m.ReadReplyBytes,
		ProposerIdle:   m.ProposerIdle,
		ReceiptTTL:     m.ReceiptTTL,
		MinBackoff:     m.MinBackoff,
		Executing: func(r *oplog.Request, i int, s fsm.Fork) {
			runsScript := r.Kind == oplog.Run && table.Lookup(r.Calls[i].Args).RunsScript()
			startsTransaction := i == 0 && (r.Kind == oplog.Exec || r.Kind == oplog.Effects)
			if runsScript || startsTransaction {
				g.steps = append(g.steps, step{logged: r, call: i, before: s.Copy()})
			}
		},
	}
	if len(g.states) == 0 {
		r.add(&state{Machine: fsm.New(r.machine)})
	}
	return r
}

func (r *Replica) add(s *state) {
	s.shadow, s.since = r.shadow, r.Now()
	r.shadow.states, r.shadow.byDigest[Digest{Epoch: s.Epoch(), Sum: s.Digest()}] = append(r.shadow.states, s), s
}

// Recovered implements [group.Tracer].
func (r *Replica) Recovered(s fsm.Snapshot) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var b bytes.Buffer
	_, _ = s.WriteTo(&b) // Restore rejects an incomplete snapshot
	m, err := fsm.Restore(r.machine, &b)
	if err != nil {
		panic(err)
	}
	r.shadow.generation, r.shadow.recovered = r.shadow.generation+1, r.Now()
	r.add(&state{Machine: m, generation: r.shadow.generation})
}

// Submitted implements [group.Tracer].
func (r *Replica) Submitted(q groupapi.Request) (answered func(error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	original, _, _ := oplog.DecodeRequest(bytes.Clone(q.Encoded)) // a read stays empty
	if q.Wait != nil {
		original = oplog.Request{Kind: oplog.Wait, ProposerID: q.Wait.ProposerID, Seq: q.Wait.Seq}
		original.Calls, _, _ = oplog.DecodeCalls(oplog.AppendCalls(nil, []command.Call{q.Wait.Call.Call}))
	}
	id := requestID{group: r.shadow.name, proposer: original.ProposerID, seq: original.Seq}
	if r.requests[id] == nil && len(original.Calls) > 0 {
		ops := make([]*op, len(original.Calls))
		for i := range original.Calls {
			original.Calls[i].Spec = table.Lookup(original.Calls[i].Args)
			if original.Kind != oplog.Exec {
				ops[i] = r.ops[identity(id.group, original.Calls[i])]
			}
		}
		if original.Kind == oplog.Exec {
			ops[0] = r.ops["MULTI "+identity("", original.Calls...)]
		}
		r.requests[id] = &request{Request: original, sent: r.Now(), logged: false, ops: ops}
	}
	a, from := &attempt{request: r.requests[id], replica: r}, r.Now()
	if q.Wait != nil {
		a.call, a.since, r.attempts = fsm.ParseBlocking(a.Calls[0]), r.Now()-time.Since(q.Wait.Since), append(r.attempts, a)
	}
	var sessions []incarnation
	for _, c := range q.Calls {
		if c.Spec.Has(command.KeepAlive) {
			id, number := fsm.KeptAlive(c)
			sessions = append(sessions, incarnation{id: id, number: number})
		}
	}
	// A read, a conflict and a timeout must come from a confirmed state, even if a stale one gives the same reply.
	return func(err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		a.answered = r.Now()
		if q.Wait != nil && a.ops[0] != nil && !a.logged && err == groupapi.ErrCancelled {
			a.ops[0].staleTimeout = r.staleness(max(from, a.ops[0].sent+timeoutOf(a.Calls[0])))
		}
		for _, id := range sessions {
			if err == nil {
				r.shadow.keptAlive[id] = from
			}
		}
		if err == nil && q.Encoded == nil && q.Wait == nil || err == groupapi.ErrConflict || err == groupapi.ErrCancelled {
			if a.request != nil && q.Encoded != nil && q.Wait == nil { // an attempt may share the answer of an earlier one
				from = a.request.sent
			}
			if why := r.staleness(from); why != "" {
				r.Report("%s: %s (%v)", why, showCalls(q.Calls), err)
			}
		}
	}
}

// Applied records that e has taken the replica from the state before to m.
func (r *Replica) Applied(before Digest, e *oplog.Entry, m fsm.Position, leads bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	after := Digest{Epoch: m.Epoch(), Sum: m.Digest()}
	r.appliedAt = r.Now()
	if parent := r.shadow.byDigest[before]; parent != nil && r.shadow.byDigest[after] == nil {
		r.apply(parent, e, m)
	}
	s := r.shadow.byDigest[after]
	r.latest = s
	if s == nil {
		r.Report("group %s diverged at index %d: the digest of replica %s is not the shadow's", r.shadow.name, m.Index(), r.name)
	} else if size := m.(fsm.State).DataBytes(); size != s.DataBytes() { // allowances would then stop at different calls
		r.Report("group %s diverged at index %d: replica %s counts %d bytes, the shadow %d", r.shadow.name, m.Index(), r.name, size, s.DataBytes())
	} else if leads {
		for old := s.parent; old != nil && old.until == 0; old = old.parent {
			old.until = r.Now()
		}
		r.checkWakeups(s, e)
	}
}

// apply applies an entry to the shadow, and credits its replies to the clients' operations.
func (r *Replica) apply(parent *state, e *oplog.Entry, at fsm.Position) {
	s := &state{Machine: parent.Preview(), parent: parent, generation: parent.generation, named: namedBy(e)}
	r.shadow.steps = nil
	parent.next = s
	outcomes, err := s.Apply(at.Index(), at.Term(), e)
	if err != nil {
		return
	}
	r.add(s)
	r.checkHandoffs(s, e)
	// A script can have read from an earlier one that is rejected, or runs again for its size. All other versions are the log's.
	if i := slices.IndexFunc(outcomes, func(out fsm.Outcome) bool {
		return out.Status != fsm.Applied
	}); i >= 0 && !r.chunks && outcomes[i].Status != fsm.Void {
		for _, read := range e.Requests[i].Reads {
			if s.StateVersion() < read.Version && read.Version < fsm.Outdated {
				r.Report("dirty read: %v validates version %d of %s, which the log has not assigned", s, read.Version, read.Key)
			}
		}
	}
	for i, out := range outcomes {
		q := r.requests[requestID{group: r.shadow.name, proposer: e.Requests[i].ProposerID, seq: e.Requests[i].Seq}]
		r.checkExpiry(s, e.Requests[i], out.Replies)
		if q != nil {
			q.logged = true
		}
		if q == nil || out.Status != fsm.Applied {
			continue
		}
		replies, _ := fsm.CompletedReplies(out.Replies, false)
		if len(out.Replies) > 0 && out.Replies[0].Kind == resp.None {
			r.counts["postponed requests"]++
		}
		x := execution{position: position{state: s, order: i << 16}, before: parent}
		for _, step := range r.shadow.steps {
			if step.logged.ProposerID == q.ProposerID && step.logged.Seq == q.Seq && step.call < len(replies) {
				watched := step.logged.Reads[max(0, len(step.logged.Reads)-len(q.Reads)):]
				if len(q.Reads) > 0 && !reflect.DeepEqual(watched, q.Reads) {
					r.Report("not serializable: %v applies %s without validating its watched keys", s, showCalls(q.Calls))
				}
				x.before = step.before
				if !r.checkOriginal(s, q, step, replies) {
					return
				}
			}
		}
		if q.Kind == oplog.Exec && len(replies) > 0 {
			replies = []resp.Value{resp.List(replies...)}
		}
		for n, reply := range replies {
			x.order, x.reply = x.order+1, wire(reply)
			if q.ops[n] != nil {
				r.executed(q.ops[n], x)
			}
		}
	}
}

// checkExpiry checks that a leader expires no session within a TTL of an acknowledged keep-alive.
func (r *Replica) checkExpiry(s *state, q oplog.Request, replies []resp.Value) {
	if q.Kind != oplog.FromLeader {
		return
	}
	for i, c := range q.Calls {
		name := string(c.Args[0])
		// SESSION.RETIRE replies 0 if it leaves a later incarnation open.
		retired := name == fsm.SessionRetire && i < len(replies) && !replies[i].IsError() && replies[i].Elems[0].Int == 1
		ends := name == fsm.SessionStop || retired
		if ends && r.shadow.generation == 0 {
			info := s.parent.Read(table.Call("session.show", string(c.Args[1])))
			kept := s.parent.keptAlive(string(c.Args[1]))
			if (s.since - kept).Milliseconds() < info.Field("ttl-ms").Int {
				r.Report("session expired early: %s was kept alive at %v, and ends in %v", c.Args[1], kept, s)
			}
		}
	}
}

// keptAlive returns when the last acknowledged keep-alive arrived for the session that has an id in s.
func (s *state) keptAlive(id string) (at time.Duration) {
	for session := range s.Sessions {
		if session.ID == id {
			at = s.shadow.keptAlive[incarnation{id: id, number: session.Incarnation}]
		}
	}
	return max(at, s.shadow.keptAlive[incarnation{id: id}])
}

// Received checks that a subscriber has got a script's message no more often than the script was applied.
func (w *Witness) Received(node, message string, times int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.counts["messages"]++
	if times > w.messages[message] {
		w.Report("message not in the log: node %s delivered %q %d times, but scripts published it %d times",
			node, message, times, w.messages[message])
	}
}

func (s *state) String() string {
	return fmt.Sprintf("entry %d of group %s (term %d, applied at %v)", s.Index(), s.shadow.name, s.Term(), s.since)
}

func (s *state) descendsFrom(ancestor *state) bool {
	for s != nil && s != ancestor {
		s = s.parent
	}
	return s != nil
}

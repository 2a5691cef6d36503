// Package leadertest gives the tests of a group's components a leader without Raft: a real state machine, to which the
// test applies entries itself.
package leadertest

import (
	"log/slog"
	"strconv"
	"strings"
	"time"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// Proposer is the proposer ID that [New] registers.
const Proposer = 1

// Table holds the commands of the state machine.
var Table = fsm.DataCommands()

// Leader is the lowest floor of a group that is serving requests.
type Leader struct {
	State     applied.State
	Lead      *leadership.Tracker
	Admission *admission.Controller

	// Tests set these fields, which Admission reads.
	Voters     Voters
	Space      status.Space
	MemoryFull bool
	Capacity   groupapi.Capacity
}

// Voters is a Raft configuration. It implements [admission.Raft].
type Voters []string

// Voters returns the names of the voters.
func (v *Voters) Voters() []string { return *v }

// New returns the leader "a" of group "eu", at the highest feature level and with unlimited space. cfg holds the state
// machine's callbacks.
func New(cfg fsm.Config) *Leader {
	l := &Leader{Lead: leadership.NewTracker(unobserved{}), Voters: []string{"a"}, Space: storage.UnlimitedSpace()}
	l.Admission = admission.NewController(admission.Config{
		Replica:    "a",
		State:      &l.State,
		Lead:       l.Lead,
		Log:        slog.New(slog.DiscardHandler),
		Raft:       &l.Voters,
		Space:      func() status.Space { return l.Space },
		MemoryFull: func() bool { return l.MemoryFull },
		Capacity:   func() groupapi.Capacity { return l.Capacity },
	})
	cfg.Group = "eu"
	cfg.Table = Table
	l.State.Replace(fsm.New(cfg))
	l.Lead.Begin(&leadership.Period{Term: 1, Clock: 1, Start: time.Now()})
	l.Do(fsm.SetLevel + " " + strconv.Itoa(feature.Highest))
	l.Apply((&oplog.Request{Kind: oplog.RegisterProposer, ProposerID: Proposer, Node: "a"}).Append(nil))
	return l
}

// unobserved is a [leadership.Observer] that does nothing.
type unobserved struct{}

func (unobserved) PeriodBeginning(*leadership.Period) {}
func (unobserved) PeriodBegun(*leadership.Period)     {}
func (unobserved) PeriodEnded(*leadership.Period)     {}
func (unobserved) LeaderMayHaveChanged()              {}

// Call returns the call for a command line, whose arguments are separated by spaces.
func Call(line string) command.Call { return Table.Call(strings.Fields(line)...) }

// Apply applies an entry with the given encoded requests, at the leader's current time.
func (l *Leader) Apply(requests ...[]byte) []fsm.Outcome {
	m := l.State.Lock()
	header := oplog.Entry{Epoch: m.Epoch(), Term: 1, Stamp: l.Lead.Now(), Wall: time.Now().UnixMilli()}
	e, err := oplog.DecodeEntry(header.AppendEncoded(nil, requests...))
	if err != nil {
		panic(err)
	}
	outcomes, err := m.Apply(m.Index()+1, 1, e)
	if err != nil {
		panic(err)
	}
	l.State.Refresh()
	index := m.Index()
	l.State.Unlock()
	l.State.NoteApplied(index)
	return outcomes
}

// Do applies an entry with one command, and returns its reply.
func (l *Leader) Do(line string) resp.Value {
	r := oplog.Request{Kind: oplog.FromLeader, Calls: []command.Call{Call(line)}}
	return l.Apply(r.Append(nil))[0].Replies[0]
}

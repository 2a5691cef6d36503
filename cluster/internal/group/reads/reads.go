// Package reads makes a group's reads linearizable without writing to the log. The leader's [Reader] confirms its
// leadership with a ReadIndex round, unless it holds a [Lease]. With [Everywhere], followers too serve some keys.
package reads

import (
	"time"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/pacer"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Raft is what reads need to know of the replica's consensus state.
type Raft interface {
	CurrentTerm() uint64
	CommitIndex() uint64
	OtherVoters() []string
}

// Queue is the proposer's queue, which takes the reads that must go through the log.
type Queue interface {
	// AfterNextEntry calls done once an entry that is proposed after the call is applied, or with an error.
	AfterNextEntry(done func(error))
}

// Local executes read-only calls on the applied state, however old that is: see [fsm.Keys.ReadAll].
type Local interface {
	Read(calls []command.Call, claim replybudget.Claim) []resp.Value
}

// Config holds the parts of a group that a [Reader] uses.
type Config struct {
	Raft      Raft
	Peers     groupapi.Peers // if nil, all reads go through the log
	State     *applied.State
	Lead      *leadership.Tracker
	Admission *admission.Controller
	Lease     *Lease
	Queue     Queue
	Local     Local
	// RoundTimeout is how long a ReadIndex round may take before its reads go through the log instead.
	RoundTimeout time.Duration
}

// Reader confirms that a leader's state is recent enough for a linearizable read.
type Reader struct {
	cfg    Config
	rounds rounds
}

// NewReader returns a reader.
func NewReader(cfg Config) *Reader {
	return &Reader{
		cfg:    cfg,
		rounds: rounds{pacer: pacer.Pacer{MinSpacing: minRoundSpacing}, lastConfirmed: map[string]uint64{}},
	}
}

// confirmedRead is permission to serve a linearizable read: see [Reader.Begin].
type confirmedRead struct {
	cfg   *Config
	lead  *leadership.Period // the leadership whose lease must outlast the read; nil if a ReadIndex round confirmed it
	clock bool               // whether the replies depend on the current time
	done  func(groupapi.Result)

	// full is set if keys were due to expire at the cluster clock began, but the disks were too full for that.
	full  error
	began int64
}

// Begin calls done with a deferred read once read-only calls can be served linearizably. Without a valid lease it
// uses [Reader.ReadIndex]. clock is true if the replies depend on the time.
func (r *Reader) Begin(clock bool, done func(groupapi.Result)) {
	lead := r.cfg.Lead.Current()
	next := r.cfg.State.NextDeadline()
	read := &confirmedRead{cfg: &r.cfg, clock: clock, done: done}
	leased := lead != nil && !clock && r.cfg.Lease.Valid(lead)
	if leased && !isOverdue(next, lead) {
		read.lead = lead
		r.cfg.State.WhenApplied(r.cfg.Raft.CommitIndex(), read.confirmed)
		return
	}
	if lead != nil && isOverdue(next, lead) {
		read.full, read.began = r.cfg.Admission.DisksFull(), lead.Now()
	}
	r.ReadIndex(clock, read.confirmed)
}

func (r *confirmedRead) confirmed(err error) {
	if err != nil {
		r.done(groupapi.Result{Err: err})
		return
	}
	r.done(groupapi.Result{Deferred: r})
}

// Read executes read-only calls. It fails with ErrNotLeader if the lease has expired, because a new leader may
// have changed the state.
func (r *confirmedRead) Read(calls []command.Call, claim replybudget.Claim) ([]resp.Value, error) {
	if r.full != nil && r.overdue(calls) {
		return nil, r.full // a nil reply would reveal an expiry that a restart could undo
	}
	replies := r.cfg.Local.Read(calls, claim)
	if r.lead != nil && !r.cfg.Lease.Valid(r.lead) {
		claim.Hold.Refund(resp.Memory(replies))
		return nil, groupapi.ErrNotLeader
	}
	if len(replies) < len(calls) {
		return nil, replybudget.ErrNoRoom
	}
	if r.clock {
		replies = r.cfg.Lead.ExactTimes(calls, replies, false)
	}
	return answer.Confirm(nil).Replies(replies...).Unpack()
}

func (r *confirmedRead) overdue(calls []command.Call) bool {
	m := r.cfg.State.RLock()
	defer r.cfg.State.RUnlock()
	return m.Overdue(calls, r.began)
}

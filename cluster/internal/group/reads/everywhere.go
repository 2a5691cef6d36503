package reads

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/everywhere"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// EverywhereConfig holds the parts of a group that [Everywhere] uses.
type EverywhereConfig struct {
	Replica string
	Raft    *raftshim.Raft
	Peers   groupapi.Peers // may be nil
	State   *applied.State
	Lead    *leadership.Tracker
	Reader  *Reader
	Uptime  func() time.Duration
}

// Everywhere drives the protocol of package everywhere. Every replica holds a read lease, and the leader also grants
// leases and announces write intents.
type Everywhere struct {
	cfg    EverywhereConfig
	holder uint64 // identifies this run of the replica to the leader
	lease  everywhere.Lease
	renew  chan struct{}
}

// NewEverywhere returns a replica's side of the protocol, without a lease.
func NewEverywhere(cfg EverywhereConfig) *Everywhere {
	return &Everywhere{cfg: cfg, holder: rand.Uint64(), renew: make(chan struct{}, 1)}
}

// Renew makes [Everywhere.Run] renew the lease immediately.
func (e *Everywhere) Renew() { tasks.Wake(e.renew) }

// Read serves read-only calls from this replica's state, even on a follower. ok is false unless all
// keys are under a read-everywhere prefix, the replies are linearizable, the applied index has reached the
// argument least, and the logged level [feature.Lowest]. It also returns the epoch and index of that state.
func (e *Everywhere) Read(
	least uint64, calls []command.Call, claim replybudget.Claim,
) (replies []resp.Value, epoch, index uint64, ok bool) {
	if e.cfg.State.Unloaded() {
		return nil, 0, 0, false
	}
	var f fsm.Footprint
	e.cfg.State.ReadFrom(calls, func(m fsm.State) {
		if m.Level() >= feature.Lowest {
			replies, f, ok = m.ReadLocal(calls, claim)
			epoch = m.Epoch()
		}
	})
	return replies, epoch, f.Index, ok && f.Index >= least && e.lease.Allows(e.cfg.Uptime(), f)
}

// renewInterval is how often a replica renews its read lease.
const renewInterval = everywhere.LeaseDuration / 4

// Run keeps renewing this replica's read lease while the group has keys that replicas may read locally, until
// ctx is done.
func (e *Everywhere) Run(ctx context.Context) {
	if e.cfg.Peers == nil {
		return
	}

	again := time.NewTimer(renewInterval)
	defer again.Stop()
	for {
		changed := e.cfg.Lead.Changed()
		if e.cfg.State.Guarded() && !e.lease.Released() {
			e.requestLease()
			again.Reset(renewInterval)
		}
		select {
		case <-again.C:
		case <-changed:
		case <-e.renew:
		case <-ctx.Done():
			return
		}
	}
}

func (e *Everywhere) requestLease() {
	asked := e.cfg.Uptime()
	e.sendToLeader(everywhere.Request{Holder: e.holder, Replica: e.cfg.Replica}, func(answer []byte, _ error) {
		message, _ := everywhere.Parse(answer) // ignore a malformed reply: the next lease renewal retries
		if grant, ok := message.(everywhere.Grant); ok {
			e.lease.ApplyGrant(grant, asked)
		}
	})
}

// releaseTimeout bounds how long a stopping replica waits for the leader to release its read lease.
const releaseTimeout = everywhere.LeaseDuration / 4

// Release permanently stops local reads and notifies the leader, so that writes do not wait for this
// replica.
func (e *Everywhere) Release(ctx context.Context) {
	e.lease.Release()
	if e.cfg.Peers == nil || !e.cfg.State.Guarded() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	release := everywhere.Request{Holder: e.holder, Replica: e.cfg.Replica, Release: true}
	e.sendToLeader(release, func([]byte, error) { cancel() })
	<-ctx.Done()
}

func (e *Everywhere) sendToLeader(r everywhere.Request, done func(answer []byte, err error)) {
	if _, leader := e.cfg.Raft.LeaderWithID(); leader != "" {
		e.send(string(leader), r.Append(nil), done)
	} else {
		done(nil, groupapi.ErrNotLeader)
	}
}

func (e *Everywhere) send(to string, message []byte, done func(answer []byte, err error)) {
	if to == e.cfg.Replica {
		e.Handle(message, done)
	} else {
		e.cfg.Peers.Send(to, message, done)
	}
}

var errUnexpectedMessage = errors.New("unexpected lease message")

// Handle handles a message that another replica sent with [groupapi.Peers.Send]. It does not block.
func (e *Everywhere) Handle(b []byte, done func(answer []byte, err error)) {
	message, err := everywhere.Parse(b)
	if err != nil {
		done(nil, err)
		return
	}
	switch m := message.(type) {
	case everywhere.Announcement:
		e.lease.Learn(m)
		e.cfg.Raft.NotifyCommitted(m.Term, m.Index)
		done(everywhere.AppendAck(nil, e.holder), nil)
	case everywhere.Request:
		e.grantLease(m, done)
	default:
		done(nil, errUnexpectedMessage)
	}
}

// Announce notifies the replicas with read leases of upcoming writes (write intents), until lead ends or ctx is
// done.
func (e *Everywhere) Announce(ctx context.Context, lead *leadership.Period) {
	defer lead.Ledger.Close()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		changed := e.cfg.Lead.Changed()
		if e.cfg.Lead.Current() != lead {
			return
		}
		work := lead.Ledger.Step()
		for _, to := range work.To {
			e.sendAnnouncement(lead, to, work.Announcement, func() {})
		}

		timer.Reset(work.Wait)
		select {
		case <-lead.Ledger.Wake():
		case <-timer.C:
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// sendAnnouncement sends a to one replica, and calls done when the RPC completes or fails.
func (e *Everywhere) sendAnnouncement(lead *leadership.Period, to string, a everywhere.Announcement, done func()) {
	e.send(to, a.Append(nil), func(answer []byte, _ error) {
		if holder, err := everywhere.ParseAck(answer); err == nil {
			lead.Ledger.Ack(holder, a.Seq)
		}
		done()
	})
}

// grantLease handles a replica's request to acquire or release its read lease.
func (e *Everywhere) grantLease(r everywhere.Request, done func(answer []byte, err error)) {
	lead := e.cfg.Lead.Current()
	if lead == nil {
		done(nil, groupapi.ErrNotLeader)
		return
	}
	if r.Release {
		lead.Ledger.Release(r)
		done(nil, nil)
		return
	}

	// Replicas with a read lease use this leader's clock to tell which keys may have expired. Until an entry has
	// recorded that clock, the next leader may continue from an earlier leader's, which may be ahead: see
	// [applied.Clock]. So if there is no such entry yet, make ReadIndex wait for one.
	logged := func() bool { return e.cfg.State.Clock().Logged > lead.Clock }
	e.cfg.Reader.ReadIndex(!logged(), func(err error) {
		if err == nil && (e.cfg.Lead.Current() != lead || !logged()) {
			err = groupapi.ErrNotLeader
		}
		if err != nil {
			done(nil, err)
			return
		}

		grant := func() { done(lead.Ledger.Grant(r, lead.Now()).Append(nil), nil) }
		if a, required := lead.Ledger.Probe(r); required {
			e.sendAnnouncement(lead, r.Replica, a, grant)
		} else {
			grant()
		}
	})
}

package group

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"phonond/cluster/group/everywhere"
	"phonond/cluster/groupapi"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// leaseholder is the replica's side of local reads of everywhere keys: see package everywhere. The leader's
// side is in everywhere_intents.go.
type leaseholder struct {
	id       uint64
	lease    everywhere.Lease
	coverage atomic.Pointer[fsm.EverywhereKeys] // the keys that replicas may read locally; nil if there are none
	renew    chan struct{}                      // signalled to renew the lease immediately
}

func (h *leaseholder) init() { h.id, h.renew = rand.Uint64(), make(chan struct{}, 1) }

// follow refreshes the cached set of locally readable keys after the state has changed. g.mu must be held.
func (h *leaseholder) follow(m fsm.Machine) {
	switch c, old := m.EverywhereKeys(), h.coverage.Load(); {
	case c.Empty():
		if old != nil {
			h.coverage.Store(nil)
		}
	case old == nil || !c.Equal(old):
		h.coverage.Store(new(c))
		signal(h.renew)
	}
}

// guarded reports whether writes in this group must first be announced to the replicas that read locally.
func (h *leaseholder) guarded() bool {
	c := h.coverage.Load()
	return c != nil && c.Guarded()
}

// ReadEverywhere serves read-only calls from this replica's state, even on a follower. ok is false unless all
// keys are under a read-everywhere prefix, the replies are linearizable, and the applied index has reached the
// argument least. It also returns the epoch and index of that state.
func (g *Group) ReadEverywhere(least uint64, calls []command.Call) (replies []resp.Value, epoch, index uint64, ok bool) {
	var f fsm.Footprint
	g.readFrom(calls, func(m fsm.State) {
		replies, f, ok = m.ReadLocal(calls)
		epoch = m.Epoch()
	})
	return replies, epoch, f.Index, ok && f.Index >= least && g.holder.lease.Allows(g.cfg.Uptime(), f)
}

// SetEverywhere returns the command that sets the group's read-everywhere prefixes, or nil if they already
// match.
func (g *Group) SetEverywhere(prefixes []string) []string {
	var c fsm.EverywhereKeys
	g.withMachine(func(m fsm.Machine) { c = m.EverywhereKeys() })
	if c.Guards(prefixes) {
		return nil
	}
	return append([]string{fsm.GuardEverywhere}, prefixes...)
}

// renewLease keeps renewing this replica's read lease while the group has keys that replicas may read locally.
func (g *Group) renewLease() {
	if g.cfg.Peers == nil {
		return
	}
	again := time.NewTimer(everywhere.LeaseDuration / 4)
	defer again.Stop()
	for {
		changed := g.LeaderChanged()
		if g.holder.guarded() && !g.holder.lease.Released() {
			g.requestLease()
			again.Reset(everywhere.LeaseDuration / 4)
		}
		select {
		case <-again.C:
		case <-changed:
		case <-g.holder.renew:
		case <-g.stopped.Done():
			return
		}
	}
}

func (g *Group) requestLease() {
	asked := g.cfg.Uptime()
	g.sendToLeader(everywhere.Request{Holder: g.holder.id, Replica: g.cfg.Replica}, func(answer []byte, _ error) {
		message, _ := everywhere.Parse(answer) // ignore a malformed reply: the next lease renewal retries
		if grant, ok := message.(everywhere.Grant); ok {
			g.holder.lease.ApplyGrant(grant, asked)
		}
	})
}

// releaseTimeout bounds how long a stopping replica waits for the leader to release its read lease.
const releaseTimeout = everywhere.LeaseDuration / 4

// ReleaseLease permanently stops local reads and notifies the leader, so that writes do not wait for this
// replica.
func (g *Group) ReleaseLease(ctx context.Context) {
	g.holder.lease.Release()
	if g.cfg.Peers == nil || !g.holder.guarded() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	g.sendToLeader(everywhere.Request{Holder: g.holder.id, Replica: g.cfg.Replica, Release: true}, func([]byte, error) { cancel() })
	<-ctx.Done()
}

func (g *Group) sendToLeader(r everywhere.Request, done func(answer []byte, err error)) {
	if _, leader := g.raft.LeaderWithID(); leader != "" {
		g.sendLeaseMessage(string(leader), r.Append(nil), done)
	} else {
		done(nil, groupapi.ErrNotLeader)
	}
}

func (g *Group) sendLeaseMessage(to string, message []byte, done func(answer []byte, err error)) {
	if to == g.cfg.Replica {
		g.HandleLeaseMessage(message, done)
	} else {
		g.cfg.Peers.Send(to, message, done)
	}
}

var errUnexpectedMessage = errors.New("unexpected lease message")

// HandleLeaseMessage handles a message that another replica sent with [Peers.Send]. It does not block.
func (g *Group) HandleLeaseMessage(b []byte, done func(answer []byte, err error)) {
	message, err := everywhere.Parse(b)
	if err != nil {
		done(nil, err)
		return
	}
	switch m := message.(type) {
	case everywhere.Announcement:
		g.holder.lease.Learn(m)
		g.raft.NotifyCommitted(m.Term, m.Index)
		done(everywhere.AppendAck(nil, g.holder.id), nil)
	case everywhere.Request:
		g.grantLease(m, done)
	default:
		done(nil, errUnexpectedMessage)
	}
}

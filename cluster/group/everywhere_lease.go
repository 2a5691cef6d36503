package group

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"phonond/cluster/localread/everywhere"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// leaseholder is this replica's part in local reads of covered keys: see package cluster/localread/everywhere. The
// leader's part is in intents.go.
type leaseholder struct {
	id       uint64
	lease    everywhere.Lease
	coverage atomic.Pointer[fsm.EverywhereKeys] // as in the state, nil if it is empty
	renew    chan struct{}                      // has a token when the lease should be renewed at once
}

func (h *leaseholder) init() { h.id, h.renew = rand.Uint64(), make(chan struct{}, 1) }

// follow is called under the group's lock after the state has changed.
func (h *leaseholder) follow(m *fsm.Machine) {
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

// guarded reports whether the group uses leases and intents.
func (h *leaseholder) guarded() bool {
	c := h.coverage.Load()
	return c != nil && c.Guarded()
}

// ReadEverywhere answers reading calls from the state of this replica, if they depend only on covered keys and the
// replies are linearizable. It returns the epoch and index of that state; the index is at least least.
func (g *Group) ReadEverywhere(least uint64, calls []command.Call) (replies []resp.Value, epoch, index uint64, ok bool) {
	var f fsm.Footprint
	g.readFrom(calls, func(m *fsm.Machine) {
		replies, f, ok = m.ReadLocal(calls)
		epoch = m.Epoch()
	})
	return replies, epoch, f.Index, ok && f.Index >= least && g.holder.lease.Allows(g.cfg.Uptime(), f)
}

// SetEverywhere returns the command that makes the group cover the keys with these prefixes and no others, or nil
// if it does.
func (g *Group) SetEverywhere(prefixes []string) []string {
	var c fsm.EverywhereKeys
	g.View(func(m *fsm.Machine) { c = m.EverywhereKeys() })
	if c.Guards(prefixes) {
		return nil
	}
	return append([]string{fsm.GuardEverywhere}, prefixes...)
}

// renewLease keeps a lease while the group has covered keys.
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
		message, _ := everywhere.Parse(answer) // after an error the next renewal tries again
		if grant, ok := message.(everywhere.Grant); ok {
			g.holder.lease.ApplyGrant(grant, asked)
		}
	})
}

// releaseTimeout bounds how long a stopping replica waits for the leader.
const releaseTimeout = everywhere.LeaseDuration / 4

// ReleaseLease ends local reads for good, and tells the leader, so that no write waits for this replica.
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
		done(nil, ErrNotLeader)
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

// HandleLeaseMessage answers a message of another replica. It does not block.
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

package pubsub

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"phonond/cluster/internal/tasks"
)

// The other nodes count this node's subscribers for [omitAfter] when it stops answering. It therefore tells them when it
// stops, and closes its subscribers if they may have given it up.

// Withdraw sends the other nodes an empty table. The node must have closed its clients.
func (b *Broker) Withdraw(ctx context.Context) {
	b.mu.RLock()
	hadSubscribers := b.version > 0
	b.mu.RUnlock()
	if !hadSubscribers || ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	stream := rand.Uint64() | 1
	tasks.Map(b.members(), func(p *peer) (err error) {
		for seq := uint64(0); seq < 2 && err == nil && !b.cfg.Peers.Silent(p.id); seq++ {
			empty := update{node: b.cfg.Peers.Self, stream: stream, seq: seq, more: seq == 0}
			_, err = b.cfg.Peers.CallOnce(ctx, p.id, methodUpdate, appendUpdate(nil, empty))
		}
		return err
	})
}

// closeAfter is how long this node may be silent before it closes its subscribers. It is shorter than [omitAfter], so
// that a subscriber learns that it is gone before another program can conclude that.
const closeAfter = omitAfter - 5*time.Second

// watchOwnSilence closes the subscribers once this process has been suspended, or has heard from no other node, for
// closeAfter. A node that leads a group is not isolated: the others have no vote in it, and may just be off.
func (b *Broker) watchOwnSilence() {
	ticked, heard := b.cfg.Uptime(), b.cfg.Uptime()
	for range tasks.Ticks(b.cfg.Tasks.Ctx, watchInterval) {
		now := b.cfg.Uptime()
		suspended := now-ticked >= closeAfter
		ticked = now
		if b.inContact() {
			heard = now
		}
		if len(b.members()) > 0 && (suspended || now-heard >= closeAfter) {
			heard = now
			b.closeSubscribers("the other nodes may have stopped counting them")
		}
	}
}

// closeSubscribers closes this node's subscribers, which is how Redis tells them that they may have missed messages.
func (b *Broker) closeSubscribers(reason string) {
	if n := b.cfg.Server.Get().CloseSubscribers(); n > 0 {
		b.cfg.Peers.Log.Warn("closed the subscribers, because "+reason, "clients", n)
	}
}

// inContact reports whether this node has just heard from another, leads a group, or has no subscribers to lose.
// It also does if no other node runs.
func (b *Broker) inContact() bool {
	b.mu.RLock()
	idle := b.local.empty()
	b.mu.RUnlock()
	answers := func(p *peer) bool {
		peer := b.cfg.Peers.Peer(p.id)
		peer.Probe()
		return !peer.SilentFor(watchInterval)
	}
	mayRun := func(p *peer) bool { return !b.cfg.Peers.Peer(p.id).Refused() }
	return idle || b.leadsAGroup() || slices.ContainsFunc(b.members(), answers) || !slices.ContainsFunc(b.members(), mayRun)
}

func (b *Broker) leadsAGroup() bool {
	for _, g := range b.cfg.Groups.All() {
		if g.IsLeader() {
			return true
		}
	}
	return false
}

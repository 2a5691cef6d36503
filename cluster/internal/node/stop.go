package node

import (
	"context"
	"sync"
	"time"

	"phonond/cluster/internal/placement"
)

// leaveTimeout bounds the gossip broadcast that announces a shutdown.
const leaveTimeout = time.Second

// Stop shuts the node down gracefully: it transfers leadership of its groups, finishes the commands in
// progress, and closes everything. It returns no later than when ctx is done. The node remains a member of the
// cluster.
func (n *Node) Stop(ctx context.Context) {
	if !n.groups.Running() { // no leadership to transfer
		n.stop(ctx)
		return
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := n.late.gossip.Get().Leave(leaveTimeout); err != nil {
			n.log.Debug("failed to announce the shutdown by gossip", "error", err)
		}
	})
	for _, g := range n.groups.All() {
		wg.Go(func() { g.ReleaseLease(ctx) })
	}
	// After handing over, keep serving until Sentinel clients have had time to switch to the new leader.
	if n.transferLeaderships(ctx) && n.sentinel.AwaitSwitch(ctx) {
		n.transferLeaderships(ctx) // the node may have been elected again meanwhile
	}
	wg.Wait()
	n.stop(ctx)
}

// transferLeaderships tries to give up the leadership of every group, and reports whether it led a region group.
func (n *Node) transferLeaderships(ctx context.Context) (led bool) {
	var wg sync.WaitGroup
	for _, g := range n.groups.All() {
		if g.IsLeader() {
			led = led || g.Name() != placement.System
			wg.Go(func() {
				if err := n.controllers.leader.Transfer(ctx, g, ""); err != nil {
					n.log.Warn("failed to transfer leadership", "group", g.Name(), "error", err)
				}
			})
		}
	}
	wg.Wait()
	return led
}

// Kill stops the node immediately, as in a crash. Commands and entries in flight are abandoned.
func (n *Node) Kill() {
	if n.ports.open.Load() {
		n.late.mux.Get().Close()
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	n.stop(ctx)
}

// stop closes everything that Start opened. The Redis server goes first, because its commands use everything
// else. Raft goes after the peer connections, because its goroutines block until those are closed.
func (n *Node) stop(ctx context.Context) {
	n.tasks.Cancel()
	n.starting.Wait()

	n.stopClients(ctx)
	if r := n.late.router.Get(); r != nil {
		n.broker.Withdraw(ctx)
		n.membership.ReportFinalPosition(ctx)
		r.AbortDetached()
		n.peers.Close()
		r.Sessions.Close()
	}
	n.drain(ctx)

	n.ports.close()
	n.clients.closeHTTP()
	n.tasks.Wait()

	n.commands.backup.Readers.CloseAll()
	n.replicas.Close()
	n.dir.lock.Close()
}

// closeReserve is the part of the shutdown deadline reserved for the steps after client commands have finished.
const closeReserve = time.Second

// stopClients ends all client commands, including blocked ones. It waits for their outcome, so that no element
// is popped for a client that has been disconnected.
func (n *Node) stopClients(ctx context.Context) {
	server := n.late.server.Get()
	if server == nil {
		return
	}
	n.sentinel.Close() // first, so that the clients ask another node for the master
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-closeReserve))
		defer cancel()
	}
	if r := n.late.router.Get(); r != nil {
		defer context.AfterFunc(ctx, r.AbortDetached)()
	}
	server.Shutdown(ctx)
}

// drain waits until no entry is in flight. An entry that cannot reach a quorum (for example on full disks)
// fails only when its leader steps down. So once ctx is done, drain closes the peer connections to force that.
func (n *Node) drain(ctx context.Context) {
	closed := make(chan struct{})
	inTime := context.AfterFunc(ctx, func() {
		defer close(closed)
		if mux := n.late.mux.Get(); mux != nil {
			mux.Close()
		}
	})
	var drains sync.WaitGroup
	for _, g := range n.replicas.Groups() {
		drains.Go(g.Drain)
	}
	drains.Wait()
	if !inTime() { // the function above has started, so wait for it to finish
		<-closed
	}
}

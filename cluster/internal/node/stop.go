package node

import (
	"context"
	"sync"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
)

const (
	// leaveTimeout bounds the gossip broadcast that announces a shutdown.
	leaveTimeout = time.Second
	// reportReserve is the part of the shutdown deadline reserved for the node's last RPCs.
	reportReserve = 500 * time.Millisecond
	// closeReserve is the part reserved for closing the storage.
	closeReserve = 500 * time.Millisecond
	// lastCallsTimeout is how long administrative commands may delay a shutdown. It covers the drain of the clients'
	// connections, and one call to a silent node.
	lastCallsTimeout = time.Second + rpc.Timeout
)

// withReserve returns a context that ends earlier than ctx: by reserve, but by at most a quarter of the time left.
func withReserve(ctx context.Context, reserve time.Duration) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, deadline.Add(-min(reserve, time.Until(deadline)/4)))
}

// Stop shuts the node down gracefully: it transfers leadership of its groups, finishes the commands in
// progress, and closes everything. It returns no later than when ctx is done. The node remains a member of the
// cluster.
func (n *Node) Stop(ctx context.Context) {
	// After the last wait for other nodes, a leader may need one lease timeout to step down: see [Node.drain].
	ctx, cancel := withReserve(ctx, n.replicas.Timing("").Lease+closeReserve)
	defer cancel()
	if n.groups.Running() {
		n.handOver(ctx)
	}
	n.stop(ctx)
}

// handOver announces the shutdown, and gives up the node's read leases and leaderships.
func (n *Node) handOver(ctx context.Context) {
	ctx, cancel := withReserve(ctx, reportReserve)
	defer cancel()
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
	if ctx.Err() != nil || !n.groups.Running() { // no client gets an answer from other nodes, but startup may await one
		n.endCalls()
	}
	giveUp := time.AfterFunc(lastCallsTimeout, n.endCalls)
	n.starting.Wait()

	n.stopClients(ctx)
	giveUp.Stop()
	n.endCalls()
	n.drain(ctx)

	n.ports.close()
	n.clients.closeHTTP()
	n.tasks.Wait()

	n.commands.backup.Readers.CloseAll()
	n.replicas.Close()
	n.dir.lock.Close()
}

// stopClients ends all client commands, including blocked ones. It waits for their outcome, so that no element
// is popped for a client that has been disconnected.
func (n *Node) stopClients(ctx context.Context) {
	server := n.late.server.Get()
	if server == nil {
		return
	}
	n.sentinel.Close() // first, so that the clients ask another node for the master
	ctx, cancel := withReserve(ctx, reportReserve)
	defer cancel()
	defer context.AfterFunc(ctx, n.endCalls)()
	if r := n.late.router.Get(); r != nil {
		defer context.AfterFunc(ctx, r.AbortDetached)()
	}
	server.Shutdown(ctx)
}

// stopRPCs sends the node's last reports, and closes the RPC connections.
func (n *Node) stopRPCs(ctx context.Context) {
	r := n.late.router.Get()
	if r == nil {
		return
	}
	var reports sync.WaitGroup // in parallel, because one silent node can hold either until ctx is done
	reports.Go(func() { n.broker.Withdraw(ctx) })
	reports.Go(func() { n.membership.ReportFinalPosition(ctx) })
	reports.Wait()

	r.AbortDetached()
	n.peers.Close()
	r.Sessions.Close()
}

// drain waits until no RPC or entry is in flight. A TLS close can block on a hung peer, and an entry that cannot reach
// a quorum (for example on full disks) fails only when its leader steps down. So once ctx is done, drain closes the
// peer sockets, which ends both.
func (n *Node) drain(ctx context.Context) {
	closed := make(chan struct{})
	inTime := context.AfterFunc(ctx, func() {
		defer close(closed)
		if mux := n.late.mux.Get(); mux != nil {
			mux.Close()
		}
	})
	n.stopRPCs(ctx)
	var drains sync.WaitGroup
	for _, g := range n.replicas.Groups() {
		drains.Go(g.Drain)
	}
	drains.Wait()
	if !inTime() { // the function above has started, so wait for it to finish
		<-closed
	}
}

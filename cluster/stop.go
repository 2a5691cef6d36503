package cluster

import (
	"context"
	"sync"
	"time"
)

// leaveTimeout is how long a node that stops tries to tell the others.
const leaveTimeout = time.Second

// Stop stops the node: it transfers the leadership of its groups, answers the commands that have
// arrived, and closes everything. It returns when ctx ends at the latest. The node remains a member of
// the cluster.
func (n *Node) Stop(ctx context.Context) {
	if !n.isRunning() { // it leads nothing
		n.stop(ctx)
		return
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := n.gossip.Leave(leaveTimeout); err != nil {
			n.log.Debug("the other nodes have to find out that this one is down", "error", err)
		}
	})
	for _, g := range n.groupsHere() {
		wg.Go(func() { g.ReleaseLease(ctx) })
		if g.IsLeader() {
			wg.Go(func() {
				if err := n.lead.HandOver(ctx, g, ""); err != nil {
					n.log.Warn("could not transfer the leadership", "group", g.Name(), "error", err)
				}
			})
		}
	}
	wg.Wait()
	n.stop(ctx)
}

// Kill stops the node at once, like a crash: it does not finish commands or entries in flight.
func (n *Node) Kill() {
	if n.ports.Load() {
		n.mux.Close()
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	n.stop(ctx)
}

// stop closes all that the start has opened. The server for clients comes first, because its commands
// need the rest. Raft comes after the connections between nodes, because its goroutines wait until
// these are closed.
func (n *Node) stop(ctx context.Context) {
	n.cancel()
	n.starting.Wait()
	n.dismiss(ctx)
	if r := n.router.Load(); r != nil {
		n.membership.TellLast(ctx)
		r.AbortDetached()
		n.peers.Close()
		r.Sessions.Close()
	}
	if n.replicas != nil {
		n.drain(ctx)
	}
	if n.gossip != nil {
		n.gossip.Stop()
	} else if n.cfg.Gossip != nil {
		n.cfg.Gossip.Shutdown()
	}
	if n.mux != nil {
		n.mux.Close()
	}
	if n.web != nil {
		n.web.Close()
		n.console.Close()
	}
	n.tasks.Wait()
	n.backup.Readers.CloseAll()
	if n.replicas != nil {
		n.replicas.Close()
	}
	if n.lock != nil {
		n.lock.Close()
	}
}

// closingTime is the part of the time limit that is kept for the steps after the clients' commands.
const closingTime = time.Second

// dismiss ends the clients' commands, including blocked ones. It waits for their outcome, so that no
// element goes to a client that is disconnected.
func (n *Node) dismiss(ctx context.Context) {
	if n.resp == nil {
		return
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-closingTime))
		defer cancel()
	}
	if r := n.router.Load(); r != nil {
		defer context.AfterFunc(ctx, r.AbortDetached)()
	}
	n.resp.Shutdown(ctx)
}

// drain waits until no entry is in flight. An entry that no majority can store, as on full disks, fails
// only when its leader steps down, and the leader steps down when the connections between nodes are
// closed. So drain closes them when ctx ends.
func (n *Node) drain(ctx context.Context) {
	closed := make(chan struct{})
	inTime := context.AfterFunc(ctx, func() {
		defer close(closed)
		if n.mux != nil {
			n.mux.Close()
		}
	})
	var drains sync.WaitGroup
	for _, g := range n.replicas.Groups() {
		drains.Go(g.Drain)
	}
	drains.Wait()
	if !inTime() {
		<-closed
	}
}

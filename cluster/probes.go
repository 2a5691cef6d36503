package cluster

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"phonond/cluster/metadata"
	"phonond/redisproto/resp"
)

// Alive checks that this process still works: it returns nil after a client was answered and the state
// of each group was read. In a process that hangs, it does not return; the caller is a watchdog. The
// client's connection is in memory, so it needs neither a file descriptor nor a password.
func (n *Node) Alive() error {
	client, err := n.dialInside("", "")
	if err != nil {
		return err
	}
	defer client.Close()
	go io.WriteString(client, "PING\r\n") // in the background: a server that rejects a client does not read from it
	// Any reply proves that the server works, even the error that a password is needed or that there
	// are too many clients.
	if _, err := bufio.NewReader(client).ReadString('\n'); err != nil {
		return err
	}
	n.Statuses()
	return nil
}

// Retire makes the probes report that the node is stopping. The node keeps serving clients until [Node.Stop].
func (n *Node) Retire() { n.probes.Stop() }

// ReadyNow returns nil if the node's replicas are caught up, so that another node may be stopped. Given a group name, it
// instead returns nil if that group is readable and writable.
func (n *Node) ReadyNow(ctx context.Context, name string) error { return n.probes.Ready(ctx, name) }

// rejectsClients returns why this node holds or rejects clients that another node would serve.
func (n *Node) rejectsClients() error { return cmp.Or(n.resp.Paused(), n.resp.Saturated()) }

// essentialGroups returns the groups without which this node is of no use to clients: that of the default placement, and that
// of their sessions. If keys are spread, only the latter counts, or the loss of one region would take all nodes out of service.
func (n *Node) essentialGroups() []string {
	home := n.homeGroup()
	return slices.Compact([]string{cmp.Or(n.table.Load().Primary(), home), home})
}

// Ready waits until every group has a leader that this node can reach. If the node could not start, it
// returns the reason.
func (n *Node) Ready(ctx context.Context) error {
	for {
		err := n.allLed(ctx)
		if err == nil {
			return nil
		}
		select {
		case err := <-n.failed:
			n.failed <- err
			return err
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func (n *Node) allLed(ctx context.Context) error {
	if !n.isRunning() {
		return metadata.ErrNotUp
	}
	text, err := n.state.Refresh(ctx)
	if err != nil {
		return err
	}
	if text.Kind != resp.Bulk {
		return metadata.ErrNotUp // the system group has a leader, but no state yet
	}
	for _, name := range n.regionNames() {
		if err := n.state.Ping(ctx, name); err != nil {
			return cmp.Or(n.replicas.CheckComplete(), err)
		}
	}
	return n.replicas.CheckComplete()
}

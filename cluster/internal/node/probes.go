package node

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/redisproto/resp"
)

// Alive is the liveness check: it returns nil once the server has answered a PING, unless a replica is stuck. If the
// process is hung, it blocks; the caller is a watchdog. The PING uses an in-memory connection, which needs neither a
// file descriptor nor a password.
//
// Alive must not wait for a replica's state. A slow entry locks that on all nodes, and all would be restarted.
func (n *Node) Alive() error {
	client, err := n.clients.dialLocal("", "")
	if err != nil {
		return err
	}
	defer client.Close()

	// Write in a goroutine, because the server does not read from a client that it rejects.
	go io.WriteString(client, "PING\r\n")
	// Any reply proves that the server works, even NOAUTH or a max-clients error.
	if _, err := bufio.NewReader(client).ReadString('\n'); err != nil {
		return err
	}
	return n.probes.Stuck()
}

// Retire makes the probes report that the node is stopping. The node keeps serving clients until [Node.Stop].
func (n *Node) Retire() { n.probes.Stop() }

// ReadyNow returns nil if the node's replicas are caught up, so that another node may be stopped. Given a group name, it
// instead returns nil if that group is readable and writable.
func (n *Node) ReadyNow(ctx context.Context, name string) error { return n.probes.Ready(ctx, name) }

// Ready blocks until this node can reach a leader of every group. If startup failed, it returns that error.
func (n *Node) Ready(ctx context.Context) error {
	for {
		err := n.checkLeaders(ctx)
		if err == nil {
			return nil
		}
		select {
		case err := <-n.failed:
			n.failed <- err // put it back for other callers
			return err
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func (n *Node) checkLeaders(ctx context.Context) error {
	if !n.groups.Running() {
		return metadata.ErrStarting
	}
	text, err := n.state.Refresh(ctx)
	if err != nil {
		return err
	}
	if text.Kind != resp.Bulk {
		return metadata.ErrStarting // the system group has a leader but no metadata yet
	}
	if metadata.TooOld(n.state.Load()) {
		return metadata.ErrTooOld
	}
	for _, name := range n.state.Regions() {
		if err := n.state.Ping(ctx, name); err != nil {
			return cmp.Or(n.replicas.CheckComplete(), err)
		}
	}
	return n.replicas.CheckComplete()
}

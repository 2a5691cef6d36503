package cluster

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"phonond/cluster/placement"
	"phonond/fsm"
	"phonond/redisproto"
	"phonond/redisproto/command"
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

// dialInside connects to this node as a user, who needs no password. The user "" may do everything.
func (n *Node) dialInside(user, addr string) (net.Conn, error) {
	client, server := net.Pipe()
	if !n.inside.Offer(redisproto.InProcess(server, user, addr)) {
		client.Close()
		return nil, errors.New("the node stops")
	}
	return client, nil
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

// Time returns the time of day in a group that this node leads. ok is false if it does not, or if the group has no time
// yet.
func (n *Node) Time(group string) (at time.Time, ok bool) {
	g := n.groupsHere()[group]
	if g == nil || !g.IsLeader() {
		return at, false
	}
	ms, ok := g.WallTime()
	return time.UnixMilli(ms), ok
}

// groupTimes yields the cluster wall time of each group that this node leads and that has one.
func (n *Node) groupTimes(yield func(string, time.Time) bool) {
	for name := range n.groupsHere() {
		if at, ok := n.Time(name); ok && !yield(name, at) {
			return
		}
	}
}

// setTime sets the time of day in a group to that of the majority, and returns by how much it has changed.
func (n *Node) setTime(name string) (by time.Duration, err error) {
	table := dataCommands
	if name == placement.System {
		table = systemCommands
	}
	replies, err := n.state.Run(n.ctx, name, []command.Call{table.Call(fsm.SetTime)})
	if err != nil {
		return 0, err
	}
	return time.Duration(replies[0].Int) * time.Millisecond, nil
}

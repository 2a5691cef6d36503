package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"phonond/cluster/console/httpserver"
	"phonond/cluster/placement"
	"phonond/fsm"
)

// serveTimeout is how long the groups that a node needs may take to answer a probe: several round trips between continents.
const serveTimeout = 2 * time.Second

// serves returns nil if a load balancer should send clients to this node. With the name of a group it asks that for the keys of
// the group. Full memory and full disks do not count: reads and deletes work, and no other node would do better.
func (n *Node) serves(ctx context.Context, name string) error {
	r, err := n.up()
	switch {
	case err != nil:
		return err
	case name != "" && n.state.Load().Group(name) == nil:
		return httpserver.ErrNoGroup
	}
	if err := n.rejectsClients(); err != nil {
		return fmt.Errorf("node %s: %w", n.self.ID, err)
	}
	if name != "" {
		return r.read(ctx, name)
	}
	ctx, cancel := context.WithTimeout(ctx, serveTimeout)
	defer cancel()
	for _, name := range r.essentialGroups() {
		// Scrapes ask too, and should not wait during an outage. A replica that is no member yet never knows the leader.
		if g := r.groups[name]; g != nil && g.Leader() == "" && len(g.Servers()) > 0 {
			return fmt.Errorf("group %s has no leader", name)
		}
		if err := r.read(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// rejectsClients returns why this node holds or rejects clients that another node would serve.
func (n *Node) rejectsClients() error { return cmp.Or(n.resp.Paused(), n.resp.Saturated()) }

// essentialGroups returns the groups without which this node is of no use to clients: that of the default placement, and that
// of their sessions. If keys are spread, only the latter counts, or the loss of one region would take all nodes out of service.
func (n *running) essentialGroups() []string {
	home := n.homeGroup()
	return slices.Compact([]string{cmp.Or(n.table.Load().Primary(), home), home})
}

// read sends a linearizable read to a group, along the path of clients' commands.
func (n *running) read(ctx context.Context, group string) (err error) {
	if group == placement.System {
		_, err = n.state.Read(ctx)
	} else {
		_, err = n.router.Run(ctx, group, fsm.Call("DBSIZE"))
	}
	return err
}

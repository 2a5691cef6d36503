package node

import (
	"cmp"
	"slices"
	"sync/atomic"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/route"
)

// newRouter needs the cluster metadata, so the node must have joined.
func (n *Node) newRouter() *route.Router {
	return route.New(route.Config{
		Peers:        n.peers,
		Home:         n.home.sessionGroup(),
		Groups:       n.groups,
		Table:        &n.table,
		Metadata:     n.state,
		Commands:     dataCommands,
		Scripts:      n.scripts,
		Replies:      n.replies,
		MayWait:      n.everywhere.WaitsForIntent,
		Timeout:      n.cfg.Config.RequestTimeout,
		ProposerIdle: n.cfg.Hooks.ProposerIdle,
	})
}

// homeGroups finds the groups that this node's clients use by default.
type homeGroups struct {
	state  *metadata.State
	table  *atomic.Pointer[route.Table]
	region string
}

func (n *Node) newHomeGroups() *homeGroups {
	return &homeGroups{
		state:  n.state,
		table:  &n.table,
		region: n.cfg.Config.Region,
	}
}

// sessionGroup returns the group in which this node's clients open sessions: the local region's group or, if that
// region stores no keys, the first group that does.
func (h *homeGroups) sessionGroup() string {
	owners := h.table.Load().Owners(h.state.Regions())
	if slices.Contains(owners, h.region) {
		return h.region
	}
	return owners[0]
}

// EssentialGroups returns the groups that clients cannot do without: the group that stores keys by default, and
// the group that stores new sessions. If keys are spread across regions, it returns only the latter; otherwise
// losing one region would take every node out of service.
func (h *homeGroups) EssentialGroups() []string {
	home := h.sessionGroup()
	return slices.Compact([]string{cmp.Or(h.table.Load().Primary(), home), home})
}

package admin

import (
	"fmt"
	"slices"
	"strings"
)

// Status is one node's view of itself and the cluster.
type Status struct {
	Node      string `json:"node"`
	Region    string `json:"region"`
	Cluster   string `json:"cluster"`
	ClusterID string `json:"cluster_id"`
	Version   string `json:"version"`
	Goal      string `json:"goal"`
	// DefaultPlacement is the placement of keys that match no rule: "primary" (the first region) or "spread"
	// (all regions). PlacementRules has the form PREFIX=REGION;PREFIX=REGION.
	DefaultPlacement string `json:"default_placement,omitempty"`
	PlacementRules   string `json:"placement_rules,omitempty"`
	// Comma-separated regions that only vote; not counted in Regions.
	WitnessRegions string `json:"witness_regions,omitempty"`
	UptimeSeconds  int64  `json:"uptime_seconds"`
	Regions        int    `json:"regions"`
	Nodes          int    `json:"nodes"`
	Groups         int    `json:"groups"`
	Healthy        bool   `json:"healthy"`               // every group is writable, and no replica is stuck
	LastBackup     int64  `json:"last_backup,omitempty"` // Unix seconds of the last successful backup; 0 if none
	// During an upgrade, the release to which rollback is still possible.
	BackTo        string   `json:"back_to,omitempty"`
	MembersPaused bool     `json:"members_paused,omitempty"` // automatic membership changes are paused
	Warnings      []string `json:"warnings"`
	// Health has the health of each group.
	Health []GroupHealth `json:"health,omitempty"`

	// GoalUnmet is true if a group has no write quorum, or would not survive a failure that the survival goal covers.
	GoalUnmet    bool          `json:"goal_unmet,omitempty"`
	RegionLoss   string        `json:"region_loss,omitempty"` // what the loss of each region would do; "" during an outage
	FailedLinks  []FailedLink  `json:"failed_links,omitempty"`
	UnreadyNodes []UnreadyNode `json:"unready_nodes,omitempty"`
	NodeStates   []NodeState   `json:"node_states,omitempty"`

	// The node's trusted port, if it has one: its address, its comma-separated networks, and resp.trusted_user.
	TrustedListen   string `json:"trusted_listen,omitempty"`
	TrustedNetworks string `json:"trusted_networks,omitempty"`
	TrustedUser     string `json:"trusted_user,omitempty"`
}

// NodeState is the state of a node: up, starting, unreachable or down. See "Node states" in docs/reference/glossary.md.
type NodeState struct {
	Node  string `json:"node"`
	State string `json:"state"`
}

// StateOf returns the state of a node, or "" if it was not reported.
func (s Status) StateOf(node string) string {
	if i := slices.IndexFunc(s.NodeStates, func(n NodeState) bool { return n.Node == node }); i >= 0 {
		return s.NodeStates[i].State
	}
	return ""
}

// FailedLink is a direct link between running nodes that has failed in one direction or both. If From or To is "", that
// end is all running nodes of its region.
type FailedLink struct {
	From        string   `json:"from,omitempty"`
	FromRegion  string   `json:"from_region"`
	To          string   `json:"to,omitempty"`
	ToRegion    string   `json:"to_region"`
	Via         []string `json:"via,omitempty"` // the nodes that relay its traffic, if any
	DownSeconds int64    `json:"down_seconds"`
	DropsLarge  bool     `json:"drops_large,omitempty"` // only large packets are lost, as with a wrong MTU
	OneWay      bool     `json:"one_way,omitempty"`     // From cannot dial To on any path, but To can dial From
}

// UnreadyNode is a node that is down or catching up.
type UnreadyNode struct {
	Node string `json:"node"`
	Why  string `json:"why"`            // such as "is down"
	Down bool   `json:"down,omitempty"` // no reachable node hears from it
}

// GroupHealth describes a group's availability and fault tolerance.
type GroupHealth struct {
	Group    string `json:"group"`
	Readable bool   `json:"readable"`
	Writable bool   `json:"writable"`
	Why      string `json:"why,omitempty"` // why the group is not readable or writable
	// Spare is how many more voters may fail before the group loses quorum. It is negative if quorum is already
	// lost.
	Spare    int             `json:"spare"`
	Needed   []NeededNode    `json:"needed,omitempty"` // nodes that must not be stopped now
	Replicas []ReplicaHealth `json:"replicas"`
	// FatalNodes and FatalRegions are the failures that the survival goal covers, but that would stop the group.
	FatalNodes   []string `json:"fatal_nodes,omitempty"`
	FatalRegions []string `json:"fatal_regions,omitempty"`
	// The node outside the home region to which an operator has pinned leadership.
	Pinned string `json:"pinned,omitempty"`
}

// NeededNode is a node without which a group would become unavailable.
type NeededNode struct {
	Node string `json:"node"`
	Why  string `json:"why"`
}

// ReplicaHealth describes whether a replica counts toward quorum.
type ReplicaHealth struct {
	Node    string `json:"node"`
	Voter   bool   `json:"voter"`
	Lacks   int64  `json:"lacks"`             // entries behind the leader
	Trouble string `json:"trouble,omitempty"` // why the replica cannot acknowledge writes
}

// Needs returns the reasons why node should not be stopped now, such as each group that would become
// unavailable.
func (s Status) Needs(node string) (why []string) {
	for _, g := range s.Health {
		for _, n := range g.Needed {
			if n.Node == node && !slices.Contains(why, n.Why) {
				why = append(why, n.Why)
			}
		}
	}
	return why
}

// RestartObstacles returns the reasons against restarting node now: those of [Status.Needs], and that more than maxDown
// nodes would be down or catching up at once. A rolling restart passes 1. Restarting a node that is down takes no further
// node down. Demoted nodes count too, or a release that does not start would take down one node per repair_after.
func (s Status) RestartObstacles(node string, maxDown int) []string {
	why := s.Needs(node)
	var others []string
	for _, n := range s.UnreadyNodes {
		switch {
		case n.Node == node && n.Down:
			return why
		case n.Node != node:
			others = append(others, n.Node+" "+n.Why)
		}
	}
	if len(why) == 0 && len(others) >= maxDown {
		why = append(why, fmt.Sprintf("%d nodes would be down at once: %s", len(others)+1, strings.Join(others, ", ")))
	}
	return why
}

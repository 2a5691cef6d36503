package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/fsm/system"
	"phonond/redisproto"
)

// Survey collects the status of replicas from all nodes.
type Survey struct {
	Peers  *rpc.Peers
	State  *metadata.State
	Local  Reporter
	Gate   Gate
	Server *late.Value[*redisproto.Server]
	Mux    *late.Value[*transport.Mux]
}

// Reporter describes this node.
type Reporter interface {
	// Statuses returns the status of each local replica.
	Statuses() []status.Status
	Report() NodeReport
}

// Gate shuts clients out of all groups, as during a restore. Err returns nil while it is open.
type Gate interface {
	Err() error
}

// GroupView is the status of a group, assembled from the reports of its replicas.
type GroupView struct {
	Name, Home, Leader string
	Term, Epoch        uint64
	LastLog            uint64 // the leader's last log index
	Token              uint64 // the highest fencing token on any replica
	Replicas           []Report
	Voters, DownVoters []string // the current voters, and those of them that did not report or are fenced
	// UnreachableNodes lists those of the cluster, with or without a replica of this group.
	UnreachableNodes []string
	Running          []string          // those of UnreachableNodes that are known to be running
	NodeStates       map[string]string // the state of each node of the cluster, such as [status.NodeDown]
	Removed          []string          // nodes that have a replica but were removed from the cluster
	Planned          int               // the number of voters that the metadata assigns
	Health           Group
	// HiddenLeader is a leader that this node cannot reach, and Followers are the nodes that hear from it. Leader is
	// then "".
	HiddenLeader string
	Followers    []string

	asker string // this node
}

// Handlers returns the RPC handlers of this package by method name.
func (s *Survey) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// returns the status of the local replicas
		"status": rpc.JSON(func(struct{}) ([]status.Status, error) { return s.Local.Statuses(), nil }),
		// returns this node's failed links, and whether it is ready
		"node": rpc.JSON(func(struct{}) (NodeReport, error) { return s.Local.Report(), nil }),
	}
}

// Node returns the status of each replica on a node, omitting replicas that predate a recovery.
func (s *Survey) Node(ctx context.Context, node string) (all []status.Status, err error) {
	if node == s.Peers.Self {
		all = s.Local.Statuses()
	} else {
		all, err = rpc.CallJSON[[]status.Status](ctx, s.Peers, node, "status", nil)
	}
	if err != nil {
		return nil, err
	}
	state := s.State.Load()
	return slices.DeleteFunc(all, func(r status.Status) bool {
		return metadata.ReplicaOutdated(state, r.Group, r.Replica)
	}), nil
}

// Nodes returns the status of the replicas on every reachable node, by node id.
func (s *Survey) Nodes() map[string][]status.Status { return rpc.CallAll(s.Peers, s.Node) }

// ResponsiveNodes is like [Survey.Nodes], but does not wait for the nodes that are known to be silent.
func (s *Survey) ResponsiveNodes() map[string][]status.Status {
	return rpc.CallAll(s.Peers, func(ctx context.Context, node string) ([]status.Status, error) {
		if s.Peers.Silent(node) {
			return nil, rpc.ErrUnreachable
		}
		return s.Node(ctx, node)
	})
}

// ResponsiveGroups is like [Survey.Groups], on the replies of [Survey.ResponsiveNodes].
func (s *Survey) ResponsiveGroups() []GroupView { return s.groups(s.ResponsiveNodes, noReports) }

func noReports() NodeReports { return nil }

// Groups returns the status and health of all groups. It does not tell a node that is starting from one that is down.
func (s *Survey) Groups() []GroupView { return s.groups(s.Nodes, noReports) }

// GroupsAndReports is like [Survey.Groups], but also collects the nodes' reports, which show who is starting.
func (s *Survey) GroupsAndReports() (groups []GroupView, reports NodeReports) {
	var wg sync.WaitGroup
	wg.Go(func() { reports = s.reports() })
	groups = s.groups(s.Nodes, func() NodeReports {
		wg.Wait()
		return reports
	})
	return groups, reports
}

// groups surveys and assesses all groups. reports is a function so that the caller can collect them concurrently.
func (s *Survey) groups(nodes func() map[string][]status.Status, reports func() NodeReports) []GroupView {
	state := s.State.Load()
	began := time.Now()
	statuses := nodes()
	list := s.assess(state, statuses, reports())
	// A group seems to be running on nodes that this one cannot reach. But nodes that have just crashed look the same,
	// because their peers heard from them a moment ago. A second survey tells the two cases apart.
	if slices.ContainsFunc(list, func(g GroupView) bool { return g.WhyHidden() != "" }) {
		return s.assess(state, s.surveyAgain(statuses, began), reports())
	}
	return list
}

func (s *Survey) assess(
	state *system.State, statuses map[string][]status.Status, reports NodeReports,
) (list []GroupView) {
	gated := s.Gate.Err()
	unreachable := slices.DeleteFunc(state.NodeIDs(), func(id string) bool {
		_, up := statuses[id]
		return up
	})
	running := s.running(unreachable, statuses)
	states := nodeStates(state.NodeIDs(), unreachable, running, reports)

	for _, spec := range state.Groups {
		g := GroupView{
			Name:             spec.Name,
			Home:             spec.Home,
			UnreachableNodes: unreachable,
			Running:          running,
			NodeStates:       states,
			asker:            s.Peers.Self,
		}
		latest := g.findVoters(&spec, statuses)
		ids := spec.Replicas()
		// A member that is being removed may still vote or lead.
		for _, id := range slices.Concat(latest.Voters, latest.Learners) {
			if !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
		for _, id := range ids {
			g.add(state, id, statuses)
		}

		g.Health = Evaluate(g.Name, g.Leader, g.Replicas)
		g.findHiddenLeader()
		if why := g.WhyHidden(); why != "" {
			g.Health.markHidden(why)
		}
		g.Health.RejectAll(gated)
		if err := s.Server.Get().Paused(); err != nil {
			g.Health.RejectWrites(fmt.Sprintf("node %s: %v", s.Peers.Self, err))
		}
		list = append(list, g)
	}
	return list
}

// add adds a node's replica to the view.
func (g *GroupView) add(state *system.State, id string, statuses map[string][]status.Status) {
	all, up := statuses[id]
	r := Report{
		Node:        id,
		Voter:       slices.Contains(g.Voters, id),
		NodeState:   cmp.Or(g.NodeStates[id], status.NodeUnreachable),
		Unreachable: !up,
	}
	if node := state.Node(id); node != nil {
		r.Region = node.Region
	} else {
		g.Removed = append(g.Removed, id)
	}
	for _, s := range all {
		if s.Group == g.Name {
			r.Status = s
			r.Reported = true
		}
	}
	r.Opening = up && !r.Reported

	g.Replicas = append(g.Replicas, r)
	g.Epoch = max(g.Epoch, r.Epoch)
	g.Token = max(g.Token, r.Token)
	if r.State == "leader" && r.Term >= g.Term {
		g.Leader = id
		g.LastLog = r.LastLog
	}
	g.Term = max(g.Term, r.Term)
}

// findVoters takes the voters from the most up-to-date replica, whose status it returns, and records which of
// them are down. During a membership change, they differ from the voters in the metadata.
func (g *GroupView) findVoters(spec *system.Group, statuses map[string][]status.Status) (latest status.Status) {
	here := map[string]bool{} // by replica
	for _, all := range statuses {
		for _, s := range all {
			if s.Group != g.Name || len(s.Voters) == 0 {
				continue
			}
			here[s.Replica] = !s.Fenced
			if s.Term > latest.Term || s.Term == latest.Term && s.LastLog >= latest.LastLog {
				latest = s
			}
		}
	}
	g.Voters = latest.Voters
	g.Planned = len(spec.Voters)
	if len(g.Voters) == 0 {
		g.Voters, g.DownVoters = spec.Voters, spec.Voters
	}
	for _, m := range latest.Members() {
		if m.Voter && !here[m.Name] {
			g.DownVoters = append(g.DownVoters, placement.ReplicaNode(m.Name))
		}
	}
	return latest
}

// WhyNoLease explains why a leader configured for lease reads holds no lease.
func (g *GroupView) WhyNoLease() string {
	var unreachable, unset []string
	for _, r := range g.Replicas {
		switch {
		case !r.Voter || r.Node == g.Leader:
		case r.Unreachable:
			unreachable = append(unreachable, r.Node)
		case r.Reported && !r.Leases:
			unset = append(unset, r.Node)
		}
	}
	why := "too few voters have granted it a lease"
	if len(unreachable) > 0 {
		why += "; these are unreachable: " + strings.Join(unreachable, ", ")
	}
	if len(unset) > 0 {
		why += "; these do not have the setting: " + strings.Join(unset, ", ")
	}
	if len(unreachable)+len(unset) == 0 {
		why += " yet, which takes a moment after a leader change"
	}
	return why
}

// almostFullPercent is the share of max_memory from which a node's memory is reported.
const almostFullPercent = 80

// NodeWarnings returns a warning for each node that is short of memory, or that pauses or rejects its clients.
func NodeWarnings(groups []GroupView) (list []string) {
	seen := map[string]bool{}
	for _, g := range groups {
		for _, r := range g.Replicas {
			if !r.Reported || seen[r.Node] {
				continue
			}
			seen[r.Node] = true
			switch {
			case r.MemoryFull:
				list = append(list, fmt.Sprintf("node %s: its memory is full (%d MiB, max_memory is %d MiB), so any group that it leads "+
					"rejects writes with OOM: %s, or raise max_memory on all nodes",
					r.Node, r.MemoryUsed>>20, r.MemoryLimit>>20, memoryRemedy(groups, r.Node)))
			case r.MemoryLimit > 0 && r.MemoryUsed*100 >= r.MemoryLimit*almostFullPercent:
				list = append(list, fmt.Sprintf("node %s: its memory is almost full (%d MiB, max_memory is %d MiB), and writes "+
					"get OOM once it is: %s, or raise max_memory on all nodes",
					r.Node, r.MemoryUsed>>20, r.MemoryLimit>>20, memoryRemedy(groups, r.Node)))
			}
			if r.ClientRefusal != "" {
				list = append(list, fmt.Sprintf("node %s: %s", r.Node, r.ClientRefusal))
			}
		}
	}
	slices.Sort(list)
	return list
}

// LastToken returns the highest fencing token of any group that any reachable node has seen. It returns
// [ErrStopping] if this node has stopped waiting for their answers.
func (s *Survey) LastToken() (last uint64, err error) {
	for _, replicas := range s.Nodes() {
		for _, r := range replicas {
			if r.Group != placement.System { // skip the system group, which issues no fencing tokens
				last = max(last, r.Token)
			}
		}
	}
	if s.Peers.Ctx.Err() != nil {
		return 0, ErrStopping
	}
	return last, nil
}

// suspectedLeak is the number of sessions or cached scripts from which a memory warning names them.
const suspectedLeak = 5000

// memoryRemedy says how to free a node's memory. Deleting keys does not help against what programs leak besides.
func memoryRemedy(groups []GroupView, node string) (remedy string) {
	var sessions, scripts int
	for _, g := range groups {
		for _, r := range g.Replicas {
			if r.Node == node {
				sessions += r.Sessions
				scripts += r.CachedScripts
			}
		}
	}
	if sessions >= suspectedLeak {
		remedy += fmt.Sprintf(`find leaks among its %d sessions with "phononctl sessions", `, sessions)
	}
	if scripts >= suspectedLeak {
		remedy += fmt.Sprintf("drop its %d cached scripts with SCRIPT FLUSH, ", scripts)
	}
	return remedy + "delete keys"
}

package health

// This part asks the nodes for the state of their replicas, and puts together how each group is.

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/group"
	"phonond/cluster/metadata"
	"phonond/cluster/rpc"
	"phonond/fsm/system"
)

// Survey asks for the state of replicas.
type Survey struct {
	Peers *rpc.Peers
	State *metadata.State
	Here  func() []group.Status // the state of each replica on this node
	// Closed returns the reason why all groups reject the commands of clients, nil if they do not.
	Closed func() error
	// Paused returns the reason why this node holds the writes of its own clients, nil if it does not.
	Paused func() error
}

// ReplicaView is the state of one replica, as reported by its node.
type ReplicaView struct {
	Node, Region string
	Voter        bool
	group.Status // zero if the node did not answer
	Answered     bool
	Silent       bool // the node did not answer; else it may just not have opened the replica yet
}

// GroupView is the state of a group, put together from the reports of its replicas.
type GroupView struct {
	Name, Home, Leader string
	Term, Epoch        uint64
	LastLog            uint64 // the leader's last entry
	Token              uint64 // the highest fencing token in the state of any replica
	Replicas           []ReplicaView
	Voters, Away       []string // the nodes that vote now, and those of them that do not answer
	Quiet              []string // nodes of the cluster that do not answer, with or without a replica of this group
	Removed            []string // nodes with replicas that are not in the cluster any more
	Planned            int      // how many nodes are to vote
	Health             Group
}

// Answers returns the answers to what a survey asks other nodes.
func (s *Survey) Answers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// the state of the replicas here
		"status": rpc.JSON(func(struct{}) ([]group.Status, error) { return s.Here(), nil }),
		// an error if this node does not know a command
		"knows": func(name []byte) ([]byte, error) { return nil, knows(name) },
	}
}

// Node returns the state of each replica on a node.
func (s *Survey) Node(ctx context.Context, node string) (all []group.Status, err error) {
	if node == s.Peers.Self {
		all = s.Here()
	} else {
		if all, err = rpc.CallJSON[[]group.Status](ctx, s.Peers, node, "status", nil); err != nil {
			return nil, err
		}
	}
	state := s.State.Load()
	return slices.DeleteFunc(all, func(r group.Status) bool { return metadata.Outdated(state, r.Group, r.Replica) }), nil
}

// Nodes returns the state of each replica on the nodes that answer, by node.
func (s *Survey) Nodes() map[string][]group.Status { return rpc.CallAll(s.Peers, s.Node) }

// Groups returns the state of all groups.
func (s *Survey) Groups() []GroupView {
	state := s.State.Load()
	answers := s.Nodes()
	closed := s.Closed()
	quiet := slices.DeleteFunc(state.NodeIDs(), func(id string) bool { _, up := answers[id]; return up })
	var list []GroupView
	for _, spec := range state.Groups {
		g := GroupView{Name: spec.Name, Home: spec.Home, Quiet: quiet}
		latest := g.count(&spec, answers)
		ids := spec.Replicas()
		for _, id := range slices.Concat(latest.Voters, latest.Learners) { // a member that is to be removed may still vote, or lead
			if !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
		for _, id := range ids {
			g.add(state, id, answers)
		}
		g.judge(closed)
		if err := s.Paused(); err != nil {
			g.Health.RejectWrites(fmt.Sprintf("node %s: %v", s.Peers.Self, err))
		}
		list = append(list, g)
	}
	return list
}

// add adds what a node has answered about its replica.
func (g *GroupView) add(state *system.State, id string, answers map[string][]group.Status) {
	all, up := answers[id]
	r := ReplicaView{Node: id, Voter: slices.Contains(g.Voters, id), Silent: !up}
	if node := state.Node(id); node != nil {
		r.Region = node.Region
	} else {
		g.Removed = append(g.Removed, id)
	}
	for _, s := range all {
		if s.Group == g.Name {
			r.Status, r.Answered = s, true
		}
	}
	g.Replicas = append(g.Replicas, r)
	g.Epoch = max(g.Epoch, r.Epoch)
	g.Token = max(g.Token, r.Token)
	if r.State == "leader" && r.Term >= g.Term {
		g.Leader, g.LastLog = id, r.LastLog
	}
	g.Term = max(g.Term, r.Term)
}

// count finds out who votes, from the replica that knows most, and who of them answers. While members
// change these are others than in the state of the system group. It returns the status of that replica.
func (g *GroupView) count(spec *system.Group, answers map[string][]group.Status) (latest group.Status) {
	here := map[string]bool{}
	for id, all := range answers {
		for _, s := range all {
			if s.Group != g.Name || len(s.Voters) == 0 {
				continue
			}
			here[id] = true
			if s.Term > latest.Term || s.Term == latest.Term && s.LastLog >= latest.LastLog {
				latest = s
			}
		}
	}
	g.Voters, g.Planned = latest.Voters, len(spec.Voters)
	if len(g.Voters) == 0 {
		g.Voters = spec.Voters
	}
	for _, id := range g.Voters {
		if !here[id] {
			g.Away = append(g.Away, id)
		}
	}
	return latest
}

// judge judges the group when all reports are there. closed says why it rejects the commands of clients, nil if it does not.
func (g *GroupView) judge(closed error) {
	reports := make([]Report, len(g.Replicas))
	for i, r := range g.Replicas {
		reports[i] = Report{Node: r.Node, Voter: r.Voter, Silent: r.Silent, Answered: r.Answered, Opening: !r.Silent && !r.Answered, Status: r.Status}
	}
	g.Health = Judge(g.Name, g.Leader, reports)
	g.Health.Close(closed)
}

// Spare returns how many more voters may be away until no leader can be elected. It is below 0 if that is so already.
func (g *GroupView) Spare() int { return (len(g.Voters)-1)/2 - len(g.Away) }

// WhyNoLeader says what to do about a group without a leader. recovery is what helps if its voters are lost.
func (g *GroupView) WhyNoLeader(recovery string) string {
	if g.Spare() >= 0 {
		return "its voters elect one; if this stays, check the network between the nodes"
	}
	why := fmt.Sprintf("more than half of its voters %s have to be up; ", strings.Join(g.Voters, ", "))
	if len(g.Voters) == 1 {
		why = "its only voter " + g.Voters[0] + " has to be up; "
	}
	start := slices.DeleteFunc(slices.Clone(g.Away), func(id string) bool { return slices.Contains(g.Removed, id) }) // a removed node would end itself
	if len(g.Away)-len(start) > (len(g.Voters)-1)/2 {
		return why + "too many of them were removed from the cluster: " + recovery
	}
	return why + fmt.Sprintf("start %s again, with the old data directory, or check the network if they run; only if they are lost, %s", strings.Join(start, ", "), recovery)
}

// WhyNoLease says why a leader with the setting reads: lease has no lease.
func (g *GroupView) WhyNoLease() string {
	var down, unset []string
	for _, r := range g.Replicas {
		switch {
		case !r.Voter || r.Node == g.Leader:
		case r.Silent:
			down = append(down, r.Node)
		case r.Answered && !r.Leases:
			unset = append(unset, r.Node)
		}
	}
	why := "too few of them promise not to elect another leader"
	if len(down) > 0 {
		why += "; these do not answer: " + strings.Join(down, ", ")
	}
	if len(unset) > 0 {
		why += "; these do not have the setting: " + strings.Join(unset, ", ")
	}
	if len(down)+len(unset) == 0 {
		why += " yet, which takes a moment after a change of the leader"
	}
	return why
}

package health

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/status"
)

// This file tells a group that has lost its leader or its quorum from one that this node merely cannot reach.
// Recovering the latter would split it in two.

// justHeard reports whether a contact of that age shows that the other node is running.
func justHeard(age time.Duration) bool { return age >= 0 && age <= shortContactTimeout }

// heardLeader returns the leader that a follower has just heard from, or "".
func heardLeader(s *status.Status) string {
	if s.State == "follower" && justHeard(s.LastContact) {
		return s.Leader
	}
	return ""
}

// running returns those of the unreachable nodes that show signs of life. Either they have just exchanged Raft messages
// with a reachable node, or their link to this node has failed only for large packets or in one direction.
func (s *Survey) running(unreachable []string, statuses map[string][]status.Status) []string {
	heard := map[string]bool{}
	for _, l := range s.Local.Report().Links {
		heard[l.Peer] = l.DropsLarge || l.OneWay
	}
	for _, all := range statuses {
		for _, r := range all {
			heard[heardLeader(&r)] = true
			for _, p := range r.Peers {
				heard[p.Node] = heard[p.Node] || justHeard(p.Contact)
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(unreachable), func(id string) bool { return !heard[id] })
}

// surveyAgain returns new statuses of the nodes that answered a survey. A node that crashed just before that survey was
// still just heard from, so surveyAgain first waits until any such contact is too old to count.
func (s *Survey) surveyAgain(first map[string][]status.Status, began time.Time) map[string][]status.Status {
	const inFlight = shortContactTimeout / 4 // a crashed node's last message may have been on its way
	select {
	case <-s.Peers.Ctx.Done():
	case <-time.After(time.Until(began.Add(shortContactTimeout + inFlight))):
	}
	statuses := maps.Clone(first)
	maps.Copy(statuses, rpc.CallAll(s.Peers, func(ctx context.Context, node string) ([]status.Status, error) {
		if _, answered := first[node]; !answered {
			return nil, rpc.ErrUnreachable
		}
		return s.Node(ctx, node)
	}))
	return statuses
}

// findHiddenLeader records a leader that this node cannot reach, although followers hear from it.
func (g *GroupView) findHiddenLeader() {
	if g.Leader != "" {
		return
	}
	for _, r := range g.Replicas {
		leader := heardLeader(&r.Status)
		agrees := g.HiddenLeader == "" || leader == g.HiddenLeader
		if agrees && slices.Contains(g.UnreachableNodes, leader) {
			g.HiddenLeader = leader
			g.Followers = append(g.Followers, r.Node)
		}
	}
}

// hiddenVoters returns the voters that this node cannot reach, although they are running.
func (g *GroupView) hiddenVoters() []string {
	return slices.DeleteFunc(slices.Clone(g.DownVoters), func(id string) bool {
		return !slices.Contains(g.Running, id)
	})
}

// Spare returns how many more voters can fail before no leader can be elected. It is negative only if quorum is lost
// as far as any reachable node knows.
func (g *GroupView) Spare() int {
	// A group tolerates the loss of a minority of its voters. DownVoters includes the hidden ones, which still vote.
	spare := (len(g.Voters)-1)/2 - len(g.DownVoters) + len(g.hiddenVoters())
	if g.HiddenLeader != "" { // a leader steps down when it loses its quorum
		return max(spare, 0)
	}
	return spare
}

// WhyHidden explains why a group that shows no leader is, or may be, serving other nodes' clients. It returns "" if the
// group has a reachable leader, or really has none.
func (g *GroupView) WhyHidden() string {
	switch {
	case g.Leader != "":
	case g.HiddenLeader != "":
		return fmt.Sprintf("its leader %s is unreachable from node %s, but is followed by %s",
			g.HiddenLeader, g.asker, strings.Join(g.Followers, ", "))
	case g.Spare() >= 0 && len(g.DownVoters) > (len(g.Voters)-1)/2:
		return fmt.Sprintf("a quorum of its voters is running, but node %s cannot reach %s",
			g.asker, strings.Join(g.hiddenVoters(), ", "))
	}
	return ""
}

const regionRestarted = "its region has restarted, and waits for a node of another region, where the cluster may have " +
	"been recovered meanwhile; "

func (g *GroupView) awaitsRegion() bool {
	return slices.ContainsFunc(g.Replicas, func(r Report) bool { return r.Voter && r.AwaitsRegion })
}

// WhyWaiting explains why a group that has a quorum elects no leader, or returns "".
func (g *GroupView) WhyWaiting() string {
	if g.Leader != "" || g.Spare() < 0 || !g.awaitsRegion() {
		return ""
	}
	return regionRestarted + `check the network, and only if no recovery has run or will run there, "phononctl node proceed"`
}

// WhyNoLeader explains what to do about a group without a leader. recovery is the advice for the case that its
// voters are lost.
func (g *GroupView) WhyNoLeader(recovery string) string {
	if g.Spare() >= 0 {
		return cmp.Or(g.WhyWaiting(), "an election is in progress; if this persists, check the network between the nodes")
	}
	if slices.ContainsFunc(g.Replicas, func(r Report) bool { return r.Voter && r.Fenced }) {
		return "a recovery has fenced its voters, and has not finished: " + recovery
	}
	why := fmt.Sprintf("a quorum of its voters %s must be up; ", strings.Join(g.Voters, ", "))
	if len(g.Voters) == 1 {
		why = "its only voter " + g.Voters[0] + " must be up; "
	}
	if g.awaitsRegion() {
		why = regionRestarted + why
	}
	down := slices.DeleteFunc(slices.Clone(g.DownVoters), func(id string) bool {
		return slices.Contains(g.Running, id)
	})
	// A removed node would exit if restarted.
	start := slices.DeleteFunc(slices.Clone(down), func(id string) bool { return slices.Contains(g.Removed, id) })
	if len(down)-len(start) > (len(g.Voters)-1)/2 {
		return why + "too many of them were removed from the cluster: " + recovery
	}
	return why + fmt.Sprintf("restart %s with the old data directory, or check the network; only if permanently lost, %s",
		strings.Join(start, ", "), recovery)
}

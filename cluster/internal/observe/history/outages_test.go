package history

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/status"
)

func TestOutagesAreRecordedOnceAndWhenTheyBegan(t *testing.T) {
	o := outages{self: "a", nodes: map[string]time.Time{}}
	var got []string
	// survey reports, at a second, the group's leader and for how many seconds the links to other nodes have failed.
	survey := func(at int64, members []string, leader string, down map[string]time.Duration) {
		g := health.GroupView{Name: "east", Leader: leader, Voters: members, NodeStates: map[string]string{}}
		var own health.NodeReport
		for _, node := range members {
			g.NodeStates[node] = status.NodeUp
			if seconds, ok := down[node]; ok {
				g.NodeStates[node] = []string{1: status.NodeDown, 2: status.NodeUnreachable}[len(down)]
				g.UnreachableNodes = append(g.UnreachableNodes, node)
				own.Links = append(own.Links, transport.FailedLink{Peer: node, For: seconds * time.Second})
			}
		}
		g.DownVoters = g.UnreachableNodes
		for _, e := range o.update([]health.GroupView{g}, own, time.Unix(at, 0)) {
			got = append(got, fmt.Sprintf("%d %s%s: %s", e.At/1000, e.Node, e.Group, e.What))
		}
	}
	all := []string{"a", "b", "c"}
	survey(100, all, "a", map[string]time.Duration{"c": 60})
	survey(102, all, "a", map[string]time.Duration{"b": 50, "c": 62}) // the link to b had failed earlier, and was relayed
	survey(104, all, "", map[string]time.Duration{"b": 52, "c": 64})
	survey(106, all, "", map[string]time.Duration{"b": 54, "c": 66})
	survey(120, all, "", map[string]time.Duration{"c": 80})
	survey(122, all, "b", map[string]time.Duration{"c": 82})
	survey(130, all[:2], "b", nil)
	want := []string{
		"40 c: the node is down",
		"100 b: the node is down, or unreachable from a",
		"100 east: group east has lost its quorum, as seen from a: its reads and writes fail",
		"120 b: the node is up again",
		"122 east: group east has a quorum and a leader again",
		"130 c: the node was removed from the cluster",
	}
	if !slices.Equal(got, want) || o.ongoing() {
		t.Errorf("events = %q, want %q; ongoing: %v", got, want, o.ongoing())
	}
}

package health

import (
	"slices"
	"strings"
	"testing"
)

func TestSurvivalNamesTheFailuresThatStopAGroup(t *testing.T) {
	for _, tt := range []struct {
		goal, voters, down, nodes, regions string
		met                                bool
	}{
		{goal: "node", voters: "a1 a2 a3", met: true},
		{goal: "node", voters: "a1 a2 a3", down: "a3", nodes: "a1 a2"},
		{goal: "node", voters: "a1 a2 a3", down: "a2 a3"},
		{goal: "node", voters: "a1", nodes: "a1"},
		{goal: "region", voters: "a1 a2 b1 b2 c1", met: true},
		{goal: "region", voters: "a1 a2 b1 b2 c1", down: "a2", regions: "b"},
		{goal: "region", voters: "a1 a2 b1 b2 c1", down: "c1", regions: "a b"},
		{goal: "region", voters: "a1 a2 b1 b2 c1", down: "a1 a2", nodes: "b1 b2 c1", regions: "b c"},
		{goal: "region", voters: "a1 a2 a3 b1 b2 c1", regions: "a"},
	} {
		var g Group
		for id := range strings.FieldsSeq(tt.voters) {
			r := Replica{Node: id, Voter: true}
			if strings.Contains(tt.down, id) {
				r.Trouble = noAnswer
			}
			g.Replicas = append(g.Replicas, r)
		}
		g.Voters, g.Replicas = len(g.Replicas), append(g.Replicas, Replica{Node: "c2"}) // a learner does not count
		s := g.Survival(stateOf(tt.goal, tt.voters+" c2"), Network{})
		if s.Met != tt.met || !slices.Equal(s.FatalNodes, strings.Fields(tt.nodes)) || !slices.Equal(s.FatalRegions, strings.Fields(tt.regions)) {
			t.Errorf("%+v: got %+v", tt, s)
		}
	}
}

// Regions a and b reach each other only through region c.
func TestRelayThatHoldsAQuorumTogetherIsFatalAndNeeded(t *testing.T) {
	for _, tt := range []struct{ relays, nodes, needed string }{{"a1 c1", "c1", "c1"}, {"a1 c1 c2", "", ""}} {
		state, g := stateOf("region", "a1 a2 b1 b2 c1 c2"), Group{Voters: 5}
		for _, id := range state.NodeIDs() {
			g.Replicas = append(g.Replicas, Replica{Node: id, Voter: id != "c2"})
		}
		network := Network{Links: []FailedLink{{A: LinkEnd{Region: "a"}, B: LinkEnd{Region: "b"}, Via: []string{"c1"}}}}
		for id := range strings.FieldsSeq(tt.relays) {
			network.relays = append(network.relays, state.Node(id))
		}
		needed := ""
		for _, n := range network.SoleRelays(state) {
			needed += n.Node
		}
		s := g.Survival(state, network)
		if s.Met || strings.Join(s.FatalNodes, " ") != tt.nodes || !slices.Equal(s.FatalRegions, []string{"c"}) ||
			needed != tt.needed {
			t.Errorf("%+v: got %+v, needed %q", tt, s, needed)
		}
	}
}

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
		{"node", "a1 a2 a3", "", "", "", true},
		{"node", "a1 a2 a3", "a3", "a1 a2", "", false},
		{"node", "a1 a2 a3", "a2 a3", "", "", false},
		{"node", "a1", "", "a1", "", false},
		{"region", "a1 a2 b1 b2 c1", "", "", "", true},
		{"region", "a1 a2 b1 b2 c1", "a2", "", "b", false},
		{"region", "a1 a2 b1 b2 c1", "c1", "", "a b", false},
		{"region", "a1 a2 b1 b2 c1", "a1 a2", "b1 b2 c1", "b c", false},
		{"region", "a1 a2 a3 b1 b2 c1", "", "", "a", false},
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
		if s := g.Survival(state, network); s.Met || strings.Join(s.FatalNodes, " ") != tt.nodes || !slices.Equal(s.FatalRegions, []string{"c"}) || needed != tt.needed {
			t.Errorf("%+v: got %+v, needed %q", tt, s, needed)
		}
	}
}

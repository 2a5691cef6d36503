package admin

import (
	"slices"
	"strings"
	"testing"

	"phonond/cluster/internal/control/health"
	"phonond/fsm/system"
)

func TestGoalWarningNamesOnlyTrueCauses(t *testing.T) {
	unrelated := health.Network{Links: []health.FailedLink{{A: health.LinkEnd{Node: "a1"}, B: health.LinkEnd{Node: "c2"}}}}
	for _, tt := range []struct {
		voters, down string
		network      health.Network
		want         string
	}{
		{"a1 a2 b1 b2 c1", "a2", unrelated, "a2 is down: losing region b"},
		{"a1 a2 b1", "", health.Network{}, "one region has at least half of the voters: losing region a"},
		{"a1 b1", "", health.Network{}, "voters are missing: losing region a or b, or node a1 or b1"},
	} {
		state, g := &system.State{Goal: "region"}, health.GroupView{Name: "g", Leader: "a1", Planned: 5}
		for id := range strings.FieldsSeq(tt.voters + " c2") {
			r := health.Replica{Node: id, Voter: id != "c2"}
			if id == tt.down {
				r.Trouble, r.Risk = "does not answer", "is down"
			}
			state.Nodes = append(state.Nodes, system.Node{ID: id, Region: id[:1]})
			g.Health.Replicas = append(g.Health.Replicas, r)
		}
		g.Health.Voters = len(g.Health.Replicas) - 1
		want := "the survival goal is not met, because " + tt.want + " would stop group g"
		if got := goalWarnings(state, []health.GroupView{g}, tt.network); !slices.Equal(got, []string{want}) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

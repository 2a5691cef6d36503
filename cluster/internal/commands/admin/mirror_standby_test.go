package admin

import (
	"strings"
	"testing"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

func TestNoStandbyIsPromisedWhileAnOlderReleaseLeads(t *testing.T) {
	state := &system.State{
		Features: feature.Repair,
		Nodes:    []system.Node{{ID: "a1", Region: "a"}, {ID: "b1", Region: "b"}, {ID: "b2", Region: "b"}},
	}
	groups := []health.GroupView{{Name: placement.System, Leader: "a1"}}
	mirrors := func(string) bool { return true }
	got := standbyOutlook(state, groups, health.NodeReports{"a1": {}}, mirrors, placement.Node{ID: "b1", Region: "b"})
	if !strings.Contains(got, "node a1") || !strings.HasSuffix(got, "upgrade it") {
		t.Errorf("standbyOutlook() = %q, want the advice to upgrade a1", got)
	}
}

func TestTakeoverIsPromisedOnlyIfAStandbyIsReady(t *testing.T) {
	standby := func(group string, state mirrortoredis.State, err string) mirrorReply {
		return mirrorReply{Mirror: true, Copies: []mirrortoredis.Status{
			{Group: group, Role: mirrortoredis.Standby, Writer: "b1", State: state, Error: err},
		}}
	}
	const stalled = "no standby is ready; node b1 is unreachable, so restart it; "
	for _, tt := range []struct {
		learners []string
		b2       mirrorReply
		want     string
	}{
		{[]string{"b1", "b2"}, standby("a", mirrortoredis.OK, "an old one"), "another node will take over within seconds"},
		{[]string{"b1"}, standby("b", mirrortoredis.OK, ""), stalled + "see phononctl status"},
		{
			[]string{"b1", "b2"}, standby("b", mirrortoredis.OK, ""),
			stalled + "node b2 has not opened its replica yet; see phononctl status",
		},
		{
			[]string{"b1", "b2"}, standby("a", mirrortoredis.Unreachable, "EOF"),
			stalled + "the mirror on node b2 is in state unreachable (EOF); see phononctl status",
		},
		{[]string{"b1", "b2"}, mirrorReply{}, stalled + unconfigured("b2") + "; see phononctl status"},
	} {
		state := &system.State{
			Nodes:  []system.Node{{ID: "a1", Region: "a"}, {ID: "b1", Region: "b"}, {ID: "b2", Region: "b"}},
			Groups: []system.Group{{Name: "a", Voters: []string{"a1"}, Learners: tt.learners}},
		}
		replies := map[string]mirrorReply{"a1": standby("a", mirrortoredis.OK, ""), "b2": tt.b2}
		if got := takeoverOutlook(state, "b", "a", replies); got != tt.want {
			t.Errorf("with the learners %v and b2 reporting %+v:\n got %q\nwant %q", tt.learners, tt.b2, got, tt.want)
		}
	}
}

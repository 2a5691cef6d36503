package admin

import (
	"testing"

	"phonond/cluster/internal/mirrortoredis"
	"phonond/fsm/system"
)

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

package health

import (
	"strings"
	"testing"

	"phonond/cluster/status"
)

func TestNodeIsDownOnlyIfAMajorityHearsNothingFromIt(t *testing.T) {
	all := strings.Fields("a b c d")
	for _, tt := range []struct{ unreachable, running, starting, want string }{
		{unreachable: "b", want: status.NodeUp},
		{unreachable: "a", want: status.NodeDown},
		{unreachable: "a", running: "a", want: status.NodeUnreachable},
		{unreachable: "a b", want: status.NodeUnreachable},
		{unreachable: "a b", starting: "a", want: status.NodeStarting},
	} {
		reports := NodeReports{tt.starting: {Starting: "its disk is full"}}
		if got := nodeStates(all, strings.Fields(tt.unreachable), strings.Fields(tt.running), reports)["a"]; got != tt.want {
			t.Errorf("%+v: a is %s", tt, got)
		}
	}
}

// phononctl recognizes a node that is down by this text.
func TestTroubleKeepsItsReleasedText(t *testing.T) {
	r := evaluateReplica(new(absent("a", true, status.NodeDown)), nil)
	if r.Trouble != "does not answer" || r.Risk != "is down" {
		t.Errorf("trouble %q, risk %q", r.Trouble, r.Risk)
	}
}

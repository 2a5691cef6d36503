package health

import (
	"strings"
	"testing"

	"phonond/cluster/status"
)

func TestNodeIsDownOnlyIfAMajorityHearsNothingFromIt(t *testing.T) {
	all := strings.Fields("a b c d")
	for _, tt := range []struct{ unreachable, running, starting, want string }{
		{"b", "", "", status.NodeUp},
		{"a", "", "", status.NodeDown},
		{"a", "a", "", status.NodeUnreachable},
		{"a b", "", "", status.NodeUnreachable},
		{"a b", "", "a", status.NodeStarting},
	} {
		reports := NodeReports{tt.starting: {Starting: "its disk is full"}}
		if got := nodeStates(all, strings.Fields(tt.unreachable), strings.Fields(tt.running), reports)["a"]; got != tt.want {
			t.Errorf("%+v: a is %s", tt, got)
		}
	}
}

// Released clients recognize a node that is down by this text.
func TestTroubleKeepsItsReleasedText(t *testing.T) {
	r := evaluateReplica(new(absent("a", true, status.NodeDown)), nil)
	if r.Trouble != "does not answer" || r.Risk != "is down" {
		t.Errorf("trouble %q, risk %q", r.Trouble, r.Risk)
	}
}

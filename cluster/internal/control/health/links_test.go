package health

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/peer/transport"
	"phonond/fsm/system"
)

// stateOf returns metadata with the given nodes. A node's region is the first letter of its id.
func stateOf(goal, nodes string) *system.State {
	s := &system.State{Goal: goal}
	for id := range strings.FieldsSeq(nodes) {
		s.Nodes = append(s.Nodes, system.Node{ID: id, Region: id[:1]})
	}
	return s
}

func TestFailedLinksAreSummarizedAndOmitNodesThatAreDown(t *testing.T) {
	// A report is FROM>PEER, then /RELAY if there is one, then ! if only large packets are lost.
	for _, tt := range []struct{ name, reports, down, started, want string }{
		{"one direction", "a1>b1/c1", "", "", "node a1, node b1 [c1]"},
		{"both directions", "a1>b1/c1 b1>a1/a2", "", "", "node a1, node b1 [a2 c1]"},
		{"two regions", "a1>b1/c1 a1>b2/c1 b1>a2/c1 a2>b2/c1", "", "", "region a, region b [c1]"},
		{"a node and a region", "c1>b1 c1>b2", "", "", "node c1, region b []"},
		{"three of four pairs", "a1>b1/c1 a1>b2/c1 a2>b2/c1", "", "", "node a1, region b [c1]; node a2, node b2 [c1]"},
		{"different faults", "a1>b1/c1 a1>b2/c1!", "", "", "node a1, node b1 [c1]; node a1, node b2 [c1] large"},
		{"within a region", "a1>a2/c1", "", "", "node a1, node a2 [c1]"},
		{"a node is down", "a1>b1 a2>b1/c1 c1>b1", "b1", "", ""},
		{"a node has just started", "a1>b1", "", "b1", ""},
		{"a removed node", "a1>x1", "", "", ""},
		{"small packets arrive", "a1>b1! a1>b2!", "b1 b2", "", "node a1, region b [] large"},
	} {
		state, reports := stateOf("region", "a1 a2 b1 b2 c1"), NodeReports{}
		for text := range strings.FieldsSeq(tt.reports) {
			text, large := strings.CutSuffix(text, "!")
			from, text, _ := strings.Cut(text, ">")
			peer, via, _ := strings.Cut(text, "/")
			reports[from] = NodeReport{
				Uptime: time.Hour,
				Links:  append(reports[from].Links, transport.FailedLink{Peer: peer, Via: via, For: time.Minute, DropsLarge: large}),
			}
		}
		if tt.started != "" {
			reports[tt.started] = NodeReport{Uptime: time.Second}
		}
		var got []string
		for _, l := range FailedLinks(state, []GroupView{{UnreachableNodes: strings.Fields(tt.down)}}, reports) {
			got = append(got, fmt.Sprintf("%v, %v %v%s", l.A, l.B, l.Via, strings.Repeat(" large", one(l.DropsLarge))))
		}
		if got := strings.Join(got, "; "); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

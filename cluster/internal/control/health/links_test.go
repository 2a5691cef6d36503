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
		{name: "one direction", reports: "a1>b1/c1", want: "node a1, node b1 [c1]"},
		{name: "both directions", reports: "a1>b1/c1 b1>a1/a2", want: "node a1, node b1 [a2 c1]"},
		{name: "two regions", reports: "a1>b1/c1 a1>b2/c1 b1>a2/c1 a2>b2/c1", want: "region a, region b [c1]"},
		{name: "a node and a region", reports: "c1>b1 c1>b2", want: "node c1, region b []"},
		{
			name:    "three of four pairs",
			reports: "a1>b1/c1 a1>b2/c1 a2>b2/c1",
			want:    "node a1, region b [c1]; node a2, node b2 [c1]",
		},
		{
			name:    "different faults",
			reports: "a1>b1/c1 a1>b2/c1!",
			want:    "node a1, node b1 [c1]; node a1, node b2 [c1] large",
		},
		{name: "within a region", reports: "a1>a2/c1", want: "node a1, node a2 [c1]"},
		{name: "a node is down", reports: "a1>b1 a2>b1/c1 c1>b1", down: "b1"},
		{name: "a node has just started", reports: "a1>b1", started: "b1"},
		{name: "a removed node", reports: "a1>x1"},
		{name: "small packets arrive", reports: "a1>b1! a1>b2!", down: "b1 b2", want: "node a1, region b [] large"},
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

//go:build unix

package merging

import (
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

func TestProxiedCommandsMapToFaultInjectionPoints(t *testing.T) {
	merged, changed := resp.List(resp.Str("merged")), resp.List(resp.Str("changed"), resp.Str(`["#7"]`))
	merge := []string{"REF.MERGE", "c.a", "owner", "", `["#1"]`}
	remerge := []string{"REF.MERGE", "c.a", "owner", "digest", `["#7","#1"]`}
	for _, tt := range []struct {
		m             message
		point, merged string
	}{
		{m: message{Args: merge}, point: "before-merge-a"},
		{m: message{Args: merge, Reply: &merged}, point: "after-merge-a", merged: "#1"},
		{m: message{Args: merge, Reply: &changed}, point: "after-merge-a"},
		{m: message{Args: remerge, Reply: &merged}, point: "after-remerge-a", merged: "#7 #1"},
		{m: message{Args: []string{"REF.MERGE", "any", "owner", "", ""}}, point: "before-probe"},
		{m: message{Args: []string{"REF.DONE", "other.a", "1"}}},
		{m: message{Args: []string{"PING"}}},
	} {
		got := ""
		if p, ok := tt.m.point("c."); ok {
			got = p.String()
		}
		if merged := strings.Join(tt.m.merged(), " "); got != tt.point || merged != tt.merged {
			t.Errorf("%s: point %q, merged %q; want %q, %q", tt.m, got, merged, tt.point, tt.merged)
		}
	}
}

func TestFaultMatrixRequiresEveryProtocolStep(t *testing.T) {
	steps, reached := requiredSteps, map[point]bool{}
	for _, s := range steps {
		reached[point{s, true}] = true
	}
	if points, err := pointsOf(reached); err != nil || len(points) != 2*len(steps) {
		t.Errorf("points = %v, %v; want two for each of %v", points, err, steps)
	}
	for _, s := range steps {
		delete(reached, point{s, true})
		if _, err := pointsOf(reached); err == nil {
			t.Errorf("no error without the step %v", s)
		}
		reached[point{s, true}] = true
	}
}

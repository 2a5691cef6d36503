package sentinel

import (
	"slices"
	"testing"
	"time"
)

// The node is e1, in the east.
func TestOnlyClientsOfPastMastershipsLeaveForStableRemoteMaster(t *testing.T) {
	history, began := masterships{}, time.Now()
	now := began
	var leave periods
	for _, step := range []struct {
		what, master, region string
		down                 bool
		lasts                time.Duration
		leaves               []int // which of the connections opened after 5, 15, 25, ... seconds
	}{
		{what: "never the master", master: "w1", region: "west", lasts: 10 * time.Second},
		{what: "the master", master: "e1", region: "east", lasts: 10 * time.Second},
		{what: "a successor in the same region", master: "e2", region: "east", lasts: 10 * time.Second},
		{what: "a remote master that is down", master: "w1", region: "west", down: true, lasts: 10 * time.Second},
		{what: "it has just come up", master: "w1", region: "west", lasts: 4 * time.Second},
		{what: "it stays up", master: "w1", region: "west", lasts: 6 * time.Second, leaves: []int{15}},
		{what: "the master again", master: "e1", region: "east", lasts: 10 * time.Second},
		{what: "a remote master again", master: "w1", region: "west", lasts: 10 * time.Second, leaves: []int{15, 55}},
	} {
		v := &view{masters: []master{{
			instance: instance{node: step.master, down: step.down},
			name:     "east",
			group:    "east",
			region:   step.region,
			leader:   step.master,
		}}}
		for end := now.Add(step.lasts); now.Before(end); now = now.Add(pollHold) {
			leave = history.update(v, "e1", "east", []string{"east"}, func(string) bool { return false }, now)
		}
		var got []int
		for at := 5; at < 80; at += 10 {
			if leave.contain(began.Add(time.Duration(at) * time.Second)) {
				got = append(got, at)
			}
		}
		if !slices.Equal(got, step.leaves) {
			t.Errorf("%s: the connections of %v leave, want %v", step.what, got, step.leaves)
		}
	}
}

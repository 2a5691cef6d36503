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
		{"never the master", "w1", "west", false, 10 * time.Second, nil},
		{"the master", "e1", "east", false, 10 * time.Second, nil},
		{"a successor in the same region", "e2", "east", false, 10 * time.Second, nil},
		{"a remote master that is down", "w1", "west", true, 10 * time.Second, nil},
		{"it has just come up", "w1", "west", false, 4 * time.Second, nil},
		{"it stays up", "w1", "west", false, 6 * time.Second, []int{15}},
		{"the master again", "e1", "east", false, 10 * time.Second, nil},
		{"a remote master again", "w1", "west", false, 10 * time.Second, []int{15, 55}},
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

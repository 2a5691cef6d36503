package membership

import (
	"strings"
	"testing"

	"phonond/fsm/system"
)

// TestSystemGoesOnFromTheLatestState: the replica that is left may be behind the state that its node has learnt from others.
// Good voters would be taken out of the other groups otherwise.
func TestSystemGoesOnFromTheLatestState(t *testing.T) {
	at := func(epoch, born uint64, voters ...string) *system.State {
		s := &system.State{Features: system.FeatureMembers, Name: "test", ID: strings.Repeat("ab", 16), Epoch: epoch, Goal: "node", LastNumber: 9}
		for _, id := range []string{"a1", "a2", "a3"} {
			s.Nodes = append(s.Nodes, system.Node{ID: id, Region: "a", Identity: "disk of " + id, Incarnation: 1})
		}
		s.Regions, s.Slots = []system.Region{{Name: "a", Epoch: 1}}, []system.Slots{{Last: 16383, Region: "a"}}
		for _, name := range []string{"system", "a"} {
			s.Groups = append(s.Groups, system.Group{Name: name, Home: "a", Voters: voters, Leaders: voters})
		}
		s.Group("system").RecoveryGen = born
		return s
	}
	for _, c := range []struct {
		what          string
		replica, node *system.State
		voters        int
	}{
		{"the replica is behind", at(5, 0, "a1"), at(7, 0, "a1", "a2", "a3"), 3},
		{"the replica is behind by a life", at(9, 0, "a1"), at(7, 4, "a1", "a2", "a3"), 3},
		{"the node is behind", at(7, 0, "a1", "a2", "a3"), at(5, 0, "a1"), 3},
	} {
		next, epoch, err := latestOf(c.replica.Encode(), c.node)
		if err != nil {
			t.Fatalf("%s: %v", c.what, err)
		}
		// The epoch is that of the replica, which refuses a change of any other one.
		if got := len(next.Group("a").Voters); got != c.voters || epoch != c.replica.Epoch || next.Epoch != epoch {
			t.Errorf("%s: %d voters, epochs %d and %d", c.what, got, epoch, next.Epoch)
		}
	}
}

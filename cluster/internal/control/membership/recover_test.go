package membership

import (
	"strings"
	"testing"

	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// The surviving replica may lag behind the metadata that its node has learned from others. Recovering from the
// older metadata would remove healthy voters from the other groups.
func TestSystemGroupRecoveryUsesNewestKnownMetadata(t *testing.T) {
	at := func(epoch, generation uint64, voters ...string) *system.State {
		s := &system.State{
			Features:   feature.Highest,
			Name:       "test",
			ID:         strings.Repeat("ab", 16),
			Epoch:      epoch,
			Goal:       "node",
			LastNumber: 9,
		}
		for _, id := range []string{"a1", "a2", "a3"} {
			s.Nodes = append(s.Nodes, system.Node{ID: id, Region: "a", Identity: "disk of " + id, Incarnation: 1})
		}
		s.Regions, s.Slots = []system.Region{{Name: "a", Epoch: 1}}, []system.Slots{{Last: 16383, Region: "a"}}
		for _, name := range []string{"system", "a"} {
			s.Groups = append(s.Groups, system.Group{Name: name, Home: "a", Voters: voters, Leaders: voters})
		}
		s.Group("system").RecoveryGen = generation
		return s
	}
	for _, c := range []struct {
		what          string
		replica, node *system.State
		voters        int
	}{
		{what: "the replica is behind", replica: at(5, 0, "a1"), node: at(7, 0, "a1", "a2", "a3"), voters: 3},
		{
			what:    "the replica is behind by a recovery generation",
			replica: at(9, 0, "a1"),
			node:    at(7, 4, "a1", "a2", "a3"),
			voters:  3,
		},
		{what: "the node is behind", replica: at(7, 0, "a1", "a2", "a3"), node: at(5, 0, "a1"), voters: 3},
	} {
		next, epoch, err := latestOf(c.replica.Encode(), c.node)
		if err != nil {
			t.Fatalf("%s: %v", c.what, err)
		}
		// The plan must carry the replica's own metadata epoch, or the replica would reject the change.
		if got := len(next.Group("a").Voters); got != c.voters || epoch != c.replica.Epoch || next.Epoch != epoch {
			t.Errorf("%s: got %d voters, epochs %d and %d; want %d voters, epoch %d", c.what, got, epoch, next.Epoch, c.voters, c.replica.Epoch)
		}
	}
}

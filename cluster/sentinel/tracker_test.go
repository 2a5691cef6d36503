package sentinel

import (
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/fsm/system"
)

func TestTrackerNeverReturnsToEarlierLeader(t *testing.T) {
	state := &system.State{
		Regions: []system.Region{{Name: "east"}}, Slots: []system.Slots{{Last: 16383, Region: "east"}},
		Groups: []system.Group{{Name: "east", Voters: []string{"a", "b", "c"}}},
	}
	nodes := []system.Node{{ID: "a", RESPAddr: "a:1"}, {ID: "b", RESPAddr: "b:1"}, {ID: "c", RESPAddr: "c:1"}}
	tr, now := newTracker("c", config.Default().Sentinel, 3*time.Second), time.Now()
	for _, step := range []struct {
		what     string
		claimant string
		epoch    epoch
		want     string
		down     bool
	}{
		{"first leader", "a", epoch{0, 5}, "a:1", false},
		{"higher term", "b", epoch{0, 6}, "b:1", false},
		{"deposed leader", "a", epoch{0, 5}, "b:1", false},
		{"deposed leader after the timeout", "a", epoch{0, 5}, "b:1", true},
		{"recovered group", "c", epoch{1, 2}, "c:1", false},
		{"leader from before the recovery", "b", epoch{0, 6}, "c:1", false},
	} {
		now = now.Add(2 * time.Second)
		tr.observe(report{node: step.claimant, Leads: map[string]epoch{"east": step.epoch}}, now)
		if m := tr.view(state, nodes, now).master("mymaster"); m == nil || m.addr != step.want || m.down != step.down {
			t.Errorf("%s: master = %+v, want %s with down=%v", step.what, m, step.want, step.down)
		}
	}
}

package sentinel

import (
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/fsm/system"
)

// fixture is the tracker of node a. The nodes a, b and c vote in the groups east, which is the primary, and west.
type fixture struct {
	*tracker
	state *system.State
	now   time.Time
}

func newFixture() *fixture {
	voters := []string{"a", "b", "c"}
	return &fixture{
		tracker: newTracker("a", config.Default().Sentinel, 3*time.Second, time.Now()), now: time.Now(),
		state: &system.State{
			Regions: []system.Region{{Name: "east"}, {Name: "west"}}, Slots: []system.Slots{{Last: 16383, Region: "east"}},
			Groups: []system.Group{{Name: "east", Voters: voters}, {Name: "west", Voters: voters}},
		},
	}
}

func leads(node, group string, e epoch) report {
	return report{node: node, Leads: map[string]epoch{group: e}}
}

// run repeats the reports for d, and returns the last view.
func (f *fixture) run(d time.Duration, reports ...report) *view {
	for end := f.now.Add(d); f.now.Before(end); {
		f.now = f.now.Add(pollHold)
		for _, r := range reports {
			f.observe(r, f.now)
		}
	}
	return f.view(f.state, []system.Node{{ID: "a", RESPAddr: "a:1"}, {ID: "b", RESPAddr: "b:1"}, {ID: "c", RESPAddr: "c:1"}}, f.now)
}

func TestTrackerNeverReturnsToEarlierLeader(t *testing.T) {
	f := newFixture()
	for _, step := range []struct {
		what     string
		claimant string
		epoch    epoch
		want     string
		down     bool
	}{
		{what: "first leader", claimant: "a", epoch: epoch{0, 5}, want: "a:1"},
		{what: "higher term", claimant: "b", epoch: epoch{0, 6}, want: "b:1"},
		{what: "deposed leader", claimant: "a", epoch: epoch{0, 5}, want: "b:1"},
		{what: "deposed leader after the timeout", claimant: "a", epoch: epoch{0, 5}, want: "b:1", down: true},
		{what: "recovered group", claimant: "c", epoch: epoch{1, 2}, want: "c:1"},
		{what: "leader from before the recovery", claimant: "b", epoch: epoch{0, 6}, want: "c:1"},
	} {
		if m := f.run(2*time.Second, leads(step.claimant, "east", step.epoch)).master("mymaster"); m == nil || m.addr != step.want || m.down != step.down {
			t.Errorf("%s: master = %+v, want %s with down=%v", step.what, m, step.want, step.down)
		}
	}
}

// Group west was recovered on the losing side of a partition, so its valid leader has the lower generation.
func TestTrackerLeavesLeaderOfVoidRecovery(t *testing.T) {
	f := newFixture()
	f.run(time.Second, leads("a", "west", epoch{7, 2}))
	f.state.VoidNumbers = []system.Numbers{{First: 5, Last: 100}}
	f.run(pollHold)
	if m := f.run(time.Second, leads("b", "west", epoch{0, 3})).master("west"); m == nil || m.addr != "b:1" || m.down {
		t.Errorf("master = %+v, want b:1", m)
	}
}

func TestTrackerWaitsLongerWhileQuorumResponds(t *testing.T) {
	f := newFixture()
	f.run(4*time.Second, leads("b", "east", epoch{0, 1}))
	if v := f.run(5500*time.Millisecond, report{node: "a"}, report{node: "c"}); v.cutOff {
		t.Error("cut off during an election")
	}
	if v := f.run(pollHold, report{node: "a"}, report{node: "c"}); !v.cutOff {
		t.Error("not cut off after 6 s without a leader")
	}
}

func TestTrackerIgnoresItsOwnStall(t *testing.T) {
	f := newFixture()
	f.run(time.Second, leads("b", "east", epoch{0, 1}))
	f.now = f.now.Add(time.Minute)
	if v := f.run(pollHold, report{node: "a"}); v.cutOff {
		t.Error("cut off right after resuming")
	}
	if v := f.run(3*time.Second, report{node: "a"}); !v.cutOff {
		t.Error("not cut off 3 s after resuming")
	}
}

func TestOnlyLossOfPrimaryGroupDisconnectsAllClients(t *testing.T) {
	for lost, kept := range map[string]string{"east": "west", "west": "east"} {
		f := newFixture()
		f.run(time.Second, leads("a", lost, epoch{0, 1}))
		if v := f.run(time.Minute, leads("b", kept, epoch{0, 1})); v.cutOff || !v.divert || v.disconnect != (lost == "east") {
			t.Errorf("without %s: %+v", lost, v)
		}
	}
}

func TestNamesOutliveTheHomeRegion(t *testing.T) {
	f := newFixture()
	f.state.Witnesses = []string{"east"} // its group moves to the west, and keeps the keys
	f.settings.Names = []string{"mymaster", "west"}
	v := f.run(time.Second, leads("b", "east", epoch{0, 1}), leads("c", "west", epoch{0, 1}))
	for name, want := range map[string]string{"mymaster": "b:1", "east": "b:1", "west": "c:1"} {
		if m := v.master(name); m == nil || m.addr != want {
			t.Errorf("%s = %+v, want %s", name, m, want)
		}
	}
}

func TestUnknownLeaderIsGuessedOnlyAfterWaiting(t *testing.T) {
	f := newFixture()
	f.state.Groups[0].Leaders = []string{"b", "a"}
	if v := f.run(2*time.Second, leads("c", "west", epoch{0, 1})); !v.cutOff || v.divert {
		t.Errorf("right after the start: %+v", v)
	}
	v := f.run(1500*time.Millisecond, leads("c", "west", epoch{0, 1}))
	if m := v.master("mymaster"); v.cutOff || m == nil || m.addr != "b:1" || !m.down || len(v.downGroups()) > 0 {
		t.Errorf("after 3.5 s: %+v", v)
	}
}

func TestNameOutlivesItsRemovedLeader(t *testing.T) {
	if m := newFixture().run(time.Second, leads("removed", "east", epoch{0, 1})).master("mymaster"); m == nil || m.addr != "a:1" || !m.down {
		t.Errorf("master = %+v, want a:1 and down", m)
	}
}

func TestMasterIsObjectivelyDownOnlyWhileQuorumAgrees(t *testing.T) {
	f := newFixture()
	f.run(time.Second, leads("b", "east", epoch{0, 1}))
	self, agrees := report{node: "a", Down: []string{"east"}}, report{node: "c", Down: []string{"east"}}
	for _, step := range []struct {
		what    string
		reports []report
		want    bool
	}{
		{"another sentinel disagrees", []report{self, {node: "c"}}, false},
		{"it agrees", []report{self, agrees}, true},
		{"it falls silent", []report{self}, false},
		{"only this sentinel reaches the master", []report{leads("b", "east", epoch{0, 1}), agrees}, false},
	} {
		if m := f.run(7*time.Second, step.reports...).master("east"); m.objectivelyDown() != step.want {
			t.Errorf("%s: %+v", step.what, m)
		}
	}
}

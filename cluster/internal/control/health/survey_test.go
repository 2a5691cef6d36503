package health

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"phonond/cluster/status"
	"phonond/fsm/system"
)

// During a membership change, the current voters determine the quorum, not the planned ones.
func TestQuorumUsesCurrentVotersDuringMembershipChange(t *testing.T) {
	spec := &system.Group{Name: "a", Voters: []string{"a3", "a4", "a5"}}
	report := func(term uint64, voters ...string) []status.Status {
		return []status.Status{{Group: "b"}, {Group: "a", Term: term, Voters: voters, Replicas: voters}}
	}
	for name, tt := range map[string]struct {
		statuses map[string][]status.Status
		away     string
		spare    int
		says     string
	}{
		"all are up": {
			statuses: map[string][]status.Status{"a1": report(2, "a1", "a2", "a3"), "a2": report(2, "a1", "a2", "a3"), "a3": report(2, "a1", "a2", "a3")},
			spare:    1,
			says:     "election is in progress",
		},
		"two are left": {
			statuses: map[string][]status.Status{"a2": report(3, "a2", "a3"), "a3": report(2, "a1", "a2", "a3")},
			spare:    0,
			says:     "election is in progress",
		},
		"one of two is down": {
			statuses: map[string][]status.Status{"a3": report(3, "a2", "a3"), "a4": report(0)},
			away:     "a2",
			spare:    -1,
			says:     "voters a2, a3 must be up; restart a2 with",
		},
		"a learner replaces a voter on its node": {
			statuses: map[string][]status.Status{
				"a2": {{Group: "a", Replica: "a2#7", Voters: []string{"a2", "a3"}, Replicas: []string{"a2", "a3", "a2#7"}}},
			},
			away:  "a2 a3",
			spare: -2,
			says:  "restart a2, a3 with",
		},
		"none is known to be left": {
			away:  "a3 a4 a5",
			spare: -2,
			says:  "restart a3, a4, a5 with",
		},
	} {
		for node, all := range tt.statuses {
			all[len(all)-1].Replica = cmp.Or(all[len(all)-1].Replica, node)
		}
		g := &GroupView{Name: "a"}
		g.findVoters(spec, tt.statuses)
		if !slices.Equal(g.DownVoters, strings.Fields(tt.away)) || g.Spare() != tt.spare ||
			!strings.Contains(g.WhyNoLeader("phononctl recover a"), tt.says) {
			t.Errorf("%s: unexpected down voters %v, spare %d or advice %q", name, g.DownVoters, g.Spare(), g.WhyNoLeader("phononctl recover a"))
		}
	}
}

// A removed node exits when it is started, so restarting it cannot restore quorum.
func TestQuorumLossAdviceNeverSuggestsRestartingRemovedNodes(t *testing.T) {
	g := &GroupView{Name: "a", Voters: []string{"a1", "a2", "b1"}, DownVoters: []string{"a1", "a2"}, Removed: []string{"a1"}}
	if why := g.WhyNoLeader("phononctl recover a"); !strings.Contains(why, "; restart a2 with") {
		t.Error(why)
	}
	g.Removed = g.DownVoters
	if why := g.WhyNoLeader("phononctl recover a"); strings.Contains(why, "start ") || !strings.HasSuffix(why, "phononctl recover a") {
		t.Error(why)
	}
}

// Voters that are running may have elected a leader that no reachable node follows.
func TestRunningVotersCountAlthoughTheyDoNotAnswer(t *testing.T) {
	g := &GroupView{Name: "a", Voters: []string{"a1", "a2", "b1"}, DownVoters: []string{"a1", "a2"}, asker: "b1"}
	if g.Spare() != -1 || g.WhyHidden() != "" {
		t.Errorf("with two voters down: spare %d, hidden %q", g.Spare(), g.WhyHidden())
	}
	g.Running = []string{"a2"}
	if g.Spare() != 0 || !strings.HasSuffix(g.WhyHidden(), "node b1 cannot reach a2") {
		t.Errorf("with one of them running: spare %d, hidden %q", g.Spare(), g.WhyHidden())
	}
}

func TestLeaseWarningNamesVotersThatGrantNoLease(t *testing.T) {
	voter := func(node string, unreachable, leases bool) Report {
		return Report{Node: node, Voter: true, Unreachable: unreachable, Reported: !unreachable, Status: status.Status{Leases: leases}}
	}
	for want, others := range map[string][]Report{
		"these are unreachable: a2, a3":                                {voter("a2", true, false), voter("a3", true, false), voter("a4", false, true)},
		"these are unreachable: a2; these do not have the setting: a3": {voter("a2", true, false), voter("a3", false, false)},
		"a lease yet, which takes a moment after a leader change":      {voter("a2", false, true), voter("a3", false, true)},
	} {
		g := &GroupView{Leader: "a1", Replicas: append(others, voter("a1", false, true), Report{Node: "b1", Unreachable: true})}
		if why := g.WhyNoLease(); !strings.HasSuffix(why, want) {
			t.Errorf("WhyNoLease() = %q, want suffix %q", why, want)
		}
	}
}

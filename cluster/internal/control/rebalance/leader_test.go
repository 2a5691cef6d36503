package rebalance

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
	"phonond/scripts/harness/virtualtime"
)

// fiveNodes returns a cluster whose one group, eu, has three voters at home and two in region us.
func fiveNodes() *metadata.State {
	ids := []string{"eu1", "eu2", "eu3", "us1", "us2"}
	s := &system.State{
		Features: feature.Highest,
		Groups:   []system.Group{{Name: "eu", Home: "eu", Voters: ids, Leaders: ids}},
	}
	for _, id := range ids {
		s.Nodes = append(s.Nodes, system.Node{ID: id, Region: id[:2]})
	}
	state := new(metadata.State)
	state.Store(s)
	return state
}

type candidate struct {
	status.Status
	err        error
	cannotDial bool
}

// fakeProber holds, by node, how it differs from a healthy follower.
type fakeProber map[string]func(*candidate)

func (p fakeProber) candidate(node string) candidate {
	c := candidate{Status: status.Status{Group: "eu", Term: 2, LastLog: 10}}
	if impair := p[node]; impair != nil {
		impair(&c)
	}
	return c
}

func (p fakeProber) replicasOn(node string) ([]status.Status, error) {
	c := p.candidate(node)
	return []status.Status{c.Status}, c.err
}

func (p fakeProber) dialsQuorum(node string, _ []string) bool { return !p.candidate(node).cannotDial }

func lowDisk(c *candidate)  { c.Space.Level = status.SpaceLow }
func fullDisk(c *candidate) { c.Space.Level = status.SpaceFull }
func slowDisk(c *candidate) { c.SlowDisk = true }

var leading = status.Status{Group: "eu", Term: 2, Commit: 10, Voters: []string{"eu1", "eu2", "eu3"}}

func TestTargetIsFirstOtherVoterWithBestDisk(t *testing.T) {
	for _, tt := range []struct {
		name  string
		nodes fakeProber
		want  string
	}{
		{"all healthy", nil, "eu2"},
		{"healthy before low", fakeProber{"eu2": lowDisk}, "eu3"},
		{"healthy before slow", fakeProber{"eu2": slowDisk}, "eu3"},
		{"slow before full", fakeProber{"eu2": fullDisk, "eu3": slowDisk}, "eu3"},
		{"all full", fakeProber{"eu2": fullDisk, "eu3": fullDisk}, "eu2"},
	} {
		got, err := chooseTarget(tt.nodes, "eu1", leading, []string{"eu1", "learner", "eu2", "eu3"}, status.SpaceFull)
		if got != tt.want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", tt.name, got, err, tt.want)
		}
	}
}

func TestNodeIsNoTargetWhileOnlyItsLostReplicaVotes(t *testing.T) {
	repairing := leading
	repairing.Replicas = []string{"eu1", "eu2", "eu3", "eu2#4"}
	nodes := fakeProber{"eu2": func(c *candidate) { c.Replica = "eu2#4" }}
	if got, err := chooseTarget(nodes, "eu1", repairing, []string{"eu2", "eu3"}, status.SpaceOK); got != "eu3" {
		t.Errorf("got %q, %v; want eu3", got, err)
	}
}

func TestUnfitTargetIsRefusedWithReason(t *testing.T) {
	for reason, impair := range map[string]func(*candidate){
		"its disk is":     lowDisk,
		"recently slow":   slowDisk,
		"unreachable":     func(c *candidate) { c.err = errors.New("timeout") },
		"last entry is 9": func(c *candidate) { c.LastLog-- },
		"not up to date":  func(c *candidate) { c.LastContact = -1 },
		"1s ago":          func(c *candidate) { c.LastContact = time.Second },
		"later term":      func(c *candidate) { c.Term++ },
		"cannot connect":  func(c *candidate) { c.cannotDial = true },
		"no other voter":  func(c *candidate) { c.Group = "us" },
	} {
		got, err := chooseTarget(fakeProber{"eu2": impair}, "eu1", leading, []string{"eu2"}, status.SpaceOK)
		if err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("got %q, %v; want an error with %q", got, err, reason)
		}
	}
}

func wantNodes(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("got nodes %v, want %v", got, want)
	}
}

func TestFailoverOrderEndsWithOneDistantNonWitness(t *testing.T) {
	s := fiveNodes().Load()
	wantNodes(t, FailoverOrder(s, "eu", "eu2"), "eu1", "eu3", "us1")
	s.Witnesses = []string{"us"}
	wantNodes(t, FailoverOrder(s, "eu", "eu2"), "eu1", "eu3")
}

func TestPinOverridesHomeRegion(t *testing.T) {
	s := fiveNodes().Load()
	g := s.Group("eu")
	wantNodes(t, preferredLeaders(s, g), "eu1", "eu2", "eu3")
	g.Pinned = "us2"
	wantNodes(t, preferredLeaders(s, g), "us2")
}

func TestOnlyVerySlowDiskMovesLeadershipAbroad(t *testing.T) {
	l := &Leader{Region: "eu", State: fiveNodes()}
	const fast = time.Millisecond
	others := map[string]time.Duration{"eu2": slowerThanRemote, "eu3": fast, "us1": fast, "us2": fast}
	wantNodes(t, l.fasterLeaders("eu", storage.SlowWrite, others), "eu3")
	wantNodes(t, l.fasterLeaders("eu", slowerThanRemote, others), "eu3", "us1", "us2")
}

func TestSlowDiskPenaltyRunsFromLastMark(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var disk SlowDisk
		if !disk.mark() {
			t.Error("a new disk was already marked")
		}
		for range 2 {
			time.Sleep(slowDiskPenalty - time.Second)
			if disk.mark() {
				t.Error("the mark expired early")
			}
		}
		time.Sleep(slowDiskPenalty)
		if disk.Recently() {
			t.Error("the mark did not expire")
		}
	})
}

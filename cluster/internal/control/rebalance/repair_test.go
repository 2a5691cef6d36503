package rebalance

import (
	"slices"
	"testing"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/status"
	"phonond/scripts/harness/virtualtime"
)

const repairAfter = time.Minute

type fakeWitnesses map[string]time.Duration

func (w fakeWitnesses) LastHeard([]string) map[string]time.Duration { return w }

// repairTest drives a Repairer in virtual time. Membership changes are paused, so a decision that is due shows as the
// reason for waiting, and needs no system group to store it.
type repairTest struct {
	*Repairer
	t *testing.T
}

// The outcomes of a check.
const (
	nothingDue  = ""
	decisionDue = "membership changes are paused: phononctl node resume"
)

func runRepair(t *testing.T, name string, test func(repairTest)) {
	t.Run(name, func(t *testing.T) {
		virtualtime.Test(t, func(t *testing.T) {
			r := &Repairer{Node: "eu1", Delay: repairAfter, State: fiveNodes(), Witnesses: fakeWitnesses{}}
			r.State.Load().Settings = map[string]string{metadata.MembersPaused: "yes"}
			test(repairTest{Repairer: r, t: t})
		})
	})
}

// after waits, and verifies the outcome of a check at which all but the silent nodes answer.
func (r repairTest) after(wait time.Duration, want string, silent ...string) {
	r.t.Helper()
	time.Sleep(wait)
	var peers []status.Peer
	for _, id := range r.State.Load().NodeIDs() {
		if !slices.Contains(silent, id) {
			peers = append(peers, status.Peer{Node: id})
		}
	}
	got := nothingDue
	if err := r.check(peers); err != nil {
		got = err.Error()
	}
	if got != want {
		r.t.Fatalf("check: got %q, want %q", got, want)
	}
}

func TestDemotionIsDue(t *testing.T) {
	runRepair(t, "after the delay", func(r repairTest) {
		r.after(0, nothingDue, "eu2")
		r.after(repairAfter-time.Second, nothingDue, "eu2")
		r.after(time.Second, decisionDue, "eu2")
	})
	runRepair(t, "never with repair off", func(r repairTest) {
		r.Delay = 0
		r.after(0, nothingDue, "eu2")
		r.after(time.Hour, nothingDue, "eu2")
	})
	runRepair(t, "never while another node hears from it", func(r repairTest) {
		r.Witnesses = fakeWitnesses{"eu2": time.Second}
		r.after(0, nothingDue, "eu2")
		r.after(time.Hour, nothingDue, "eu2")
	})
	runRepair(t, "a whole delay after a restart", func(r repairTest) {
		r.after(0, nothingDue, "eu2")
		r.State.Load().Node("eu2").Incarnation++
		r.after(repairAfter, nothingDue, "eu2")
		r.after(repairAfter, decisionDue, "eu2")
	})
	runRepair(t, "a whole delay after a large outage", func(r repairTest) {
		r.after(0, nothingDue, "us1", "us2")
		r.after(time.Hour, errLargeOutage.Error(), "us1", "us2")
		r.after(repairAfter-time.Second, nothingDue, "us2")
		r.after(time.Second, decisionDue, "us2")
	})
}

func TestRestorationIsDueEvenWithRepairOff(t *testing.T) {
	runRepair(t, "once the node answers steadily", func(r repairTest) {
		r.Delay = 0
		r.State.Load().Node("eu2").Dead = true
		r.after(0, nothingDue)
		r.after(returnDelay, nothingDue, "eu2")
		r.after(time.Second, nothingDue)
		r.after(returnDelay, decisionDue)
	})
	runRepair(t, "once all returning nodes do", func(r repairTest) {
		r.Delay = 0
		r.State.Load().Node("eu2").Dead = true
		r.State.Load().Node("eu3").Dead = true
		r.after(0, nothingDue, "eu3")
		r.after(returnDelay, nothingDue)
		r.after(returnDelay, decisionDue)
	})
}

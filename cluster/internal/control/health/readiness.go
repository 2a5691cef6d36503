package health

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"phonond/cluster/status"
)

// Severity ranks how a [Problem] affects a node's readiness.
type Severity uint8

// The severities, in increasing order.
const (
	// Healthy means that there is no problem.
	Healthy Severity = iota
	// Unknown means that no leader can confirm that the node is caught up. A starting node stays unready only
	// briefly, because after a full cluster stop an orchestrator may start the next node only once this one is
	// ready.
	Unknown
	// Syncing means that a new replica or a learner is catching up. It keeps a starting node unready, but does
	// not affect a ready one.
	Syncing
	// Lagging means that a voter is behind its leader.
	Lagging
	// DiskImpaired means that a voter's disk is low, full or too slow to store entries.
	DiskImpaired
)

// Problem is a reason why a node may not be ready.
type Problem struct {
	Severity
	Why string
}

// CheckLocal assesses a local replica. lead is the status of the group's leader, or nil if no leader responded.
func CheckLocal(here, lead *status.Status) Problem {
	if lead == nil {
		return Problem{
			Severity: Unknown,
			Why:      fmt.Sprintf("group %s has no leader to confirm that the local replica is caught up", here.Group),
		}
	}
	voter := slices.Contains(lead.Voters, here.Node)
	r := evaluateReplica(&Report{Node: here.Node, Voter: voter, Reported: true, Status: *here}, lead)
	f := Problem{Severity: Healthy, Why: fmt.Sprintf("the replica of group %s %s", here.Group, r.Risk)}
	switch {
	case r.Risk == "":
		return Problem{}
	case !r.disk && voter:
		f.Severity = Lagging
	case !r.disk:
		f.Severity = Syncing
	case voter && !quorumImpaired(lead):
		f.Severity = DiskImpaired
	}
	return f
}

// quorumImpaired reports whether too few voters have healthy disks to form a quorum. Replicas hold the same
// data, so their disks tend to fill together. Marking all nodes unready would then only keep clients from
// connecting to delete keys.
func quorumImpaired(lead *status.Status) bool {
	bad := one(diskImpaired(lead.Space))
	for _, p := range lead.Peers {
		bad += one(p.Voter && diskImpaired(p.Space))
	}
	return len(lead.Voters)-bad < len(lead.Voters)/2+1
}

func diskImpaired(disk status.Space) bool { return disk.Level != status.SpaceOK || disk.Slow }

const (
	// lagTolerance is how long a ready node may lag before it becomes unready. Busy nodes lag occasionally.
	lagTolerance = 10 * time.Second
	// leaderWait is how long a starting node waits for leaders to compare itself with.
	leaderWait = 30 * time.Second
)

// Readiness turns successive problem reports into a ready or unready state, with hysteresis so that load does
// not make it flap. The zero value is that of a node that has just started.
type Readiness struct {
	ready bool
	worst Severity
	since time.Time // when the worst severity last changed
}

// Next updates the state from the current problems. If the node is not ready, it returns the worst problem as
// an error.
func (r *Readiness) Next(now time.Time, problems []Problem) error {
	worst := Problem{}
	for _, f := range problems {
		if f.Severity > worst.Severity {
			worst = f
		}
	}
	if worst.Severity != r.worst {
		r.worst = worst.Severity
		r.since = now
	}
	lasted := now.Sub(r.since)
	switch worst.Severity {
	case Healthy:
		r.ready = true
	case Unknown:
		r.ready = r.ready || lasted >= leaderWait
	case Syncing: // a ready node stays ready while it syncs an additional replica
	case Lagging:
		r.ready = r.ready && lasted < lagTolerance
	case DiskImpaired:
		r.ready = false
	}
	if r.ready {
		return nil
	}
	return errors.New(worst.Why)
}

package sim

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"phonond/cluster/test/sim/owners"
	"phonond/scripts/lab/history/suite"
)

const (
	// ownerApplications is the number of clients of package owners.
	ownerApplications = 2
	// firstOwnerID is the number of the first of them in [Result.Parts]. It is above those of all other workloads.
	firstOwnerID = 100
)

// runsOwners reports whether the workload of package owners runs beside the plan's. It does in every second seed.
func (r *run) runsOwners() bool { return suite.Rand(r.seed, "owners").IntN(2) == 0 }

// startOwners creates the restricted users, and starts their applications.
func (r *run) startOwners(clients *sync.WaitGroup) {
	c := owners.Config{
		Now:      r.monitor.now,
		Tags:     r.ownerTags(),
		Think:    r.think,
		Stop:     r.clientsCtx.Done(),
		Migrates: r.has("place") || r.has("region") || r.has("recover"),
		Dial: func(node string) (suite.Conn, error) {
			conn, err := r.dial(node)
			return timedConn{Client: conn, run: r, limited: true}, err
		},
		Migration: func() (uint64, bool) {
			s := r.monitor.repairs.state()
			return s.LastMigration, s.Migration != nil
		},
	}
	for _, region := range r.plan.regions {
		c.Regions = append(c.Regions, r.inRegion(region.Name))
	}
	r.owners = owners.New(c)
	_, _ = r.replies(r.cluster.Names()[0], r.owners.Users()) // the applications create those that are missing
	for i := range ownerApplications {
		if name := fmt.Sprint("owner", i); r.includes("c", firstOwnerID+i) {
			clients.Go(func() { r.owners.Run(suite.Rand(r.seed, name), name) })
		}
	}
}

// ownerTags returns hash tags that migrate with the keys of the plan's workloads, and two that the default placement
// may put in other regions.
func (r *run) ownerTags() []string {
	tags := []string{"left", "right"}
	for _, workload := range r.plan.workloads {
		tags = append(tags, workloadPrefixes[workload]...)
	}
	return tags
}

// checkOwners judges the replies that the applications have got. All recoveries must be over.
func (r *run) checkOwners() {
	if r.owners == nil {
		return
	}
	var losses []owners.Loss
	for _, recovery := range r.recoveries {
		until := slices.Max(append(slices.Collect(maps.Values(recovery.Rejoined)), recovery.Healed))
		losses = append(losses, owners.Loss{From: recovery.LossFrom, Until: until})
	}
	if violation := r.owners.Check(losses); violation != "" {
		r.monitor.violation("%s", violation)
	}
}

package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"phonond/scripts/harness/proctest"
)

// Each failover suite runs all libraries at the same time, on a cluster of its own.
const (
	sentinelSuite = "failover with Sentinel"
	clusterSuite  = "failover in cluster mode"
)

const (
	// failoverTimeout bounds a failover suite.
	failoverTimeout = 10 * time.Minute
	// recoveryTimeout is how long a library may take to work again, on a machine of any speed.
	recoveryTimeout = time.Minute
	// clusterLimit bounds a cluster client's recovery from the loss of a node.
	clusterLimit = 15 * time.Second
)

// The faults that hit the master.
const (
	killFault      = "kill -9"
	termFault      = "SIGTERM"
	partitionFault = "partition"
)

// masterFault is a fault of the node that the sentinels name.
type masterFault struct {
	name           string
	limit          time.Duration // bounds a library's longest pause
	inject, repair func(*testbed, context.Context, *proctest.Node) error
}

var masterFaults = []masterFault{
	{killFault, 3 * time.Second, (*testbed).kill, (*testbed).restart},
	{termFault, 1500 * time.Millisecond, (*testbed).terminate, (*testbed).restart},
	{partitionFault, 10 * time.Second, (*testbed).isolate, (*testbed).heal},
}

// possibleFaults returns the faults that this user can inject, and whether the user is root.
func possibleFaults(r *report) (faults []masterFault, root bool) {
	if os.Geteuid() == 0 {
		return masterFaults, true
	}
	fmt.Printf("SKIPPED %s: the partition needs root\n", r.client)
	return masterFaults[:len(masterFaults)-1], false
}

// sentinelFailover checks that the libraries' Sentinel modes recover from each fault of the master, and lose no
// acknowledged increment. Each round starts new clients and begins with another fault, so that every fault also
// hits the first sentinel in the clients' list. The short form has one round in one region, and does not limit the pauses.
func sentinelFailover(ctx context.Context, r *report) error {
	faults, root := possibleFaults(r)
	if !r.short {
		if err := sentinelAcrossRegions(ctx, r); err != nil {
			return err
		}
	}
	return withTestbed(ctx, r, sentinelMode, root, func(t *testbed) error {
		var results outages
		defer results.print()
		for round := range faults {
			if err := sentinelRound(ctx, t, slices.Concat(faults[round:], faults[:round]), &results); err != nil {
				return err
			}
			r.ok(fmt.Sprintf("round %d: all libraries recover, and no acknowledged increment is lost", round+1))
			if r.short {
				return nil
			}
		}
		return results.withinLimits()
	})
}

func sentinelRound(ctx context.Context, t *testbed, faults []masterFault, results *outages) error {
	master, err := t.master(ctx)
	if err != nil {
		return err
	}
	seeds := []string{t.sentinels[master.ID]} // the worst case: clients first ask the sentinel that fails
	for _, n := range t.Others(master) {
		seeds = append(seeds, t.sentinels[n.ID])
	}
	clients := t.startClients(ctx, seeds)
	defer clients.stop()
	if err := clients.awaitSteady(ctx, time.Now()); err != nil {
		return err
	}
	for _, f := range faults {
		master, err := t.master(ctx)
		if err != nil {
			return err
		}
		began := time.Now()
		if err := f.inject(t, ctx, master); err != nil {
			return fmt.Errorf("%s of %s: %w", f.name, master.ID, err)
		}
		if err := clients.awaitSteady(ctx, time.Now()); err != nil {
			return fmt.Errorf("after %s of %s: %w", f.name, master.ID, err)
		}
		if err := f.repair(t, ctx, master); err != nil {
			return fmt.Errorf("repair %s after %s: %w", master.ID, f.name, err)
		}
		results.addPauses(f, clients, began)
	}
	return clients.verify(t)
}

// clusterFailover checks that the libraries' cluster modes, reading from replicas, recover from the loss of each
// follower and then of the leader.
func clusterFailover(ctx context.Context, r *report) error {
	return withTestbed(ctx, r, clusterMode, false, func(t *testbed) error {
		var results outages
		defer results.print()
		leader, err := t.leader(ctx)
		if err != nil {
			return err
		}
		victims := append(t.Others(leader), leader)
		seeds := proctest.Addrs(victims) // the first victim is the node that clients ask first
		clients := t.startClients(ctx, seeds)
		defer clients.stop()
		if err := clients.awaitSteady(ctx, time.Now()); err != nil {
			return err
		}
		if err := clients.awaitReadsAt(ctx, t.Others(leader)); err != nil {
			return err
		}
		for _, n := range victims {
			role := "follower"
			if n == leader {
				role = "leader"
			}
			if err := n.Kill(); err != nil {
				return err
			}
			killed := time.Now()
			fresh := t.startClients(ctx, seeds) // these must connect while the node is down
			err := errors.Join(
				results.addRecovery(ctx, role, clients, killed),
				results.addRecovery(ctx, role+", new client", fresh, killed),
			)
			fresh.stop()
			if err = errors.Join(err, clients.verify(t), fresh.verify(t)); err != nil {
				return fmt.Errorf("after %s of %s %s: %w", killFault, role, n.ID, err)
			}
			r.ok(fmt.Sprintf("all libraries recover from the loss of %s %s", role, n.ID))
			if err := t.restart(ctx, n); err != nil {
				return err
			}
		}
		return results.withinLimits()
	})
}

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"phonond/scripts/harness/proctest"
)

// refusedRelease is the newest release whose nodes cannot run beside the current version.
const refusedRelease = "0.6.0"

// waysToUpgrade are the phrases that a refusal must contain.
var waysToUpgrade = []string{"upgrade the cluster to release " + proctest.OldestPeer, "stop all nodes"}

// checkRefusals mixes the binaries old and current in three ways. The cluster must keep working after each.
func checkRefusals(ctx context.Context, old, current string) error {
	ctx, cancel := context.WithTimeout(ctx, 3*stepTime)
	defer cancel()
	o := proctest.Options{Program: old, Regions: []proctest.Region{{Name: "east", Nodes: 3}}}
	return proctest.With(ctx, o, func(c *proctest.Cluster) error {
		r := refusals{cluster: c, old: old, current: current}
		for _, step := range []struct {
			what string
			do   func(context.Context) error
		}{
			{"the old cluster starts", c.Nodes()[0].AwaitLatestFeatures},
			{"an upgraded node exits, and rejoins with the old release", r.upgradeOne},
			{"all nodes are stopped, and upgraded", r.upgradeAll},
			{"a new node of the old release is refused", r.addOld},
		} {
			if err := step.do(ctx); err != nil {
				return fmt.Errorf("%s: %w", step.what, err)
			}
			if err := r.checkServes(ctx); err != nil {
				return fmt.Errorf("after %s: %w", step.what, err)
			}
			fmt.Printf("beside %s: %s\n", refusedRelease, step.what)
		}
		return nil
	})
}

// refusals is the state of [checkRefusals].
type refusals struct {
	cluster      *proctest.Cluster
	old, current string
	writes       int64 // the value of the counter
}

// checkServes increments a counter through every node, and waits until the replicas are equal.
func (r *refusals) checkServes(ctx context.Context) error {
	for _, n := range r.cluster.Nodes() {
		v, err := n.Call("INCR", "counter")
		if err != nil {
			return err
		}
		if r.writes++; v.Int != r.writes {
			return fmt.Errorf("node %s has incremented the counter to %d, want %d", n.ID, v.Int, r.writes)
		}
	}
	_, err := r.cluster.AwaitConvergence(ctx)
	return err
}

// upgradeOne begins a rolling upgrade, and reverts it.
func (r *refusals) upgradeOne(ctx context.Context) error {
	n := r.cluster.Nodes()[0]
	if _, _, err := n.Terminate(ctx); err != nil {
		return err
	}
	before, err := proctest.DescribeFiles(n.DataDir)
	if err != nil {
		return err
	}
	n.Program = r.current
	logged := len(n.Log())
	if err := n.Start(); err != nil {
		return err
	}
	if code, err := n.Exit(ctx); err != nil || code == 0 {
		return errors.Join(fmt.Errorf("node %s has not exited with an error", n.ID), err)
	}
	if err := checkNamesWays(n.Log()[logged:]); err != nil {
		return err
	}
	if after, err := proctest.DescribeFiles(n.DataDir); err != nil || after != before {
		return errors.Join(fmt.Errorf("node %s has changed its data directory from\n%sto\n%s", n.ID, before, after), err)
	}
	n.Program = r.old
	return n.StartAndWait(ctx)
}

// upgradeAll takes the way without the release in between.
func (r *refusals) upgradeAll(ctx context.Context) error {
	for _, n := range r.cluster.Nodes() {
		if _, _, err := n.Terminate(ctx); err != nil {
			return err
		}
		n.Program = r.current
	}
	if err := r.cluster.Start(ctx); err != nil {
		return err
	}
	return r.cluster.Nodes()[0].AwaitLatestFeatures(ctx)
}

// addOld starts a new node of the old release, which must log why it is refused, and not become a member.
func (r *refusals) addOld(ctx context.Context) error {
	n, err := r.cluster.Add("east-4", "east")
	if err != nil {
		return err
	}
	defer r.cluster.Forget(n)
	n.Program = r.old
	if err := n.Start(); err != nil {
		return err
	}
	err = proctest.Within(ctx, settleTime, func() error { return checkNamesWays(n.Log()) })
	if err := errors.Join(err, n.Kill()); err != nil {
		return err
	}
	members, err := r.cluster.Nodes()[0].Call("PHONON.MEMBERS")
	if want := len(r.cluster.Nodes()) - 1; err == nil && len(members.Elems) != want {
		err = fmt.Errorf("the cluster has %d members, want %d", len(members.Elems), want)
	}
	return err
}

func checkNamesWays(log string) error {
	for _, want := range waysToUpgrade {
		if !strings.Contains(log, want) {
			return fmt.Errorf("the refused node does not say %q:\n%s", want, log)
		}
	}
	return nil
}

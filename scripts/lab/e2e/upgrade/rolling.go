package upgrade

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/feature"
	"phonond/scripts/harness/collections"
	"phonond/scripts/harness/proctest"
)

// binaries are the programs of an upgrade.
type binaries struct {
	from, to string // the old and the new phonond
	ctl      string // the new phononctl
}

// rolling is the rolling upgrade of one cluster.
type rolling struct {
	binaries
	topology      topology
	hold          bool // the topology asks for a hold, and there is a new feature level to delay
	held          bool // the hold is in effect
	commands      []string
	rounds        int // how many rounds of commands were sent
	collections   *collections.Workload
	cluster       *proctest.Cluster
	mirror        *mirror
	loads         []*proctest.Load
	events        *events
	serial        *serializable
	openResources openResources
	token         string   // the fencing token of a lock that is held during the whole upgrade
	markers       []string // keys that were written for the backups; the value of each is its name
	oldLevel      int64    // the feature level of the old release
	ended         bool     // the upgrade has finished, so the cluster may use the new feature level
}

// stepTime bounds a node's restart, until its replicas have converged. It is how the test notices a node that
// has exited.
const stepTime = 2 * time.Minute

// clients is the number of counter clients during a restart. steady is how many replies each must get before
// and after it.
const clients, steady = 6, 100

func (r *rolling) upgrade(ctx context.Context) error {
	v, err := proctest.Call(r.cluster.Nodes()[0].RESP, "LOCK.ACQUIRE", "held", "upgrade", "3600000")
	if err != nil {
		return err
	}
	r.token = strconv.FormatInt(v.Elems[0].Int, 10)
	if err := r.cluster.Nodes()[0].AwaitLatestFeatures(ctx); err != nil {
		return err
	}
	if v, err = r.cluster.Nodes()[0].Call("PHONON.UPGRADE", "STATUS"); err != nil {
		return err
	}
	r.oldLevel = v.Field("features").Int
	r.hold = r.topology.hold && r.oldLevel < feature.Highest
	if err := runScript(r.cluster.Nodes()[0], r.openResources.begin); err != nil {
		return err
	}
	r.events, err = openEvents(ctx, r.cluster.Nodes())
	if err != nil {
		return err
	}
	defer r.events.close()
	r.serial = &serializable{
		cluster: r.cluster,
		old:     r.from,
		witness: r.topology.witness,
		began:   time.Now(),
	}
	if err := r.serial.place(ctx); err != nil {
		return err
	}
	if err := r.rotateLeaders(ctx, "before the upgrade"); err != nil {
		return fmt.Errorf("before upgrading the first node: %w", err)
	}
	if err := r.checkMirror(ctx); err != nil {
		return fmt.Errorf("before upgrading the first node: %w", err)
	}
	nodes := r.cluster.Nodes()
	// The first node is downgraded once, as after an upgrade that an operator reverts.
	type step struct {
		node *proctest.Node
		to   string
	}
	steps := []step{{nodes[0], r.to}, {nodes[0], r.from}}
	for _, n := range nodes {
		steps = append(steps, step{node: n, to: r.to})
	}
	if r.hold {
		last := nodes[len(nodes)-1]
		steps = append(steps, step{node: last, to: r.from}, step{node: last, to: r.to})
	}
	for i, s := range steps {
		began, what := time.Now(), "upgraded"
		if s.to == r.from {
			what = "downgraded"
		}
		r.ended = !r.hold && i == len(steps)-1
		backup := noBackup
		if i == 0 {
			backup = "in the mixed cluster"
		}
		if err := r.step(ctx, s.node, s.to, backup); err != nil {
			return fmt.Errorf("node %s %s: %w", s.node.ID, what, err)
		}
		fmt.Printf("%d nodes: %s %s, %v\n", len(nodes), s.node.ID, what, time.Since(began).Round(time.Millisecond))
		if i == 0 && r.hold {
			if err := r.holdThroughOldNode(ctx); err != nil {
				return err
			}
		}
	}
	for _, n := range nodes {
		if err := r.checkCountersAndLock(n); err != nil {
			return err
		}
	}
	if err := r.finish(ctx); err != nil {
		return err
	}
	if err := r.checkBackups(ctx, "after the upgrade"); err != nil {
		return err
	}
	if r.oldLevel == feature.Highest { // no format has changed, so a node can still be downgraded
		if err := r.restart(ctx, nodes[0], r.from); err != nil {
			return err
		}
		fmt.Printf("%d nodes: %s downgraded after the upgrade, which has no new feature level\n", len(nodes), nodes[0].ID)
		return r.rotateLeaders(ctx, noBackup)
	}
	return r.checkDowngradeFails(ctx, nodes[0])
}

// checkCountersAndLock checks that a node has every acknowledged increment, and that the lock is still held.
func (r *rolling) checkCountersAndLock(n *proctest.Node) error {
	for _, load := range r.loads {
		if err := load.Check(n.RESP); err != nil {
			return fmt.Errorf("check counters through node %s: %w", n.ID, err)
		}
	}
	if v, err := proctest.Call(n.RESP, "LOCK.CHECK", "held", r.token); err != nil || v.Int != 1 {
		return fmt.Errorf("node %s reports that the lock with token %s was lost (%v)", n.ID, r.token, err)
	}
	return nil
}

// finish finishes the upgrade, and completes the work that clients started under the old release.
func (r *rolling) finish(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	nodes := r.cluster.Nodes()
	r.ended = true
	err := r.underLoad(ctx, func() error {
		if r.hold {
			if err := r.changeHold(ctx, nodes[0], "finish"); err != nil {
				return err
			}
		}
		return r.awaitEnd(ctx)
	})
	if err != nil {
		return err
	}
	if err := errors.Join(r.checkAnswers(ctx), r.checkMirror(ctx)); err != nil {
		return err
	}
	if err := errors.Join(runScript(nodes[len(nodes)-1], r.openResources.finish), r.events.check(ctx)); err != nil {
		return err
	}
	fmt.Printf("%d nodes: %d events stored once, in %d generations\n", len(nodes), r.events.count(), len(r.events.generations))
	return r.serial.summarize()
}

// underLoad runs f under the cache and list-append workloads.
func (r *rolling) underLoad(ctx context.Context, f func() error) error {
	return r.serial.during(ctx, func() error { return r.events.during(ctx, f) })
}

// awaitEnd waits until all nodes are at the new feature level, and every region serves local reads.
func (r *rolling) awaitEnd(ctx context.Context) error {
	for _, n := range r.cluster.Nodes() {
		if err := n.AwaitLatestFeatures(ctx); err != nil {
			return err
		}
	}
	return r.serial.awaitLocalReads(ctx)
}

// checkDowngradeFails downgrades a node after the feature level has risen. The old binary must exit with an
// explanation, and the new one must then start on the same data.
func (r *rolling) checkDowngradeFails(ctx context.Context, n *proctest.Node) error {
	ctx, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	if _, _, err := n.Terminate(ctx); err != nil {
		return err
	}
	before := len(n.Log())
	n.Program = r.from
	if err := n.Start(); err != nil {
		return err
	}
	if code, err := n.Exit(ctx); err != nil || code == 0 {
		return fmt.Errorf("node %s runs the old release although the feature level has risen (code %d, %v)", n.ID, code, err)
	}
	if says := n.Log()[before:]; !strings.Contains(says, "feature level") && !strings.Contains(says, "log entry not understood") {
		return fmt.Errorf("node %s exited without giving the reason: %s", n.ID, says)
	}
	n.Program = r.to
	if err := n.StartAndWait(ctx); err != nil {
		return err
	}
	_, err := r.cluster.AwaitConvergence(ctx)
	fmt.Printf("%d nodes: %s refuses a downgrade, as expected\n", len(r.cluster.Nodes()), n.ID)
	return err
}

// step restarts a node with the given binary, and then lets both versions lead. backup is as for rotateLeaders.
func (r *rolling) step(ctx context.Context, n *proctest.Node, program, backup string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	err := r.underLoad(ctx, func() error {
		if err := r.restart(ctx, n, program); err != nil || !r.ended {
			return err
		}
		return r.awaitEnd(ctx) // wait here, so that the feature level rises under load
	})
	if err != nil {
		return err
	}
	if err := errors.Join(r.checkAnswers(ctx), r.checkMirror(ctx)); err != nil {
		return err
	}
	return r.rotateLeaders(ctx, backup)
}

// restart stops a node and starts it with another binary, under a counter workload on the other nodes.
func (r *rolling) restart(ctx context.Context, n *proctest.Node, program string) error {
	addrs := proctest.Addrs(r.cluster.Others(n))
	load, err := proctest.StartLoad(proctest.LoadOptions{
		Name:    fmt.Sprintf("load%d", len(r.loads)),
		Addrs:   addrs,
		Clients: clients,
		Shared:  2,
	})
	if err != nil {
		return err
	}
	r.loads = append(r.loads, load)
	err = func() error {
		if err := load.Progress(ctx, steady); err != nil {
			return err
		}
		if code, _, err := n.Terminate(ctx); err != nil || code != 0 {
			return errors.Join(fmt.Errorf("node exited with code %d", code), err)
		}
		n.Program = program
		if err := n.StartAndWait(ctx); err != nil {
			return err
		}
		return load.Progress(ctx, steady)
	}()
	return errors.Join(err, load.Stop())
}

const noBackup = ""

// rotateLeaders lets a node of each version lead each group, and sends commands of all kinds. The replicas must
// converge after each change. Unless backup is noBackup, it names the stage of the upgrade, and backups are checked
// under the leaders of each version.
func (r *rolling) rotateLeaders(ctx context.Context, backup string) error {
	groups, err := r.cluster.Nodes()[0].Groups()
	if err != nil {
		return err
	}
	for _, program := range []string{r.from, r.to} {
		leaders := map[string]*proctest.Node{}
		mayLead := func(id string) bool {
			n := r.cluster.Node(id)
			return n.Program == program && n.Region != r.topology.witness
		}
		for _, g := range groups {
			if i := slices.IndexFunc(g.Voters, mayLead); i >= 0 {
				leaders[g.Name] = r.cluster.Node(g.Voters[i])
			}
		}
		if len(leaders) == 0 {
			continue
		}
		if err := r.serial.during(ctx, func() error { return transferLeadership(ctx, leaders) }); err != nil {
			return err
		}
		if backup != noBackup {
			if err := r.checkBackups(ctx, backup); err != nil {
				return err
			}
		}
		for _, n := range []*proctest.Node{r.cluster.Nodes()[0], r.cluster.Nodes()[len(r.cluster.Nodes())-1]} {
			if err := r.sendCommands(n); err != nil {
				return err
			}
		}
		if _, err := r.cluster.AwaitConvergence(ctx); err != nil {
			return err
		}
	}
	return nil
}

// transferLeadership transfers each group's leadership to the given node.
func transferLeadership(ctx context.Context, leaders map[string]*proctest.Node) error {
	for group, n := range leaders {
		if err := n.TakeLeadership(ctx, group); err != nil {
			return err
		}
	}
	return nil
}

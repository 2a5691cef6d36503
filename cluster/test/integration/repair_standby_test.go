package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/client/admin"
	"phonond/cluster/config"
	"phonond/cluster/internal/placement"
)

// mirrorOn gives region b a mirror in the configuration of the given nodes, from their next start. Dialing its
// address fails without a socket, which virtual time could not wait for.
func (c *Cluster) mirrorOn(nodes ...string) {
	c.Configure = func(conf *config.Config) {
		conf.RepairAfter = 0 // standbys do not depend on it
		conf.MaxMemory = memoryLimit
		if slices.Contains(nodes, conf.Node) {
			conf.Mirror = config.Mirrors{"b": config.MirrorTo("127.0.0.1:65536")}
		}
	}
}

func (c *Cluster) restartInTurn(nodes ...string) {
	for _, name := range nodes {
		c.Stop(name)
		c.Start(name)
		c.WaitReady(name)
	}
}

// replicasInB returns the nodes of region b that are members of group a.
func (c *Cluster) replicasInB() (nodes []string) {
	for _, name := range c.members("a") {
		if strings.HasPrefix(name, "b") {
			nodes = append(nodes, placement.ReplicaNode(name))
		}
	}
	return nodes
}

// waitStandby waits until two nodes of region b have a replica of group a, and status has nothing to add.
func (c *Cluster) waitStandby() {
	c.t.Helper()
	c.Wait("a standby", func() bool { time.Sleep(100 * time.Millisecond); return len(c.replicasInB()) == 2 })
	c.waitStatus("a-1", "the mirror has a standby", func(s admin.Status) bool {
		return !slices.ContainsFunc(s.Warnings, func(w string) bool { return strings.Contains(w, "one replica") })
	})
}

// waitWarningWith waits for a warning of a-1 that contains all the parts.
func (c *Cluster) waitWarningWith(parts ...string) {
	c.t.Helper()
	c.waitStatus("a-1", strings.Join(parts, " ... "), func(s admin.Status) bool {
		return slices.ContainsFunc(s.Warnings, func(w string) bool {
			return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(w, part) })
		})
	})
}

const noStandby = "one replica for the mirror of b"

func TestMirrorAddedByARollingRestartGetsAStandbyAndMovesNoVote(t *testing.T) {
	t.Parallel()
	withRepair(t, placement.GoalNode, nil, func(t *testing.T, c *Cluster) {
		before, _ := c.allVoters()
		time.Sleep(5 * time.Second)
		c.checkNoRepair("without a mirror")
		c.mirrorOn(c.Names()...)
		c.restartInTurn(c.Names()...)
		c.waitStandby()
		for name, voters := range before {
			if after := slices.Sorted(slices.Values(c.Voters(name))); !slices.Equal(after, voters) {
				t.Errorf("the voters of %s have changed from %v to %v", name, voters, after)
			}
		}
		c.CheckDigests()
	}, 2, 2)
}

// The other region's nodes plan without the mirror, so each of their plans drops the standby or lacks it.
func TestMirrorThatOnlyItsRegionKnowsOfKeepsAStandbyAsNodesChange(t *testing.T) {
	t.Parallel()
	withRepair(t, placement.GoalNode, nil, func(t *testing.T, c *Cluster) {
		operator := c.Client("a-1")
		defer operator.Close()
		c.WaitLevel(operator)
		time.Sleep(5 * time.Second) // the leader learns that no node has a mirror
		c.mirrorOn("b-1", "b-2", "b-3")
		c.restartInTurn("b-1")
		c.waitWarningWith(noStandby, "; add a node in b")

		for _, name := range []string{"b-2", "b-3"} {
			c.Add(name, "b")
			c.Start(name)
			c.WaitReady(name)
			c.waitStandby()
		}
		lost := c.replicasInB()[1]
		c.Crash(lost)
		c.Wait("the node to be removed", func() bool {
			time.Sleep(time.Second)
			return !operator.Do("PHONON.NODE", "REMOVE", lost, "FORCE").IsError()
		})
		c.Forget(lost)
		c.Wait("its replica to be gone", func() bool { return !slices.Contains(c.replicasInB(), lost) })
		c.waitStandby()
	}, 3, 1)
}

func TestStatusSaysWhyAMirrorLacksAStandby(t *testing.T) {
	t.Parallel()
	withRepair(t, placement.GoalNode, func(c *Cluster) { c.mirrorOn() }, func(t *testing.T, c *Cluster) {
		operator := c.Client("a-1")
		defer operator.Close()
		c.WaitLevel(operator)
		sole := c.replicasInB()[0]
		other := map[string]string{"b-1": "b-2", "b-2": "b-1"}[sole]
		stillAlone := func(remedy ...string) {
			t.Helper()
			time.Sleep(5 * time.Second)
			c.waitWarningWith(append(remedy, noStandby)...)
			if got := c.replicasInB(); !slices.Equal(got, []string{sole}) {
				t.Fatalf("the replicas in b are %v, although %v", got, remedy)
			}
		}

		operator.MustDo("PHONON.NODE", "PAUSE")
		c.mirrorOn(sole, other)
		c.restartInTurn(sole)
		c.waitWarningWith("region b has a mirror, but node "+other, "add the mirror setting and restart it")
		stillAlone("phononctl node resume")

		c.Stop(other)
		operator.MustDo("PHONON.NODE", "RESUME")
		stillAlone("node " + other + " is down")

		c.SetMemory(other, memoryLimit)
		c.Start(other)
		stillAlone("below max_memory", "make room there, or add a node in b")

		c.SetMemory(other, 0)
		c.waitStandby()
	}, 3, 2)
}

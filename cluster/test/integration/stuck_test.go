package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/watchdog"
	"phonond/cluster/test/clustertest"
)

func TestStuckNodeGivesUpLeadershipAndSaysSo(t *testing.T) {
	loops := map[string]func(*clustertest.Stall, *group.Config){
		"Raft loop":  (*clustertest.Stall).InRaftLoop,
		"apply loop": (*clustertest.Stall).InApplyLoop,
	}
	for loop, place := range loops {
		for _, test := range []struct{ role, reads string }{
			{"leader", config.ReadsQuorum}, {"leader", config.ReadsLease}, {"follower", config.ReadsQuorum},
		} {
			t.Run(fmt.Sprint(loop, "/", test.role, "/", test.reads), func(t *testing.T) {
				stalls := map[string]*clustertest.Stall{"east-1": {}, "east-2": {}, "east-3": {}}
				withSetup(t, func(c *Cluster) {
					c.Configure = func(conf *config.Config) { conf.Reads = test.reads }
					c.Instrument = func(conf *group.Config) {
						if conf.Name == "east" {
							place(stalls[conf.Node], conf)
						}
					}
				}, func(t *testing.T, c *Cluster) {
					victim := c.Leader("east")
					others := func() []string { return slices.DeleteFunc(c.Names(), func(n string) bool { return n == victim }) }
					if test.role == "follower" {
						victim = others()[0]
					}
					c.checkStuckNode(victim, others(), loop, stalls[victim])
				}, Region{Name: "east", Nodes: 3})
			})
		}
	}
}

// checkStuckNode stalls a loop of the group east on one node, and checks the cluster during and after the stall.
func (c *Cluster) checkStuckNode(victim string, others []string, loop string, stall *clustertest.Stall) {
	t := c.t
	client := c.Client(others[0])
	client.MustDo("SET", "k", "before")
	stall.Begin()
	defer stall.End()
	c.Async(others[0], "SET", "first", "v")
	time.Sleep(watchdog.Limit + 6*time.Second) // with the ticks, and an election

	if leader := c.Leader("east"); !slices.Contains(others, leader) {
		t.Fatalf("the leader is %q, want one of %v", leader, others)
	}
	if err := c.Node(victim).Alive(); err == nil || !strings.Contains(err.Error(), loop) {
		t.Errorf("the liveness check says %v, want the %s", err, loop)
	}
	if c.Node(victim).ReadyNow(t.Context(), "") == nil {
		t.Error("the stuck node is ready")
	}
	healthy := func(via string) (bool, string) {
		operator, done := c.Admin(via, 3)
		defer done()
		s, err := operator.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return s.Healthy, strings.Join(s.Warnings, "\n")
	}
	for _, name := range c.Names() {
		c.Client(name).MustDo("SET", "k", name)
		if ok, warnings := healthy(name); ok || !strings.Contains(warnings, victim+" is stuck: its "+loop) {
			t.Errorf("status on %s: healthy is %t, with the warnings:\n%s", name, ok, warnings)
		}
	}

	// The stuck replica neither disturbs its successor, nor wins an election.
	term := c.Node(c.Leader("east")).Statuses()[0].Term
	client.Do("PHONON.TRANSFER-LEADER", "east", victim)
	time.Sleep(time.Minute)
	for _, name := range others {
		if err := c.Node(name).Alive(); err != nil {
			t.Errorf("%s is not alive: %v", name, err)
		}
		if got := c.Node(name).Statuses()[0].Term; got != term {
			t.Errorf("%s has gone from term %d to %d", name, term, got)
		}
	}

	stall.End()
	c.Wait("the node to recover", func() bool {
		ok, _ := healthy(victim)
		return ok && c.Node(victim).Alive() == nil
	})
	c.Transfer("east", victim)
	client.MustDo("SET", "k", "after")
	c.CheckDigests()
}

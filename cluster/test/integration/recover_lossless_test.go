package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/placement"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

const regionTrip = 60 * time.Millisecond

// withPairedRegions runs a test on 2 + 2 nodes with the survival goal region.
func withPairedRegions(t *testing.T, test func(t *testing.T, c *Cluster)) {
	t.Helper()
	withSetup(t, func(c *Cluster) {
		c.Goal = placement.GoalRegion
		c.Configure = func(conf *config.Config) { conf.Reads = config.ReadsLease }
		c.Net.Latency("east", "west", regionTrip)
	}, test, twoByTwo...)
}

func (c *Cluster) crashRegion(region string) {
	c.Crash(region + "-1")
	c.Crash(region + "-2")
}

// recoveryPlans waits until a node offers to recover some groups.
func (c *Cluster) recoveryPlans(client *Client, groups int) (plans []resp.Value) {
	c.t.Helper()
	c.Wait("the groups to be recoverable", func() bool {
		plans = client.Do("PHONON.RECOVER").Elems
		return len(plans) == groups
	})
	return plans
}

// recoverLossless recovers the three groups of two regions, which must lose nothing.
func (c *Cluster) recoverLossless(client *Client) {
	c.t.Helper()
	for _, p := range c.recoveryPlans(client, 3) {
		if p.Field("lossless").Int != 1 {
			c.t.Fatalf("the recovery may lose writes: %+v", p)
		}
		client.MustDo("PHONON.RECOVER", p.Field("group").Str, "FROM", p.Field("from").Str, "LOSSLESS")
	}
}

func (c *Cluster) awaitStatusWarning(client *Client, text string) {
	c.t.Helper()
	c.Wait("the warning "+text, func() bool {
		return slices.ContainsFunc(client.Do("PHONON.STATUS").Field("warnings").Elems, func(w resp.Value) bool {
			return strings.Contains(w.Str, text)
		})
	})
}

// awaitGoal waits until all groups have four voters, and the status has no warning.
func (c *Cluster) awaitGoal(client *Client) {
	c.t.Helper()
	c.Wait("the goal to be met", func() bool {
		time.Sleep(time.Second)
		s := client.Do("PHONON.STATUS")
		return s.Field("goal_unmet").Int == 0 && len(s.Field("warnings").Elems) == 0
	})
	for _, group := range []string{"system", "east", "west"} {
		if voters := c.Voters(group); len(voters) != placement.PairedVoters {
			c.t.Errorf("group %s has the voters %v", group, voters)
		}
	}
}

func TestPairedRegionsLoseNothingWithEitherRegion(t *testing.T) {
	t.Parallel()
	withPairedRegions(t, func(t *testing.T, c *Cluster) {
		for i, regions := range [][2]string{{"east", "west"}, {"west", "east"}} {
			lost, kept := regions[0], regions[1]
			client := c.Client(kept + "-1")
			defer client.Close()
			c.awaitGoal(client)
			session := client.Do("SESSION.OPEN", "30000").Str
			token := client.Do("LOCK.ACQUIRE", kept, "me", "0", "SESSION", session).Elems[0].Int
			writer := c.Client(lost + "-1")
			writer.MustDo("INCR", "n") // the region is lost at the instant of the reply
			writer.Close()
			c.Net.Cut("east", "west")
			c.crashRegion(lost)

			c.recoveryPlans(client, 3)
			began := time.Now()
			c.recoverLossless(client)
			if v := client.Do("INCR", "n"); v.Int != int64(2*i+2) || time.Since(began) > 5*time.Second {
				t.Errorf("without %s, INCR = %+v after %v", lost, v, time.Since(began))
			}
			if v := client.Do("SESSION.KEEPALIVE", session); len(v.Elems) != 2 || v.Elems[1].Int != 0 {
				t.Errorf("SESSION.KEEPALIVE = %+v, want no loss", v)
			}
			if v := client.Do("LOCK.CHECK", kept, fmt.Sprint(token)); v.Int != 1 {
				t.Errorf("LOCK.CHECK = %+v, want the lock to be held", v)
			}
			c.awaitStatusWarning(client, "writes may be in region "+kept+" only")

			c.Start(lost + "-1")
			c.Start(lost + "-2")
			stale := c.Client(lost + "-1")
			defer stale.Close()
			c.awaitStatusWarning(stale, "its region has restarted")
			stale.MustDo("PHONON.NODE", "PROCEED")
			if p := c.recoveryPlans(stale, 3)[1]; p.Field("lossless").Int != 0 || p.Field("restarted").Int != 1 {
				t.Errorf("a region that has restarted on its own offers %+v", p)
			}
			c.Net.HealAll()
			c.awaitGoal(stale)
			c.CheckDigests()
		}
	})
}

func TestPairedRegionsWriteInOneRoundTrip(t *testing.T) {
	t.Parallel()
	withPairedRegions(t, func(t *testing.T, c *Cluster) {
		const writes = 20
		var clients sync.WaitGroup
		for range 64 {
			clients.Go(func() {
				client := c.Client(c.Leader("east"))
				defer client.Close()
				for range writes { // until the leader has measured the distance
					client.MustDo("INCR", "n")
				}
				began := time.Now()
				for range writes {
					client.MustDo("INCR", "n")
				}
				if each := time.Since(began) / writes; each < regionTrip || each > regionTrip*11/10 {
					t.Errorf("a write takes %v, and a round trip %v", each, regionTrip)
				}
			})
		}
		clients.Wait()
	})
}

func TestRecoveryMakesNoClaimThatItCannotProve(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(c *Cluster, client *Client){
		"three voters are lost": func(c *Cluster, _ *Client) { c.Crash("west-2") },
		"the survivors have restarted in turn": func(c *Cluster, _ *Client) {
			c.Net.Cut("east", "west")
			for _, name := range []string{"west-1", "west-2"} {
				c.Crash(name)
				c.Start(name)
				time.Sleep(5 * time.Second)
			}
		},
		"a demotion has not arrived": func(c *Cluster, client *Client) {
			c.ChangeRegions(client, "SURVIVE", "node")
			for len(c.Voters("east")) == placement.PairedVoters {
				time.Sleep(time.Millisecond)
			}
		},
	} {
		withPairedRegions(t, func(t *testing.T, c *Cluster) {
			client := c.Client("west-1")
			lose(c, client)
			client.Close()
			c.Net.Cut("east", "west")
			client = c.Client("west-1")
			defer client.Close()
			var plan resp.Value
			c.Wait("a plan", func() bool { plan = client.Do("PHONON.RECOVER", "east"); return !plan.IsError() })
			if plan.Field("lossless").Int != 0 {
				t.Errorf("%s: the recovery claims no loss", name)
			}
			c.Recover(client, "system")
			if v := client.Do("PHONON.RECOVER", "east", "FROM", plan.Field("from").Str, "LOSSLESS"); !strings.Contains(v.Str, "can no longer prove") {
				t.Errorf("%s: LOSSLESS = %+v, want a refusal", name, v)
			}
		})
	}
}

// Either of two voters meets every quorum, so the other may have been recovered while it was down.
func TestRestartedVoterOfARecoveredRegionClaimsNothing(t *testing.T) {
	t.Parallel()
	withPairedRegions(t, func(t *testing.T, c *Cluster) {
		client := c.Client("west-1")
		c.crashRegion("east")
		c.recoverLossless(client)
		client.Close()
		c.Wait("two voters", func() bool { return len(c.Voters("system"))+len(c.Voters("east"))+len(c.Voters("west")) == 6 })
		time.Sleep(5 * time.Second) // the announcements end
		c.crashRegion("west")
		c.Start("west-1")
		client = c.Client("west-1")
		defer client.Close()
		if p := c.recoveryPlans(client, 3)[0]; p.Field("lossless").Int != 0 || p.Field("restarted").Int != 1 {
			t.Errorf("the node offers %+v", p)
		}
	})
}

// A recovery fences one survivor and fails on the other. Then the lost region returns.
func TestFenceOutlastsRestartAndIsReplacedIfTheQuorumReturns(t *testing.T) {
	t.Parallel()
	withPairedRegions(t, func(t *testing.T, c *Cluster) {
		client := c.Client("west-2")
		defer client.Close()
		c.Net.Cut("east", "west")
		from := c.recoveryPlans(client, 3)[0].Field("from").Str
		obstacle := filepath.Join(c.DataDir("west-2"), membership.IdentityFile+".tmp")
		if err := os.Mkdir(obstacle, 0o700); err != nil {
			t.Fatal(err)
		}
		if v := client.Do("PHONON.RECOVER", "system", "FROM", from, "LOSSLESS"); !strings.Contains(v.Str, "west-2 did not fence") {
			t.Fatalf("PHONON.RECOVER = %+v, want a failure to fence", v)
		}
		os.Remove(obstacle)
		c.Crash("west-1")
		c.Start("west-1")
		c.awaitStatusWarning(client, "a recovery has fenced its voters")

		c.Crash("west-2")
		c.Net.HealAll()
		time.Sleep(time.Minute)
		if leader := c.Leader("system"); leader != "" || c.Leader("east") == "" {
			t.Errorf("with a fenced voter in its quorum, system has the leader %q", leader)
		}
		c.Start("west-2")
		client = c.Client("west-1")
		defer client.Close()
		c.awaitGoal(client)
		c.CheckDigests()
	})
}

func TestPairedRegionsKeepBothRegionsInEveryQuorumWhileADiskIsReplaced(t *testing.T) {
	t.Parallel()
	withPairedRegions(t, func(t *testing.T, c *Cluster) {
		c.Crash("west-2")
		c.Wipe("west-2")
		c.Start("west-2")
		c.Wait("the new replica to be the only one of its node", func() bool {
			for _, s := range c.Node(c.Leader("east")).Statuses() {
				if len(s.Voters) < placement.PairedVoters {
					t.Fatalf("group %s has the voters %v", s.Group, s.Voters)
				}
				if slices.Contains(s.Replicas, "west-2") {
					return false
				}
			}
			return true
		})
		client := c.Client("west-1")
		defer client.Close()
		c.awaitGoal(client)
		c.crashRegion("east")
		c.recoverLossless(client)
	})
}

func TestSurviveRegionOnTwoRegionsAndWithAWitness(t *testing.T) {
	t.Parallel()
	withSetup(t, func(c *Cluster) { c.Level = feature.Lowest }, func(t *testing.T, c *Cluster) {
		client := c.Client("west-1")
		defer client.Close()
		client.MustDo("PHONON.UPGRADE", "HOLD")
		if v := client.Do("PHONON.REGION", "SURVIVE", "region"); !strings.Contains(v.Str, "finish the upgrade") {
			t.Errorf("during an upgrade, SURVIVE = %+v, want a refusal", v)
		}
		client.MustDo("PHONON.UPGRADE", "FINISH")
		expect := func(want string) {
			t.Helper()
			c.Wait("the status to say "+want, func() bool { return client.Do("PHONON.STATUS").Field("region_loss").Str == want })
		}
		expect(`east: keys are unavailable until "phononctl recover", which can lose writes and revokes locks; west: all keys stay available`)
		c.ChangeRegions(client, "SURVIVE", "region")
		c.awaitGoal(client)
		expect(`east or west: keys are unavailable until "phononctl recover", which loses nothing`)
		c.Crash("west-2")
		expect(`east: keys are unavailable until "phononctl recover", which can lose writes and revokes locks; ` +
			`west: keys are unavailable until "phononctl recover", which loses nothing`)
		c.Start("west-2")
		c.awaitGoal(client)

		c.ChangeRegions(client, "WITNESS", "north")
		c.Add("north-1", "north")
		c.Start("north-1")
		expect("east or north or west: all keys stay available")
		if v := client.Do("PHONON.NODE", "LEAVE", "north-1"); !strings.Contains(v.Str, "would stop all groups") {
			t.Errorf("LEAVE of the witness = %+v, want a refusal", v)
		}
	}, twoByTwo...)
}

func TestRestartedRegionWaitsForAnother(t *testing.T) {
	t.Parallel()
	withConfig(t, clustertest.Spread, func(t *testing.T, c *Cluster) {
		restartEast := func() *Client {
			c.crashRegion("east")
			c.Start("east-1")
			c.Start("east-2")
			time.Sleep(time.Minute)
			if c.Leader("system")+c.Leader("east") != "" {
				t.Fatal("the region serves on its own")
			}
			return c.Client("east-1")
		}
		c.Net.Cut("east", "west")
		client := restartEast()
		c.awaitStatusWarning(client, `"phononctl node proceed"`)
		if v := client.Do("PHONON.RECOVER"); !strings.Contains(v.Str, "phononctl node proceed") {
			t.Errorf("PHONON.RECOVER = %+v, want the reason for the wait", v)
		}
		client.MustDo("PHONON.NODE", "PROCEED")
		client.Close()
		serves := func() bool { return c.Leader("system") != "" && c.Leader("east") != "" }
		c.Wait("the region to proceed", serves)

		for _, name := range []string{"east-1", "east-2"} {
			c.Crash(name)
			c.Start(name)
			c.Wait("a rolling restart to go on", serves)
		}
		restartEast().Close()
		c.Net.HealAll()
		c.Wait("the region to meet the other", serves)

		// The side that has recovered the cluster has nobody to wait for.
		c.crashRegion("west")
		c.Net.Cut("east", "west")
		c.crashRegion("east")
		for range 2 {
			c.Start("west-1")
			c.Start("west-2")
			client = c.Client("west-1")
			if c.Node("west-1").Generation("system") == 0 {
				c.Recover(client, "system")
			}
			client.Close()
			c.Wait("the recovered side to serve", func() bool { return c.Leader("system") != "" && c.Leader("west") != "" })
			c.crashRegion("west")
		}
	}, twoByTwo...)
}

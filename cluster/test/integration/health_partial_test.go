package integration

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/client/admin"
	"phonond/cluster/config"
	"phonond/cluster/internal/placement"
)

// withRegionGoal runs a test on regions a, b and c with the survival goal region. Node a-1 leads groups system and a.
func withRegionGoal(t *testing.T, a, b, c int, configure func(*config.Config), test func(faultCluster)) {
	var free sync.Map
	withSetup(t, func(c *Cluster) {
		c.Goal = placement.GoalRegion
		c.Configure = func(conf *config.Config) {
			withConsole(conf)
			configure(conf)
		}
		c.Space = func(node string) (uint64, uint64, error) {
			if bytes, ok := free.Load(node); ok {
				return bytes.(uint64), 1 << 40, nil
			}
			return 1 << 39, 1 << 40, nil
		}
	}, func(_ *testing.T, c *Cluster) {
		operator := c.Client("a-1")
		c.WaitLevel(operator)
		operator.Close()
		c.Transfer("system", "a-1")
		c.Transfer("a", "a-1")
		time.Sleep(2 * reportDelay) // status reports no failed link to a node that has just started
		test(faultCluster{c, &free})
	}, Region{"a", a}, Region{"b", b}, Region{"c", c})
}

func asConfigured(*config.Config)       {}
func withoutRelays(conf *config.Config) { conf.Cluster.Relay = false }

// warns reports whether a warning matches a regular expression.
func warns(s admin.Status, pattern string) bool {
	return slices.ContainsFunc(s.Warnings, regexp.MustCompile(pattern).MatchString)
}

func healthOf(s admin.Status, group string) admin.GroupHealth {
	return s.Health[slices.IndexFunc(s.Health, func(g admin.GroupHealth) bool { return g.Group == group })]
}

// expectPage checks that a page of a node's HTTP port matches the regular expressions, except those after a "!".
func (r faultCluster) expectPage(node, path string, patterns ...string) {
	r.t.Helper()
	_, page := r.get(node, fmt.Sprint(path, "uncached=", time.Now().UnixNano()))
	for _, p := range patterns {
		if p, absent := strings.CutPrefix(p, "!"); regexp.MustCompile(p).MatchString(page) == absent {
			r.t.Errorf("%s of %s: match of %s = %t\n%s", path, node, p, absent, page)
		}
	}
}

// A dead voter leaves group a with two voters in region b and one each in a and c, so it depends on region b.
//
//test:long
func TestDeadVoterIsReportedAsUnmetGoalUntilRepaired(t *testing.T) {
	t.Parallel()
	withRegionGoal(t, 3, 2, 1, func(conf *config.Config) { conf.RepairAfter = time.Minute }, func(r faultCluster) {
		r.waitStatus("c-1", "the goal is met", func(s admin.Status) bool { return !s.GoalUnmet && !warns(s, "goal|repair") })
		r.expectPage("a-1", "/metrics?", `\nphonond_group_goal_met{group="a"} 1\n`, `!\nphonond_group_fatal_failure`)

		voters := r.Voters("a")
		dead := voters[slices.IndexFunc(voters, func(id string) bool { return id != "a-1" && id[0] == 'a' })]
		r.Crash(dead)
		time.Sleep(2 * reportDelay)
		r.waitStatus("c-1", "the goal is not met", func(s admin.Status) bool {
			g := healthOf(s, "a")
			return s.Healthy && s.GoalUnmet && slices.Equal(g.FatalRegions, []string{"b"}) && len(g.FatalNodes) == 0 && len(s.FailedLinks) == 0 &&
				warns(s, `^the survival goal is not met, because `+dead+` is down: losing region b would stop groups? (system, )?a\b`) &&
				warns(s, `^repair will replace the votes of `+dead+` in [34]\ds at the earliest \(repair_after is 1m0s\)`)
		})
		r.expectPage("a-1", "/metrics?", `\nphonond_group_goal_met{group="a"} 0\n`, `\nphonond_group_fatal_failure{failure="region b",group="a"} 1\n`)
		r.expectPage("c-1", "/?", dead+" is down. The survival goal is not met.", "losing region b would stop",
			"Repair will replace", "No node is safe to restart")

		r.Wait("the repair", func() bool { return r.Leader("a") != "" && !slices.Contains(r.Voters("a"), dead) })
		time.Sleep(reportDelay)
		r.waitStatus("c-1", "the goal is met again", func(s admin.Status) bool {
			return !s.GoalUnmet && warns(s, "^node "+dead+" is demoted") && !warns(s, "goal|repair will")
		})
		// Otherwise a rolling upgrade to a release that does not start would go on to the next node.
		r.waitStatus("c-1", "the demoted node counts as down", func(s admin.Status) bool {
			return s.RestartObstacles("b-1", 1) != nil && s.RestartObstacles("b-1", 2) == nil
		})
		r.expectPage("c-1", "/node?name="+dead+"&", ">demoted<")

		operator := r.Client("c-1")
		defer operator.Close()
		if v := operator.Do("PHONON.NODE", "PAUSE"); v.IsError() {
			r.t.Fatal(v.Str)
		}
		r.Start(dead)
		r.waitStatus("c-1", "the pause keeps the node demoted", func(s admin.Status) bool {
			return warns(s, "^node "+dead+" is up, but stays demoted: membership changes are paused")
		})
	})
}

// A node that has just started has missed the dead one only since then.
//
//test:long
func TestRestartOfAnotherNodeDoesNotResetRepairCountdown(t *testing.T) {
	t.Parallel()
	withRegionGoal(t, 2, 2, 1, func(conf *config.Config) { conf.RepairAfter = time.Minute }, func(r faultCluster) {
		r.Crash("b-2")
		time.Sleep(3 * reportDelay)
		r.Crash("c-1")
		r.Start("c-1")
		time.Sleep(reportDelay)
		if _, _, text := r.status("a-1"); !regexp.MustCompile(`in [12]\ds at the earliest`).MatchString(text) {
			r.t.Errorf("status after 40 s of the minute: %s", text)
		}
	})
}

func TestStatusSaysWhyRepairWillNotHelp(t *testing.T) {
	t.Parallel()
	for why, after := range map[string]time.Duration{"repair_after is off": 0, "repair (cannot help|does not act)": time.Minute} {
		withConfig(t, func(conf *config.Config) { conf.RepairAfter = after }, func(t *testing.T, c *Cluster) {
			operator := c.Client("east-1")
			defer operator.Close()
			c.WaitLevel(operator)
			c.Crash("east-3")
			c.waitStatus("east-1", "no repair will come", func(s admin.Status) bool {
				return s.GoalUnmet && warns(s, "losing node east-1 or east-2 would stop groups system, east$") &&
					warns(s, "^the votes of east-3 stay where they are: "+why)
			})
		}, Region{"east", 3})
	}
}

//test:long
func TestFailedLinkIsNamedWithItsRelay(t *testing.T) {
	t.Parallel()
	withRegionGoal(t, 2, 2, 1, asConfigured, func(r faultCluster) {
		r.Net.Cut("a", "b")
		time.Sleep(reportDelay)
		for _, node := range []string{"a-1", "b-2", "c-1"} {
			r.waitStatus(node, "one link has failed", func(s admin.Status) bool {
				return s.Healthy && len(s.FailedLinks) == 1 && slices.Equal(s.FailedLinks[0].Via, []string{"c-1"}) && !warns(s, "election|restart|recover") &&
					s.Needs("c-1") != nil && s.Needs("a-1") == nil &&
					warns(s, "because a link has failed: losing region c, or node c-1 would stop groups system, a") &&
					warns(s, `^the link between region a and region b has been down for \d+s, and its traffic is relayed by c-1`)
			})
		}
		r.expectPage("b-1", "/?", "The link between region a and region b has failed", "relayed by c-1")
		r.expectPage("b-1", "/metrics?", `\nphonond_link_down_seconds{drops="all",peer="a-1",via="c-1"} \d`, `!peer="c-1",via`)

		r.Net.HealAll()
		r.Wait("the direct link", func() bool { _, _, text := r.status("b-1"); return !strings.Contains(text, "the link between") })
	})
}

// A node that is down, or was a moment ago, is no failed link.
//
//test:long
func TestRestartIsNotReportedAsFailedLink(t *testing.T) {
	t.Parallel()
	withRegionGoal(t, 2, 2, 1, asConfigured, func(r faultCluster) {
		api, done := r.Admin("c-1", 3)
		defer done()
		for _, step := range []func(string){r.Crash, r.Start} {
			step("b-2")
			for began := time.Now(); time.Since(began) < 3*reportDelay; time.Sleep(500 * time.Millisecond) {
				if s, err := api.Status(r.t.Context()); err != nil || len(s.FailedLinks) > 0 {
					r.t.Errorf("after %v: failed links %+v, error %v", time.Since(began), s.FailedLinks, err)
					return
				}
			}
		}
	})
}

// Without relays, region b reaches no leader in region a, while c-1 follows those leaders. In the second case b-1 reaches
// no quorum of voters either.
//
//test:long
func TestUnreachableLeaderIsNeitherAnElectionNorRecoverable(t *testing.T) {
	t.Parallel()
	for _, cut := range [][]string{{"a"}, {"a", "b-2"}} {
		withRegionGoal(t, 2, 2, 1, withoutRelays, func(r faultCluster) {
			for _, far := range cut {
				r.Net.Cut("b-1", far)
			}
			time.Sleep(reportDelay)
			r.waitStatus("b-1", "the leader is out of reach", func(s admin.Status) bool {
				return !s.Healthy && !warns(s, "election|recover|restart|has no leader") && s.Needs("a-1") != nil &&
					warns(s, `^group a cannot be reached: its leader a-1 is unreachable from node b-1, but is followed by .*c-1`) &&
					warns(s, `^the link between node b-1 and region a has been down for \d+s, and no node relays`)
			})
			r.expectNoRecovery("b-1")
			r.expectPage("b-1", "/?", "a-1 (and .* are|is) unreachable|a-1, .* are unreachable", ">Unreachable<", "!(is|are) down", "!>Down<")
			r.expectPage("b-1", "/node?name=a-1&", "may be running", "!Start it")
			r.expectPage("b-1", "/metrics?", `\nphonond_serving 0\n`)
		})
	}
}

// b-1 reaches a quorum directly, but the leader only through two other nodes, and a path has at most one relay.
//
//test:long
func TestLeaderBeyondOneRelayIsReportedAsUnreachable(t *testing.T) {
	t.Parallel()
	withRegionGoal(t, 2, 2, 1, asConfigured, func(r faultCluster) {
		// The leader keeps its quorum when it loses region c only if a-2, not c-1, is already relaying to region b.
		reconnect := r.Net.Cut("b", "c")
		r.Net.Cut("a-1", "b")
		time.Sleep(reportDelay)
		r.Net.Cut("a-1", "c")
		reconnect()
		time.Sleep(reportDelay)
		heal := r.Net.Cut("a-2", "b-1")
		time.Sleep(reportDelay)
		r.waitStatus("b-1", "the leader is out of reach", func(s admin.Status) bool {
			return !s.Healthy && warns(s, `^group a cannot be reached: its leader a-1 is unreachable from node b-1`)
		})
		r.expectNoRecovery("b-1")
		r.expectPage("b-1", "/metrics?", `\nphonond_serving 0\n`)
		r.expectPage("b-2", "/metrics?", `\nphonond_serving 1\n`)
		heal()
		time.Sleep(servedWithin)
		r.expectPage("b-1", "/metrics?", `\nphonond_serving 1\n`)
	})
}

// Region a cannot exchange large packets with the others, which then serve without it.
//
//test:long
func TestLossOfLargePacketsIsNamedAndOffersNoRecovery(t *testing.T) {
	t.Parallel()
	withRegionGoal(t, 2, 2, 1, asConfigured, func(r faultCluster) {
		for _, other := range []string{"b", "c"} {
			r.Net.DropLarge("a", other)
			r.Net.DropLarge(other, "a")
		}
		time.Sleep(2 * reportDelay)
		for _, node := range []string{"a-1", "b-1"} {
			r.waitStatus(node, "large packets are lost", func(s admin.Status) bool {
				return s.Healthy == (node == "b-1") && !warns(s, "election|recover|restart it") &&
					warns(s, `^the link between region a and region b has dropped large packets for \d+s, and no node relays its traffic: check the network's MTU`)
			})
		}
		r.expectNoRecovery("a-1")
	})
}

func (r faultCluster) expectNoRecovery(node string) {
	operator := r.Client(node)
	defer operator.Close()
	for _, group := range []string{"system", "a"} {
		if v := operator.Do("PHONON.RECOVER", group); !v.IsError() || !strings.Contains(v.Str, "may be serving") {
			r.t.Errorf("PHONON.RECOVER %s = %+v, want a rejection", group, v)
		}
	}
}

// The followers of a leader that has just crashed have just heard from it.
func TestCrashedLeaderIsNotReportedAsUnreachable(t *testing.T) {
	t.Parallel()
	withRegionGoal(t, 2, 2, 1, asConfigured, func(r faultCluster) {
		operator := r.Client("b-1")
		defer operator.Close()
		for _, node := range []string{"a-1", "a-2", "c-1"} {
			r.Crash(node)
		}
		if v := operator.Do("PHONON.RECOVER", "system"); v.IsError() {
			r.t.Errorf("PHONON.RECOVER system = %s", v.Str)
		}
		r.waitStatus("b-1", "recovery is an option", func(s admin.Status) bool { return warns(s, `"phononctl recover"`) })
	})
}

func TestNodeThatStartsOnFullDiskSaysSo(t *testing.T) {
	t.Parallel()
	withFaultCluster(t, func(r faultCluster) {
		free := startsWithFullDisk("east-2")(r)
		r.waitStatus("west-1", "east-2 waits for space", func(s admin.Status) bool {
			return warns(s, `^node east-2 is starting, but its disk is full, 0 MiB free: free some space`) &&
				!warns(s, "restart it") && len(s.FailedLinks) == 0
		})
		r.expectPage("west-1", "/node?name=east-2&", ">Starting<", "its disk is full", "!Start it")
		free()
		r.WaitReady("east-2")
		r.waitStatus("west-1", "east-2 is running", func(s admin.Status) bool { return !warns(s, "east-2") })
	})
}

func TestPinnedLeaderIsShown(t *testing.T) {
	t.Parallel()
	withRegionGoal(t, 2, 2, 1, asConfigured, func(r faultCluster) {
		api, done := r.Admin("b-1", 3)
		defer done()
		if err := api.TransferLeader(r.t.Context(), "a", "c-1"); err != nil {
			r.t.Fatal(err)
		}
		r.waitStatus("b-1", "group a is pinned", func(s admin.Status) bool {
			return healthOf(s, "a").Pinned == "c-1" &&
				warns(s, `^group a is pinned to node c-1.*"phononctl transfer-leader a"`) &&
				!warns(s, "instead of its home")
		})
		if groups, err := api.Groups(r.t.Context()); err != nil || !slices.ContainsFunc(groups, func(g admin.Group) bool {
			return g.Group == "a" && g.Pinned == "c-1"
		}) {
			r.t.Errorf("groups = %+v, %v; want group a pinned to c-1", groups, err)
		}
		r.expectPage("b-1", "/group?name=a&", ">pinned<")
	})
}

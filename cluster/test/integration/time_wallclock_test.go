package integration

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/redisproto/resp"
)

// checkTime compares TIME on all running nodes with the true time.
func (c *Cluster) checkTime(when string) {
	c.t.Helper()
	for _, name := range c.Names() {
		if c.Node(name) == nil {
			continue
		}
		client := c.Client(name)
		asked := time.Now()
		v := client.Do("TIME")
		client.Close()
		if len(v.Elems) != 2 {
			c.t.Errorf("%s: TIME on %s: %+v", when, name, v)
			continue
		}
		seconds, _ := strconv.ParseInt(v.Elems[0].Str, 10, 64)
		micros, _ := strconv.ParseInt(v.Elems[1].Str, 10, 64)
		if off := time.UnixMicro(seconds*1e6 + micros).Sub(asked); off.Abs() > time.Second {
			c.t.Errorf("%s: the time on %s is off by %v", when, name, off)
		}
	}
}

// warns reports whether a node's PHONON.STATUS contains text.
func (c *Cluster) warns(name, text string) bool {
	client := c.Client(name)
	defer client.Close()
	return strings.Contains(fmt.Sprintf("%+v", client.Do("PHONON.STATUS")), text)
}

// TestOneWrongClockDoesNotShiftClusterTime sets each node's wall clock an hour ahead, then an hour behind,
// while that node leads each group.
//
//test:long
func TestOneWrongClockDoesNotShiftClusterTime(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		for _, wrong := range c.Names() {
			for _, by := range []time.Duration{time.Hour, -time.Hour} {
				client := c.Client(wrong)
				end := time.Now().Add(40 * time.Second).Truncate(time.Second)
				client.Do("SET", "k", "v", "EXAT", strconv.FormatInt(end.Unix(), 10))
				c.SetWall(wrong, by) // the node may already be the leader when its clock jumps
				c.checkTime("after a jump")
				for _, group := range []string{"system", "east"} {
					c.Transfer(group, wrong)
					c.checkTime(fmt.Sprintf("%s is %v ahead, and leads %s", wrong, by, group))
				}
				text := "node " + wrong + ": its clock is 1h0m0"
				c.Wait("all nodes to warn about the wrong clock", func() bool {
					return c.warns("east-1", text) && c.warns("east-2", text) && c.warns("east-3", text)
				})
				time.Sleep(time.Until(end) - time.Second)
				if v := client.Do("GET", "k"); v.Str != "v" {
					t.Errorf("clock of %s off by %v: GET a second before the deadline = %+v, want v", wrong, by, v)
				}
				time.Sleep(2 * time.Second)
				if v := client.Do("GET", "k"); v.Kind != resp.Nil {
					t.Errorf("clock of %s off by %v: GET a second after the deadline = %+v, want nil", wrong, by, v)
				}
				client.Close()
				c.SetWall(wrong, 0)
				c.Wait("the clock warning to clear", func() bool { return !c.warns("east-1", "its clock is") })
			}
		}
		if n := strings.Count(c.Logs(), "its clock is"); n < 3*2 || n > 3*2*3 {
			t.Errorf("%d log lines warn about the clock, want 6 to 18", n)
		}
		c.CheckDigests()
	}, Region{"east", 3})
}

// TestClusterTimeCatchesUpAfterDowntime checks that the cluster wall time catches up immediately after all
// nodes were down, whoever leads. If the first two clocks disagree, it catches up when the third node starts.
func TestClusterTimeCatchesUpAfterDowntime(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		what  string
		wrong string
		late  bool // if true, the third node starts later than the other two
	}{
		{"all clocks correct", "", false},
		{"one clock wrong", "east-1", false},
		{"two nodes up", "", true},
		{"two nodes up, one clock wrong", "east-1", true},
	} {
		t.Run(tt.what, func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *Cluster) {
				client := c.Client("east-1")
				client.Do("SET", "k", "v")
				client.Close()
				c.crashAll()
				time.Sleep(24 * time.Hour)
				if tt.wrong != "" {
					c.SetWall(tt.wrong, time.Hour)
				}
				c.Start("east-1")
				c.Start("east-2")
				if !tt.late {
					c.Start("east-3")
				}
				c.WaitReady("east-1", "east-2")
				if tt.late && tt.wrong != "" {
					c.Wait("the warning that the clocks have no majority", func() bool { return c.warns("east-1", "there is no majority") })
					client := c.Client("east-2")
					defer client.Close()
					if at, _ := strconv.ParseInt(client.Do("TIME").Elems[0].Str, 10, 64); time.Since(time.Unix(at, 0)) < 23*time.Hour {
						t.Errorf("the cluster wall time advanced to %v although the two clocks disagree", time.Unix(at, 0))
					}
					c.Start("east-3")
					c.WaitReady("east-3")
					c.Wait("the cluster wall time to advance", func() bool {
						return strings.Contains(c.Logs(), "advanced the cluster wall time")
					})
				}
				time.Sleep(10 * time.Millisecond) // give the new leader time to advance the cluster wall time
				c.checkTime("after a day of downtime")
			}, Region{"east", 3})
		})
	}
}

func TestDemotedNodeDoesNotBlockCorrectionOfClusterTime(t *testing.T) {
	t.Parallel()
	withConfig(t, func(c *config.Config) { c.RepairAfter = 5 * time.Second }, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		client.Do("SET", "k", "v") // a group has no wall time before its first write
		c.Crash("east-3")
		c.Wait("the demotion", func() bool { return strings.Contains(c.Logs(), "demoted a node") })
		c.SetWall("east-1", time.Hour)
		c.SetWall("east-2", time.Hour)
		c.Wait("the cluster wall time to advance", func() bool {
			leader := c.Leader("east")
			if leader == "" {
				return false
			}
			at, ok := c.Node(leader).Time("east")
			return ok && time.Until(at) > 59*time.Minute
		})
	}, Region{"east", 3})
}

// TestClockSetCorrectsClusterTime corrects wall clocks that were all an hour ahead. The cluster wall time
// follows only on PHONON.CLOCK SET, which leaves TTLs unchanged.
func TestClockSetCorrectsClusterTime(t *testing.T) {
	t.Parallel()
	all := func(c *Cluster, by time.Duration) {
		for _, name := range c.Names() {
			c.SetWall(name, by)
		}
	}
	withSetup(t, func(c *Cluster) { all(c, time.Hour) }, func(t *testing.T, c *Cluster) {
		client := c.Client("west-1")
		defer client.Close()
		client.Do("SET", "k", "v", "PX", "100000")
		last := client.Do("XADD", "s", "*", "f", "v").Str
		all(c, 0)
		c.Wait("the warning about the cluster wall time", func() bool {
			return c.warns("west-2", "its wall time is 1h0m0s ahead of the majority of nodes; to preview a correction, run phononctl clock set --dry-run")
		})
		dry := client.Do("PHONON.CLOCK", "SET", "DRYRUN")
		if len(dry.Elems) < 2 {
			t.Fatalf("PHONON.CLOCK SET DRYRUN = %+v, want each group moved back by an hour", dry)
		}
		keys := int64(0)
		for _, g := range dry.Elems {
			keys += g.Field("expiring_keys").Int
			if by := g.Field("moved_ms").Int; by < -3_601_000 || by > -3_599_000 {
				t.Errorf("PHONON.CLOCK SET DRYRUN = %+v, want each group moved back by an hour", g)
			}
		}
		if keys != 1 {
			t.Errorf("expiring_keys = %d, want 1", keys)
		}

		c.Crash("east-2")
		var done resp.Value
		c.Wait("PHONON.CLOCK SET to succeed", func() bool { done = client.Do("PHONON.CLOCK", "SET"); return !done.IsError() })
		if len(done.Elems) != len(dry.Elems) {
			t.Errorf("PHONON.CLOCK SET = %+v, want the groups of the dry run", done)
		}
		c.Start("east-2")
		c.WaitReady("east-2")
		c.checkTime("after the correction")
		if v := client.Do("PHONON.CLOCK", "SET"); v.IsError() || len(v.Elems) != 0 {
			t.Errorf("second PHONON.CLOCK SET = %+v, want no changes", v)
		}
		if left := client.Do("PTTL", "k").Int; left > 100_000 || left < 50_000 {
			t.Errorf("PTTL = %d ms, want 50 to 100 s", left)
		}
		if at := client.Do("PEXPIRETIME", "k").Int; time.Until(time.UnixMilli(at)) > 100*time.Second {
			t.Errorf("the key expires at %v, want within 100 s", time.UnixMilli(at))
		}
		if id := client.Do("XADD", "s", "*", "f", "v").Str; id[:13] != last[:13] {
			t.Errorf("stream ID %s follows %s, want the same timestamp", id, last)
		}
		c.Wait("the clock warning to clear", func() bool { return !c.warns("west-2", "its wall time") })
		c.CheckDigests()
	}, twoByTwo...)
}

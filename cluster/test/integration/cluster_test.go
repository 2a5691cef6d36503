package integration

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
)

// withCluster runs a test with a started cluster in virtual time.
func withCluster(t *testing.T, test func(t *testing.T, c *Cluster), regions ...Region) {
	t.Helper()
	withSetup(t, func(*Cluster) {}, test, regions...)
}

// withSpreadKeys is like withCluster, but spreads keys over all regions.
func withSpreadKeys(t *testing.T, test func(t *testing.T, c *Cluster), regions ...Region) {
	t.Helper()
	withConfig(t, clustertest.Spread, test, regions...)
}

// withConfig is like withCluster, but lets configure change each node's settings.
func withConfig(t *testing.T, configure func(*config.Config), test func(t *testing.T, c *Cluster), regions ...Region) {
	t.Helper()
	withSetup(t, func(c *Cluster) { c.Configure = configure }, test, regions...)
}

// withSetup is like withCluster, but calls prepare before the nodes start.
func withSetup(t *testing.T, prepare func(*Cluster), test func(t *testing.T, c *Cluster), regions ...Region) {
	t.Helper()
	var c *Cluster
	wrap := func(base *clustertest.Cluster) {
		c = &Cluster{Cluster: base, t: base.T(), regions: regions}
		prepare(c)
	}
	run := func(t *testing.T, _ *clustertest.Cluster) { c.asUserOf(t, test) }
	clustertest.RunWithSetup(t, wrap, run, harnessRegions(regions)...)
}

// crashAll crashes every node.
func (c *Cluster) crashAll() {
	for _, name := range c.Names() {
		c.Crash(name)
	}
}

var twoByTwo = []Region{{"east", 2}, {"west", 2}}

func TestEveryNodeServesEveryKey(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		for i, to := range c.Names() {
			w := c.Client(to)
			key, value := fmt.Sprintf("key-%d", i), fmt.Sprintf("value-%d", i)
			if v := w.Do("SET", key, value); v.Str != "OK" {
				t.Fatalf("SET through %s = %+v, want OK", to, v)
			}
			w.Close()
			for _, from := range c.Names() {
				r := c.Client(from)
				if v := r.Do("GET", key); v.Str != value {
					t.Errorf("GET through %s after SET through %s = %+v", from, to, v)
				}
				r.Close()
			}
		}
		c.CheckDigests()
	}, twoByTwo...)
}

func TestIncrementsSurviveLeaderCrashes(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		const clients, increments = 8, 60
		var wg sync.WaitGroup
		// The clients are connected to nodes that stay up, one in each region.
		for i := range clients {
			via := []string{"east-2", "west-2"}[i%2]
			wg.Go(func() {
				client := c.Client(via)
				defer client.Close()
				for n := range increments {
					key := fmt.Sprintf("own-%d", i)
					if v := client.Do("INCR", key); v.Int != int64(n+1) {
						t.Errorf("%s: increment %d through %s = %+v", key, n+1, via, v)
					}
					client.Do("INCR", "shared")
					time.Sleep(250 * time.Millisecond)
				}
			})
		}
		for _, name := range []string{"east-1", "west-1", "east-1"} {
			time.Sleep(2 * time.Second)
			for _, g := range []string{"system", "east", "west"} {
				if c.Leader(g) != name && g != "west" && name == "east-1" {
					c.Transfer(g, name)
				}
			}
			c.Crash(name)
			time.Sleep(3 * time.Second)
			c.Start(name)
			c.WaitReady(name)
		}
		wg.Wait()
		client := c.Client("west-2")
		defer client.Close()
		if v := client.Do("GET", "shared"); v.Str != fmt.Sprint(clients*increments) {
			t.Errorf("shared counter = %+v, want %d", v, clients*increments)
		}
		c.CheckDigests()
	}, twoByTwo...)
}

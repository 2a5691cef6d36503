package clustertest

import (
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/scripts/harness/virtualtime"
)

// Run runs a test with a started cluster in virtual time.
func Run(t *testing.T, test func(t *testing.T, c *Cluster), regions ...Region) {
	t.Helper()
	RunWithSetup(t, func(*Cluster) {}, test, regions...)
}

// RunWithConfig is like [Run], but lets configure change each node's settings.
func RunWithConfig(t *testing.T, configure func(*config.Config), test func(t *testing.T, c *Cluster), regions ...Region) {
	t.Helper()
	RunWithSetup(t, func(c *Cluster) { c.Configure = configure }, test, regions...)
}

// RunWithSetup is like [Run], but calls prepare before the nodes start. It may discard a cluster and prepare another.
func RunWithSetup(t *testing.T, prepare func(*Cluster), test func(t *testing.T, c *Cluster), regions ...Region) {
	t.Helper()
	virtualtime.Test(t, func(t *testing.T) {
		for range 20 {
			c, began := New(t, regions...), time.Now()
			prepare(c)
			c.StartAll()
			// The system leader first tries to raise the feature level two seconds after bootstrap. If the random
			// elections took that long, a test that needs a lower level would be too late to hold the upgrade.
			tooLate := c.Level != 0 && time.Since(began) >= 2*time.Second
			if !tooLate {
				defer c.Close() // also after t.Fatal, or the bubble would panic and hide the other tests' results
				test(t, c)
				return
			}
			c.Close()
		}
		t.Fatal("no cluster became ready before its feature level could be raised")
	})
}

// T returns the test that owns the cluster.
func (c *Cluster) T() testing.TB { return c.t }

package integration

import (
	"fmt"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/placement"
)

func leases(c *config.Config) { c.Reads = config.ReadsLease }

// TestLeaseReadsNeedNoRoundTrip uses a topology in which no region has a quorum, so that a quorum read would
// cross regions.
func TestLeaseReadsNeedNoRoundTrip(t *testing.T) {
	t.Parallel()
	withSetup(t, func(c *Cluster) {
		c.Configure, c.Goal = leases, placement.GoalRegion
		for _, pair := range [][2]string{{"east", "west"}, {"east", "north"}, {"west", "north"}} {
			c.Net.Latency(pair[0], pair[1], 40*time.Millisecond)
		}
	}, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		client.Do("SET", "a", "0")
		time.Sleep(time.Second)
		for i := range 20 {
			client.Do("SET", "a", fmt.Sprint(i))
			began := time.Now()
			if v := client.Do("GET", "a"); v.Str != fmt.Sprint(i) {
				t.Errorf("GET a = %+v after SET a %d", v, i)
			}
			if took := time.Since(began); took > 5*time.Millisecond {
				t.Errorf("lease read %d took %v, want at most 5ms", i, took)
			}
			time.Sleep(200 * time.Millisecond)
		}
		began := time.Now()
		c.Transfer("east", "east-2")
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the leadership transfer took %v, want at most 2s", took)
		}
		client.Do("SET", "a", "after")
		if v := client.Do("GET", "a"); v.Str != "after" {
			t.Errorf("GET = %+v, want after", v)
		}
	}, Region{"east", 2}, Region{"west", 2}, Region{"north", 1})
}

// TestPartitionedLeaseholderServesNoStaleReads checks that a client of a partitioned leader never reads an old
// value after another client's write was acknowledged.
func TestPartitionedLeaseholderServesNoStaleReads(t *testing.T) {
	t.Parallel()
	withSetup(t, func(c *Cluster) { c.Configure = leases }, func(t *testing.T, c *Cluster) {
		for round := range 5 {
			old := c.Leader("solo")
			reader, other := c.Client(old), ""
			for _, name := range c.Names() {
				if name != old {
					other = name
				}
			}
			value := fmt.Sprint("old ", round)
			reader.Do("SET", "a", value)
			c.PartitionFromPeers(old)
			writer := c.Client(other)
			if v := writer.Do("SET", "a", "new"); v.Str != "OK" {
				t.Fatalf("SET = %+v, want OK", v)
			}
			reader.SetDeadline(time.Now().Add(time.Second))
			if v, err := reader.Try("GET", "a"); err == nil && v.Str == value {
				t.Errorf("round %d: the old leader returned the stale value %q", round, v.Str)
			}
			reader.Close()
			writer.Close()
			for _, name := range c.Names() {
				if name != old {
					c.Net.Heal(old, name)
				}
			}
			c.WaitReady(c.Names()...)
		}
	}, Region{"solo", 3})
}

package integration

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/cluster/internal/group"
)

// TestCurrentDataDirIsNeverRejectedAsStale restarts nodes from their current data directories after various
// faults. [Cluster.Close] fails the test if one exits.
//
//test:long
func TestCurrentDataDirIsNeverRejectedAsStale(t *testing.T) {
	t.Parallel()
	const victim = "east-1"
	for _, tc := range []struct {
		name   string
		happen func(t *testing.T, c *Cluster)
	}{
		{"crash during writes", func(t *testing.T, c *Cluster) {
			for round := range 8 {
				c.writeKeys(victim, 3)
				time.Sleep(time.Duration(round) * 300 * time.Millisecond) // crash before, during and after the nodes exchange their log positions
				c.Crash(victim)
				c.writeKeys("east-2", 3)
				c.Start(victim)
				c.WaitReady(victim)
			}
		}},
		{"crash of all nodes", func(t *testing.T, c *Cluster) {
			c.writeKeys(victim, 3)
			time.Sleep(1500 * time.Millisecond)
			c.crashAll()
			for _, name := range c.Names() {
				c.Start(name)
			}
		}},
		{"uncommitted entries are truncated", func(t *testing.T, c *Cluster) {
			c.Transfer("east", victim)
			client := c.Client(victim)
			defer client.Close()
			for _, other := range []string{"east-2", "east-3"} {
				c.Net.Cut(victim, other)
			}
			client.SetDeadline(time.Now().Add(100 * time.Millisecond))
			client.Try("SET", "key", strings.Repeat("x", 1<<10))
			c.Wait("a new leader", func() bool { l := c.Leader("east"); return l != "" && l != victim })
			c.writeKeys("east-2", 1)
			time.Sleep(2 * time.Second)
			c.Crash(victim)
			c.Net.HealAll()
			c.Start(victim)
			c.WaitReady(victim)
			c.CheckDigests()
			c.Crash(victim)
		}},
		{"snapshot installed after long downtime", func(t *testing.T, c *Cluster) {
			c.Crash(victim)
			for i := range 6 {
				c.writeKeys("east-2", 40)
				c.Transfer("east", []string{"east-2", "east-3"}[i%2])
			}
			time.Sleep(10 * time.Minute)
			c.Start(victim)
			c.WaitReady(victim)
			c.CheckDigests()
			time.Sleep(2 * time.Second)
			c.Crash(victim)
		}},
		{"peers restart", func(t *testing.T, c *Cluster) {
			c.Crash(victim)
			for _, name := range []string{"east-2", "east-3"} {
				c.Crash(name)
				c.Start(name)
			}
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			withSetup(t, func(c *Cluster) {
				c.Limits = func(l *group.Limits) { l.SnapshotEntries, l.TrailingBytes, l.TrailingEntries = 50, 1, 1 }
			}, func(t *testing.T, c *Cluster) {
				tc.happen(t, c)
				if c.Node(victim) == nil {
					c.Start(victim)
				}
				c.WaitReady(c.Names()...)
				c.writeKeys(victim, 1)
				c.CheckDigests()
			}, Region{"east", 3})
		})
	}
}

// TestNodeWithStaleDataDirDoesNotVote starts a node from an old copy of its data directory, and then a peer
// that knows that the node had acknowledged later entries. These two of three nodes must not form a quorum.
func TestNodeWithStaleDataDirDoesNotVote(t *testing.T) {
	t.Parallel()
	var ended sync.Map
	withSetup(t, func(c *Cluster) {
		c.Fatal = func(node string, err error) { ended.Store(node, err.Error()) }
	}, func(t *testing.T, c *Cluster) {
		c.crashAll()
		var id struct{ Seat string }
		b, err := os.ReadFile(filepath.Join(c.DataDir("east-2"), "node.json"))
		if err == nil {
			err = json.Unmarshal(b, &id)
		}
		if err != nil {
			t.Fatal(err)
		}
		known := fmt.Sprintf(`{%q: {"east": {"vote": 9, "term": 9, "index": 1000}}}`, id.Seat)
		if err := os.WriteFile(filepath.Join(c.DataDir("east-1"), "positions.json"), []byte(known), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Start("east-2")
		time.Sleep(10 * time.Second)
		if err, ok := ended.Load("east-2"); ok {
			t.Fatalf("the node exited although no peer reported more entries: %v", err)
		}
		c.Start("east-1")
		c.Wait("the node to exit", func() bool { _, ok := ended.Load("east-2"); return ok })
		if err, _ := ended.Load("east-2"); !strings.Contains(err.(string), "acknowledged entry 1000 of term 9") {
			t.Errorf("fatal error = %v, want it to name the acknowledged entry", err)
		}
		time.Sleep(30 * time.Second) // a real process would exit immediately; this node keeps running
		for _, g := range []string{"system", "east"} {
			if leader := c.Leader(g); leader != "" {
				t.Errorf("%s leads group %s, want no leader", leader, g)
			}
		}
	}, Region{"east", 3})
}

// writeKeys increments a number of keys through a node.
func (c *Cluster) writeKeys(via string, writes int) {
	c.t.Helper()
	client := c.Client(via)
	defer client.Close()
	for i := range writes {
		if v := client.Do("INCR", fmt.Sprint("count:", i)); v.IsError() {
			c.t.Fatalf("INCR through %s: %s", via, v.Str)
		}
	}
}

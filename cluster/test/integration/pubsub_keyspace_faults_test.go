package integration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group"
)

// TestExpiryEventsAreDeliveredOnce injects a fault while 400 keys expire over four seconds. No subscriber
// may get an event twice, and no change of leader may lose one.
//
//test:long
func TestExpiryEventsAreDeliveredOnce(t *testing.T) {
	t.Parallel()
	const keys, interval = 400, 10 * time.Millisecond
	faults := []struct {
		name    string
		maxLost int
		inject  func(c *Cluster, admin *Client, leader string)
	}{
		{"crash and restart", 0, func(c *Cluster, _ *Client, leader string) {
			c.Crash(leader)
			time.Sleep(time.Second)
			c.Start(leader)
			c.WaitReady(leader)
		}},
		{"graceful restart", 0, func(c *Cluster, _ *Client, leader string) {
			c.Stop(leader)
			c.Start(leader)
			c.WaitReady(leader)
		}},
		{"leadership transfer", 0, func(c *Cluster, _ *Client, leader string) {
			c.Transfer("east", map[bool]string{true: "east-2", false: "east-1"}[leader == "east-1"])
		}},
		{"partitioned leader", 0, func(c *Cluster, _ *Client, leader string) {
			c.Net.Isolate(leader)
			time.Sleep(5 * time.Second)
			c.Net.HealAll()
		}},
		{"connection resets", 0, func(c *Cluster, _ *Client, leader string) {
			for range 3 {
				c.Net.Reset(leader, "west-1")
				time.Sleep(300 * time.Millisecond)
			}
		}},
		{"migration", 100, func(c *Cluster, admin *Client, _ string) { c.Place(admin, "PREFIX", "ttl:", "west") }},
	}
	withSetup(t, func(c *Cluster) {
		c.Net.Latency("east", "west", 20*time.Millisecond)
		c.Net.Latency("east", "east", 4*time.Millisecond)
		c.Limits = func(l *group.Limits) { l.SnapshotEntries, l.TrailingEntries, l.TrailingBytes = 150, 16, 1 }
	}, func(t *testing.T, c *Cluster) {
		admin := c.Client("west-1")
		defer admin.Close()
		c.WaitLevel(admin)
		admin.run("CONFIG SET notify-keyspace-events Ex")
		for round, fault := range faults {
			subscriber := c.Subscribe("west-1", "SUBSCRIBE", "__keyevent@0__:expired")
			var sets []string
			for i := range keys {
				sets = append(sets, fmt.Sprintf("SET ttl:%d:%d v PX %d", round, i, (time.Second+time.Duration(i)*interval).Milliseconds()))
			}
			admin.run(sets...)
			time.Sleep(time.Second + 50*interval + time.Duration(round)*time.Millisecond)
			fault.inject(c, admin, c.Leader("east"))
			c.Wait("all keys to expire", func() bool { return admin.Do("DBSIZE").Int == 0 })
			time.Sleep(5 * time.Second)
			c.CheckDigests()
			subscriber.Close()
			seen := map[string]bool{}
			for _, message := range subscriber.Got() {
				if seen[message] || !strings.Contains(message, fmt.Sprintf(" ttl:%d:", round)) {
					t.Errorf("%s: %s was delivered again", fault.name, message)
				}
				seen[message] = true
			}
			if keys-len(seen) > fault.maxLost {
				t.Errorf("%s: %d of %d events lost", fault.name, keys-len(seen), keys)
			}
		}
	}, Region{"east", 3}, Region{"west", 1})
}

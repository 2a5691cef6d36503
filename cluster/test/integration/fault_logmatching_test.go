package integration

import (
	"flag"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/placement"
)

var trials = flag.Int("trials", 2, "trials of the tests that depend on goroutine scheduling")

// laggingLog makes pipelined messages queue up behind a log write, so that they are merged.
type laggingLog struct{ raft.LogStore }

func (l laggingLog) StoreLogs(entries []*raft.Log) error {
	time.Sleep(time.Millisecond)
	return l.LogStore.StoreLogs(entries)
}

// A partition heals link by link: the old leader hears of its successor before it reaches the distant voter again.
// A replica that diverges exits, which fails the test. The test sets a global, so it is not parallel.
//
//test:long
func TestDeposedLeaderCannotCorruptVoterLog(t *testing.T) {
	defer func() { raftshim.SkipTermCheck = false }()
	prepare := func(c *Cluster) {
		c.Goal, c.LeaderReturnDelay = placement.GoalRegion, time.Hour
		c.Storage = func(string, string) (*storage.Storage, error) {
			s := storage.Memory()
			s.Logs = laggingLog{s.Logs}
			return s, nil
		}
		c.Net.Latency("east", "west", 60*time.Millisecond)
		c.Net.Latency("east", "north", 70*time.Millisecond)
		c.Net.Latency("west", "north", 70*time.Millisecond)
	}
	for _, raftshim.SkipTermCheck = range []bool{false, true} {
		t.Run(fmt.Sprint("old sender ", raftshim.SkipTermCheck), func(t *testing.T) {
			for trial := range *trials {
				withSetup(t, prepare, func(_ *testing.T, c *Cluster) {
					healLinkByLink(c, time.Duration(trial%40)*7*time.Millisecond)
				}, Region{"east", 2}, Region{"west", 2}, Region{"north", 1})
			}
		})
	}
}

func healLinkByLink(c *Cluster, offset time.Duration) {
	const old, far = "east-1", "north-1"
	applied := func(node string) (index uint64) {
		for _, s := range c.Node(node).Statuses() {
			if s.Group == "east" {
				index = s.Applied
			}
		}
		return index
	}
	c.Transfer("east", old)
	var stop atomic.Bool
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop.Store(true)
	for i := range 48 {
		w := c.Client([]string{old, old, old, "east-2"}[i%4])
		writers.Go(func() {
			defer w.Close()
			for n := 0; !stop.Load(); n++ {
				time.Sleep(time.Duration(1+(i*37+n*n*13)%60) * time.Millisecond)
				if _, err := w.Try("INCR", fmt.Sprint("k", i)); err != nil {
					return
				}
			}
		})
	}
	time.Sleep(time.Second + offset)
	c.Net.Cut(old, "east-2") // so that the next leader lacks some of the old one's entries
	time.Sleep(100 * time.Millisecond)
	c.PartitionFromPeers(old)
	c.PartitionFromPeers(far)
	c.Wait("a new leader", func() bool { leader := c.Leader("east"); return leader != "" && leader != old })
	for _, node := range []string{"east-2", "west-1", "west-2"} {
		c.Net.Heal(old, node)
	}
	time.Sleep(time.Second)
	end := applied(c.Leader("east"))
	c.Wait("the old leader's log to be overwritten", func() bool { return applied(old) >= end })
	c.Net.Heal(old, far)
	c.Net.CutOneWay(old, far) // the directions of a TCP connection resume at different times
	time.Sleep(100 * time.Millisecond)
	c.Net.Heal(old, far)
	time.Sleep(200 * time.Millisecond)
	c.Net.HealAll()
	stop.Store(true)
	end = applied(old)
	c.Wait("the distant voter to catch up", func() bool { return applied(far) >= end })
}

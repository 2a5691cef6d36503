package integration

import (
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// TestWritesRejectedByPartitionedNodeNeverTakeEffect partitions each node in turn while its clients increment counters in
// different ways. A write rejected as not applied must never take effect, and the node must soon fail fast.
//
//test:long
func TestWritesRejectedByPartitionedNodeNeverTakeEffect(t *testing.T) {
	t.Parallel()
	ways := map[string][][]string{ // command sequences by key; the last command of each increments that key
		"call":        {{"INCR", "call"}},
		"script":      {{"EVAL", "return redis.call('INCR', KEYS[1])", "1", "script"}},
		"transaction": {{"MULTI"}, {"INCR", "transaction"}, {"EXEC"}},
		"several":     {{"GET", "several"}, {"GET", "several"}, {"INCR", "several"}},
	}
	withCluster(t, func(t *testing.T, c *Cluster) {
		for _, node := range c.Names() {
			c.Leader("solo") // look up the leader before the partition
			var clients sync.WaitGroup
			cut := time.Now().Add(3 * time.Second)
			for key, commands := range ways {
				clients.Go(func() {
					client := c.Client(node)
					defer client.Close()
					client.Do("DEL", key)
					done, unknown, rejected := 0, 0, 0
					for time.Since(cut) < time.Minute {
						began := time.Now()
						v := client.Pipeline(commands...)[len(commands)-1]
						took := time.Since(began)
						switch {
						case !v.IsError():
							done++
						case strings.HasPrefix(v.Str, "TIMEOUT "):
							unknown++
						case strings.HasPrefix(v.Str, "CLUSTERDOWN "):
							rejected++
							if time.Since(cut) > 15*time.Second && took > 100*time.Millisecond {
								t.Errorf("%s through %s: %q took %v, %v into the partition; want a fast failure", key, node, v.Str, took, time.Since(cut))
							}
						default:
							t.Errorf("%s through %s: unexpected error %+v", key, node, v)
						}
						time.Sleep(50 * time.Millisecond)
					}
					c.Net.HealAll()
					var v resp.Value
					c.Wait("the node to serve", func() bool { v = client.Do("STRLEN", key); return !v.IsError() })
					time.Sleep(time.Minute) // let requests in flight arrive
					n := client.Do("INCRBY", key, "0").Int
					if n < int64(done) || n > int64(done+unknown) || rejected < 500 || unknown > 2 {
						t.Errorf("%s through %s: counter = %d after %d successes, %d unknown outcomes and %d rejections", key, node, n, done, unknown, rejected)
					}
				})
			}
			time.Sleep(time.Until(cut))
			c.Net.Isolate(node)
			c.Net.Heal(node, "client")
			clients.Wait()
		}
		c.CheckDigests()
	}, Region{"solo", 3})
}

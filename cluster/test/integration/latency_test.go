package integration

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"phonond/cluster/internal/placement"
	"phonond/redisproto/resp"
)

// TestRequestsTakeOneRoundTripUnderLoad runs many kinds of clients at once on a leader whose quorum is in other
// regions. In virtual time, their latency consists of waiting alone.
func TestRequestsTakeOneRoundTripUnderLoad(t *testing.T) {
	t.Parallel()
	const (
		trip, clients, steps = 60 * time.Millisecond, 6, 12

		release = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`
		count   = `local n = redis.call("incr", KEYS[1]) redis.call("set", KEYS[1], n) return n`
		addJob  = `local id = redis.call("incr", KEYS[1]) redis.call("zadd", KEYS[2], id, id) return id`
	)
	withSetup(t, func(c *Cluster) { c.Goal = placement.GoalRegion }, func(t *testing.T, c *Cluster) {
		for _, pair := range [][2]string{{"east", "west"}, {"east", "south"}, {"west", "south"}} {
			c.Net.Latency(pair[0], pair[1], trip)
		}
		c.Transfer("east", "east-1")
		setup := c.Client("east-1")
		defer setup.Close()
		for _, script := range []string{release, count, addJob} {
			setup.Do("SCRIPT", "LOAD", script)
		}
		// The leader needs two periods of measurements to forget that the regions were near.
		for range 3 * time.Second / trip {
			setup.Do("SET", "k", "v")
			setup.Do("GET", "k")
		}

		var mu sync.Mutex
		latencies := map[string][]time.Duration{}
		timed := func(name string, client *Client, args ...string) resp.Value {
			began := time.Now()
			v := client.Do(args...)
			if v.IsError() {
				t.Errorf("%s: %s", name, v.Str)
			}
			mu.Lock()
			defer mu.Unlock()
			latencies[name] = append(latencies[name], time.Since(began))
			return v
		}
		popped := map[string]bool{}
		var all sync.WaitGroup
		for kind, step := range []func(client *Client, key string){
			func(client *Client, key string) { timed("write", client, "INCR", key) },
			func(client *Client, key string) { timed("read", client, "GET", key) },
			func(client *Client, key string) { timed("script", client, "EVAL", count, "1", key) },
			func(client *Client, key string) {
				timed("write", client, "SET", key, "me", "NX", "PX", "30000")
				timed("lock script", client, "EVAL", release, "1", key, "me")
			},
			func(client *Client, _ string) { timed("job script", client, "EVAL", addJob, "2", "{q}id", "{q}jobs") },
			func(client *Client, _ string) { timed("write", client, "INCR", "{q}id") },
			func(client *Client, _ string) {
				job := client.Do("BZPOPMIN", "{q}jobs", "0").Elems[1].Str
				mu.Lock()
				defer mu.Unlock()
				popped[job] = true
			},
		} {
			for i := range clients {
				all.Go(func() {
					client, rng := c.Client("east-1"), rand.New(rand.NewPCG(uint64(kind), uint64(i)))
					defer client.Close()
					for range steps {
						time.Sleep(time.Duration(rng.Int64N(int64(trip))))
						step(client, fmt.Sprint("key:", kind, ":", i))
					}
				})
			}
		}
		all.Wait()
		for name, list := range latencies {
			slices.Sort(list)
			if list[len(list)/2] > trip*103/100 || list[len(list)-1] > trip*110/100 {
				t.Errorf("%s: median %v, maximum %v; want at most 1.03 and 1.10 round trips of %v", name, list[len(list)/2], list[len(list)-1], trip)
			}
		}
		if ids := setup.Do("GET", "{q}id").Str; len(popped) != clients*steps || ids != fmt.Sprint(2*clients*steps) {
			t.Errorf("%d distinct jobs were popped and %s ids issued, want %d and twice as many", len(popped), ids, clients*steps)
		}
		c.CheckDigests()
	}, Region{"east", 2}, Region{"west", 2}, Region{"south", 1})
}

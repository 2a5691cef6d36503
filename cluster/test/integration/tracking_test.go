package integration

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// cachingClient caches what it reads until the key is invalidated.
type cachingClient struct {
	*Client
	name  string // the name of the node that the client is connected to
	done  sync.WaitGroup
	reply chan resp.Value

	mu         sync.Mutex
	values     map[string]string
	pendingKey string // the key under which to cache the next reply; "" for none
	flushes    int    // the number of invalidations of all keys
}

// caching connects a client that enables CLIENT TRACKING with the given options.
func (c *Cluster) caching(node string, options ...string) *cachingClient {
	c.t.Helper()
	k := &cachingClient{Client: c.Client(node), name: node, reply: make(chan resp.Value, 1), values: map[string]string{}}
	k.Do("HELLO", "3")
	k.done.Go(k.read)
	c.Wait("tracking at "+node, func() bool {
		v := k.call("", append([]string{"CLIENT", "TRACKING", "ON"}, options...)...)
		if v.IsError() && !strings.Contains(v.Str, "CLIENT TRACKING needs") {
			c.t.Fatalf("CLIENT TRACKING at %s: %+v", node, v)
		}
		return v.Str == "OK"
	})
	return k
}

// read handles replies and invalidations in the order of their arrival.
func (k *cachingClient) read() {
	defer close(k.reply)
	for {
		v, err := k.Next()
		if err != nil {
			return
		}
		k.mu.Lock()
		push := len(v.Elems) == 2 && v.Elems[0].Str == "invalidate"
		switch {
		case push && v.Elems[1].Kind == resp.Nil:
			clear(k.values)
			k.flushes++
		case push:
			for _, key := range v.Elems[1].Elems {
				delete(k.values, key.Str)
			}
		case k.pendingKey != "" && !v.IsError():
			k.values[k.pendingKey] = v.Str
		}
		k.mu.Unlock()
		if !push {
			k.reply <- v
		}
	}
}

// call sends a command, and caches its reply under key unless key is "".
func (k *cachingClient) call(key string, args ...string) resp.Value {
	k.mu.Lock()
	k.pendingKey = key
	k.mu.Unlock()
	if err := k.Send(args...); err != nil {
		return resp.Err(err.Error())
	}
	v, ok := <-k.reply
	if !ok {
		return resp.Err("the connection is closed")
	}
	return v
}

func (k *cachingClient) cached(key string) (value string, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	value, ok = k.values[key]
	return value, ok
}

func (k *cachingClient) flushCount() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.flushes
}

func (k *cachingClient) close() {
	k.Close()
	for range k.reply { // drain the channel: the read goroutine may be blocked on sending a reply
	}
	k.done.Wait()
}

// TestTrackingInvalidatesOnEveryChange checks that each client that has read a key gets an invalidation,
// whatever changes the key, on any node and in any region.
func TestTrackingInvalidatesOnEveryChange(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		keys := []string{c.keyIn("east"), c.keyIn("west")}
		var caches []*cachingClient
		for _, name := range c.Names() {
			caches = append(caches, c.caching(name))
		}
		writer := c.Client("west-2")
		defer writer.Close()
		for _, key := range keys {
			for _, change := range [][]string{
				{"SET", key, "1"}, {"APPEND", key, "2"}, {"SET", key, "3", "PX", "500"}, {}, // the empty command stands for the key's expiry
				{"EVAL", "return redis.call('SET', KEYS[1], 4)", "1", key}, {"SWAPDB", "0", "1"}, {"SWAPDB", "0", "1"},
				{"DEL", key}, {"MSET", key, "5"}, {"FLUSHDB"}, {"SET", key, "6"}, {"FLUSHALL"},
			} {
				for _, k := range caches {
					if v := k.call(key, "GET", key); v.IsError() {
						t.Fatalf("GET at %s: %+v", k.name, v)
					}
				}
				if len(change) > 0 {
					if v := writer.Do(change...); v.IsError() {
						t.Fatalf("%v: %+v", change, v)
					}
				}
				for _, k := range caches {
					c.Wait(fmt.Sprintf("the invalidation after %q of %s at %s", change, key, k.name), func() bool {
						_, ok := k.cached(key)
						return !ok
					})
				}
			}
			for _, k := range caches {
				k.call(key, "GET", key)
			}
			writer.Pipeline([]string{"MULTI"}, []string{"SET", key, "7"}, []string{"EXEC"})
			for _, k := range caches {
				c.Wait("the invalidation after a transaction at "+k.name, func() bool { _, ok := k.cached(key); return !ok })
			}
		}
		for _, k := range caches {
			k.close()
		}
	}, twoByTwo...)
}

// TestTrackingNoLoopSkipsOwnWrites checks that a NOLOOP client gets invalidations only for other clients'
// writes, even if its own run on another node or in a script.
func TestTrackingNoLoopSkipsOwnWrites(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		for _, name := range c.Names() {
			own, other := c.caching(name, "NOLOOP"), c.caching(name)
			before := own.flushCount()
			for _, change := range [][]string{{"SET", "k", "1"}, {"EVAL", "return redis.call('SET', KEYS[1], 2)", "1", "k"}, {"DEL", "k"}} {
				own.call("k", "GET", "k")
				other.call("k", "GET", "k")
				if v := own.call("", change...); v.IsError() {
					t.Fatalf("%v: %+v", change, v)
				}
				c.Wait("the other client's invalidation", func() bool { _, ok := other.cached("k"); return !ok })
				if _, ok := own.cached("k"); !ok || own.flushCount() > before {
					t.Errorf("a NOLOOP client at %s got an invalidation for its own %v", name, change)
				}
				other.call("", "SET", "k", "other")
				c.Wait("the NOLOOP client's invalidation", func() bool { _, ok := own.cached("k"); return !ok })
			}
			own.close()
			other.close()
		}
	}, twoByTwo...)
}

// TestTrackingInvalidatesAllOnLeaderCrash checks that caches are flushed after a leader crash, which may have
// lost invalidations.
func TestTrackingInvalidatesAllOnLeaderCrash(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		leader := c.Leader("east")
		away := "west-1"
		k := c.caching(away)
		defer k.close()
		k.call("k", "GET", "k")
		c.Crash(leader)
		c.Wait("the cache to be emptied", func() bool { _, ok := k.cached("k"); return !ok })
		c.Wait("a new leader", func() bool { return c.Leader("east") != "" })
		c.Wait("GET to succeed", func() bool { return !k.call("k", "GET", "k").IsError() })
		w := c.Client("west-2")
		defer w.Close()
		w.Do("SET", "k", "1")
		c.Wait("an invalidation from the new leader", func() bool { _, ok := k.cached("k"); return !ok })
	}, Region{"east", 3}, Region{"west", 2})
}

// TestTrackingInvalidatesAllOnPartition checks that a node that stops receiving key changes flushes its
// clients' caches.
func TestTrackingInvalidatesAllOnPartition(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		k := c.caching("west-2")
		defer k.close()
		k.call("k", "GET", "k")
		time.Sleep(time.Minute)
		if _, ok := k.cached("k"); !ok || k.flushCount() > 0 {
			t.Error("an unchanged key was invalidated")
		}
		c.Net.Isolate("west-2")
		c.Net.Heal("west-2", "client")
		began := time.Now()
		c.Wait("the cache to be emptied", func() bool { _, ok := k.cached("k"); return !ok })
		if took := time.Since(began); took > maxStale {
			t.Errorf("the client cached a value for %v during the partition", took)
		}
		c.Net.HealAll()
		c.Wait("GET to succeed", func() bool { return !k.call("k", "GET", "k").IsError() })
		w := c.Client("east-1")
		defer w.Close()
		w.Do("SET", "k", "1")
		c.Wait("an invalidation after the partition healed", func() bool { _, ok := k.cached("k"); return !ok })
	}, twoByTwo...)
}

// maxStale bounds how long a client may cache a stale value: a node's timeout for key changes, plus delivery
// time.
const maxStale = 4 * time.Second

// TestTrackingBoundsStalenessUnderFaults reads from caches on all nodes during writes, leader restarts and
// partitions. Values only increase, so a cached value below one written more than maxStale ago is too stale.
//
//test:long
func TestTrackingBoundsStalenessUnderFaults(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		const keys = 8
		name := func(i int) string { return fmt.Sprint("count-", i) }
		type write struct {
			value int64
			at    time.Time
		}
		var mu sync.Mutex
		written := map[string][]write{} // the writes to each key, in the order of their acknowledgement
		least := func(key string, at time.Time) (value int64) {
			mu.Lock()
			defer mu.Unlock()
			for _, w := range written[key] {
				if w.at.Before(at) {
					value = max(value, w.value)
				}
			}
			return value
		}
		var stop atomic.Bool
		var hits, checked atomic.Int64
		var running sync.WaitGroup
		stopped := c.Leader("east")
		for i, node := range c.Names() {
			if node == stopped {
				continue
			}
			k, w := c.caching(node), c.Client(node)
			running.Go(func() {
				defer k.close()
				random := rand.New(rand.NewPCG(uint64(i), 1))
				for !stop.Load() {
					key := name(random.IntN(keys))
					now := time.Now()
					if text, ok := k.cached(key); ok {
						hits.Add(1)
						value, _ := strconv.ParseInt(text, 10, 64)
						if want := least(key, now.Add(-maxStale)); value < want {
							t.Errorf("%s: a client at %s has cached %d for %s, although %d was written %v ago", now.Format("05.000"), k.name, value, key, want, maxStale)
						}
						checked.Add(1)
					} else {
						k.call(key, "GET", key)
					}
					time.Sleep(5 * time.Millisecond)
				}
			})
			running.Go(func() {
				defer w.Close()
				random := rand.New(rand.NewPCG(uint64(i), 2))
				for !stop.Load() {
					key := name(random.IntN(keys))
					v, err := w.Try("INCR", key)
					if err != nil {
						t.Errorf("INCR at %s: %v", node, err)
						return
					}
					if !v.IsError() {
						mu.Lock()
						written[key] = append(written[key], write{v.Int, time.Now()})
						mu.Unlock()
					}
					time.Sleep(200 * time.Millisecond)
				}
			})
		}
		time.Sleep(5 * time.Second)
		c.Stop(stopped)
		time.Sleep(10 * time.Second)
		c.Start(stopped)
		c.WaitReady(stopped)
		c.Crash(stopped)
		time.Sleep(10 * time.Second)
		c.Start(stopped)
		c.WaitReady(stopped)
		c.Net.Cut("west-1", "east-2")
		c.Net.Cut("west-1", "east-3")
		time.Sleep(10 * time.Second)
		c.Net.HealAll()
		time.Sleep(10 * time.Second)
		stop.Store(true)
		running.Wait()
		if checked.Load() < 1000 {
			t.Errorf("only %d values came from caches", hits.Load())
		}
	}, Region{"east", 3}, Region{"west", 2})
}

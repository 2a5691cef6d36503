package history

import (
	"fmt"
	"strconv"
	"sync"
	"time"

	"phonond/redisproto/resp"
)

// CacheWorkload checks client-side caching (CLIENT TRACKING). One client writes keys, and others cache them; a
// value that stays cached for too long is a violation.
//
// Each key gets the values 1, 2, 3 and so on. The last value matters most: if its invalidation is lost, no
// later write repairs the cache.
type CacheWorkload struct {
	name string
	now  func() time.Duration

	mu               sync.Mutex
	keys             map[string]bool          // the keys that have been or are being written
	stale            []*staleRead             // judged later, because a recovery's windows are not known until it has ended
	number           int                      // the index of the key currently being written
	lastWriteUnknown bool                     // true if the last write to the current key has an unknown outcome
	written          map[string][]observation // for each key, the acknowledged write of each value
}

const (
	// cacheValues is the number of values written to each key.
	cacheValues = 4
	// invalidateWithin is how long a client may cache a stale value. A node that has not heard from a group for
	// three seconds invalidates all keys, but a deposed leader may keep reporting "no changes" until it notices
	// its successor.
	invalidateWithin = 6 * time.Second
	// invalidatePause is how long a node may serve clients after a pause before it flushes their caches.
	invalidatePause = time.Second
)

// NewCacheWorkload returns a workload whose keys start with name. now returns the time since the start of the
// run.
func NewCacheWorkload(name string, now func() time.Duration) *CacheWorkload {
	return &CacheWorkload{name: name, now: now, keys: map[string]bool{}, written: map[string][]observation{}}
}

// key returns the current key and its next value.
func (c *CacheWorkload) key() (key string, value int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	key = fmt.Sprint(c.name, ":", c.number)
	return key, len(c.written[key]) + 1
}

// Write writes the next value. Only one goroutine may call it.
//
// After a write with an unknown outcome, it reads the key instead. If the write took effect, the time limit for
// its invalidation starts then. If not, it may still take effect, so the key is never written again.
func (c *CacheWorkload) Write(node string, do func(args ...string) (resp.Value, error)) error {
	key, value := c.key()
	args := cmd("SET", key, strconv.Itoa(value))
	doubted := c.lastWriteUnknown
	if doubted {
		args = cmd("GET", key)
	}
	c.mu.Lock()
	c.keys[key] = true
	c.mu.Unlock()
	call := c.now()
	v, err := do(args...)
	outcome := Classify(v, err)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case outcome == Unknown:
		c.lastWriteUnknown = true
	case outcome == Answered:
		if !doubted || v.Str == strconv.Itoa(value) {
			c.written[key] = append(c.written[key], observation{node: node, call: call, ret: c.now()})
		}
		c.lastWriteUnknown = false
		if doubted || value == cacheValues {
			c.number++
		}
	}
	return err
}

// A Cache is one caching client. Only one goroutine may use it.
type Cache struct {
	c      *CacheWorkload
	tracks bool
	kept   map[string]*kept
}

type kept struct {
	value int
	// overdue holds, for each later write in turn, when the client first got a reply after invalidateWithin had
	// passed.
	overdue []time.Duration
	stale   *staleRead // set once the value is reported
}

// Cache returns a client with an empty cache, for a new connection.
func (c *CacheWorkload) Cache() *Cache { return &Cache{c: c, kept: map[string]*kept{}} }

// Step reads the current key. If the value is cached, it sends PING instead, to receive pending invalidations.
//
// do sends a command and reads one value from the connection; next reads one more. Invalidations precede the
// reply.
func (k *Cache) Step(node string, do func(args ...string) (resp.Value, error), next func() (resp.Value, error)) error {
	ask := func(args ...string) (v resp.Value, err error) {
		for v, err = do(args...); err == nil && v.Kind == resp.Push; v, err = next() {
			k.invalidate(v)
		}
		return v, err
	}
	if !k.tracks {
		for _, args := range [][]string{{"HELLO", "3"}, {"CLIENT", "TRACKING", "ON"}} {
			if v, err := ask(args...); err != nil || v.IsError() {
				return err // err is nil after an error reply, and the next Step retries
			}
		}
		k.tracks = true
	}
	key, _ := k.c.key()
	args := cmd("GET", key)
	if k.kept[key] != nil {
		args = cmd("PING")
	}
	asked := k.c.now()
	v, err := ask(args...)
	if err != nil {
		return err
	}
	k.c.check(node, k.kept, asked)
	if args[0] == "GET" && !v.IsError() {
		value, _ := strconv.Atoi(v.Str) // 0 if the key does not exist yet
		k.kept[key] = &kept{value: value}
	}
	return nil
}

// invalidate removes the keys named in an invalidation message.
func (k *Cache) invalidate(push resp.Value) {
	keys := push.Elems[1]
	if keys.Kind == resp.Nil {
		clear(k.kept)
	}
	for _, e := range keys.Elems {
		delete(k.kept, e.Str)
	}
}

// check reports stale values that are still cached although node has answered a request sent at the given time.
func (c *CacheWorkload) check(node string, list map[string]*kept, asked time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, k := range list {
		later := c.written[key][min(k.value, len(c.written[key])):]
		for len(k.overdue) < len(later) && asked >= later[len(k.overdue)].ret+invalidateWithin {
			k.overdue = append(k.overdue, c.now())
		}
		due := 0
		for due < len(k.overdue) && asked > k.overdue[due]+invalidatePause {
			due++
		}
		if due == 0 {
			continue
		}
		if k.stale == nil {
			k.stale = &staleRead{observation: observation{node: node, ret: c.now()}, key: key}
			c.stale = append(c.stale, k.stale)
		}
		// A recovery must explain the value from the first check that finds it to the last.
		k.stale.call = asked
		k.stale.due = later[:due]
		k.stale.text = fmt.Sprintf("%v: stale cache: a client of node %s still caches value %d of %s, overwritten at %v",
			asked, node, k.value, key, later[0].ret)
	}
}

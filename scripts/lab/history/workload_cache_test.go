package history

import (
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// cacheNode is a fake node with one tracking client. It can omit an invalidation.
type cacheNode struct {
	values map[string]string
	silent string // the value whose write triggers no invalidation
	pushes []resp.Value
}

func (n *cacheNode) do(args ...string) (resp.Value, error) {
	reply := resp.OK
	switch args[0] {
	case "GET":
		reply = resp.Str(n.values[args[1]])
	case "SET":
		if args[2] != n.silent {
			n.pushes = append(n.pushes, resp.Value{Kind: resp.Push, Elems: []resp.Value{resp.Str("invalidate"), resp.Strs(args[1])}})
		}
		n.values[args[1]] = args[2]
		return reply, nil // the writer is a different client, so its reply is not queued behind the invalidations
	}
	n.pushes = append(n.pushes, reply)
	return n.next()
}

func (n *cacheNode) next() (resp.Value, error) {
	v := n.pushes[0]
	n.pushes = n.pushes[1:]
	return v, nil
}

func TestCacheWorkloadDetectsLostInvalidation(t *testing.T) {
	for silent, want := range map[string]string{
		"":  "",
		"2": "", // no violation: the next write, of 3, invalidates the key in time
		"4": "11s: stale cache: a client of node a still caches value 3 of k:0, overwritten at 1s",
	} {
		var now time.Duration
		c := NewCacheWorkload("k", func() time.Duration { return now })
		node, cache := &cacheNode{values: map[string]string{}, silent: silent}, c.Cache()
		turn := func() {
			t.Helper()
			if err := cache.Step("a", node.do, node.next); err != nil {
				t.Fatal(err)
			}
		}
		turn()
		for range cacheValues {
			now += 250 * time.Millisecond
			if err := c.Write("a", node.do); err != nil {
				t.Fatal(err)
			}
			turn() // the client receives the invalidation
			turn() // the client reads the key again
		}
		for ; now < 12*time.Second; now += time.Second {
			turn()
		}
		if got := strings.Join(c.Violations(), "\n"); got != want {
			t.Errorf("without an invalidation for value %q: got violations %q, want %q", silent, got, want)
		}
	}
}

//go:build linux && !race

package allocations

import (
	"crypto/sha1"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"

	"phonond/scripts/harness/testtune"
)

// budgets limits what the three nodes together allocate for an operation. A single client pays for whole log entries
// and their replication. Many clients share those, so that the cost of the commands shows.
var budgets = []struct {
	name      string
	operation operation
	clients   int
	limit     cost // allocations and bytes
}{
	{name: "SET", operation: set, clients: 1, limit: cost{226, 38_000}},
	{name: "SET", operation: set, clients: 64, limit: cost{13.8, 1_700}},
	{name: "INCR", operation: incr, clients: 1, limit: cost{220, 38_000}},
	{name: "INCR", operation: incr, clients: 64, limit: cost{6.7, 1_400}},
	{name: "GET", operation: get, clients: 1, limit: cost{51, 3_200}},
	{name: "GET", operation: get, clients: 64, limit: cost{2.2, 450}},
	{name: "pair", operation: pair, clients: 1, limit: cost{455, 77_500}},
	// Each two clients whose signatures collide in the decoder's cache add 0.4 allocations.
	{name: "pair", operation: pair, clients: 64, limit: cost{27, 4_500}},
	{name: "cycle", operation: cycle, clients: 1, limit: cost{552, 82_500}},
	{name: "cycle", operation: cycle, clients: 64, limit: cost{31.2, 4_800}},
}

func TestOperationsStayWithinTheirAllocationBudgets(t *testing.T) {
	// With one CPU, the server does not run while the clients send, and each sync.Pool has one part.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	testtune.GC()
	synctest.Test(t, func(t *testing.T) { // not virtualtime.Test, because the clients use real sockets
		c := newCluster(t)
		defer c.Close()
		leader := c.start(t)
		for _, b := range budgets {
			l := newLoad(t, leader, b.clients)
			got := measure(l, b.operation, &c.traffic)
			l.close()
			row := fmt.Sprintf("%-5s %2d clients: %v; budget %v", b.name, b.clients, got, b.limit)
			if got.allocations > b.limit.allocations || got.bytes > b.limit.bytes {
				t.Error(row, "EXCEEDED")
			} else {
				t.Log(row)
			}
		}
	})
}

// operation returns the requests of an operation, as "make bench" sends them. n counts the operations of all clients.
type operation func(client, n int) []request

// keys is the number of counters in the cluster. They give the key space the depth that it has in "make bench".
const keys = 100_000

// someKey scatters consecutive numbers over the keys.
func someKey(prefix string, n int) string { return fmt.Sprint(prefix, n*7919%keys) }

func set(_, n int) []request {
	return []request{newRequest("+OK", "SET", someKey("s", n), "0123456789abcdef")}
}

func incr(_, n int) []request { return []request{newRequest(":", "INCR", someKey("n", n))} }

func get(_, n int) []request { return []request{newRequest("$1", "GET", someKey("n", n))} }

// release is the script with which Redis libraries release a lock.
const release = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`

// pair acquires and releases a lock.
func pair(client, _ int) []request {
	key, token := fmt.Sprint("lock:", client), fmt.Sprint("token-", client)
	return []request{
		newRequest("+OK", "SET", key, token, "NX", "PX", "30000"),
		newRequest(":1", "EVALSHA", fmt.Sprintf("%x", sha1.Sum([]byte(release))), "1", key, token),
	}
}

// cycle takes a reference, lists all references, and drops its own, as phonon does.
func cycle(client, _ int) []request {
	key, process := fmt.Sprint("nodelist:", client), fmt.Sprint("process-", client)
	return []request{
		newRequest(":1", "HSET", key, process, "1"),
		newRequest("*2", "HGETALL", key),
		newRequest(":1", "HDEL", key, process),
		newRequest(":0", "HLEN", key),
	}
}

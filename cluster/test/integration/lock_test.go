package integration

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// TestLockIsGrantedInFIFOOrder queues clients of all nodes for one lock. Some disconnect, and the leader
// crashes. The rest must get the lock in order, one at a time, with increasing fencing tokens.
func TestLockIsGrantedInFIFOOrder(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		key := c.keyIn("east")
		first := c.Client("west-2")
		if v := first.Do("LOCK.ACQUIRE", key, "first", "3600000"); v.Kind != resp.Array {
			t.Fatalf("LOCK.ACQUIRE = %+v, want a grant", v)
		}
		type grant struct {
			client int
			reply  resp.Value
		}
		grants := make(chan grant, 32)
		lines := map[int]*Client{}
		spare := "west-1" // clients use this node instead of group east's leader, which will crash
		for i := range 12 {
			name := c.Names()[i%4]
			if name == c.Leader("east") {
				name = spare
			}
			client := c.Client(name)
			lines[i] = client
			go func() {
				reply, _ := client.Try("LOCK.ACQUIRE", key, fmt.Sprint("owner-", i), "3600000", "WAIT", "0")
				grants <- grant{i, reply}
			}()
			time.Sleep(100 * time.Millisecond) // space out the waiters, so that all nodes' clocks agree on their order
		}
		for _, i := range []int{0, 5, 11} {
			lines[i].Close()
			<-grants
			delete(lines, i)
		}
		down := c.Leader("east")
		c.Crash(down)
		c.Wait("a new leader", func() bool { return c.Leader("east") != "" && c.Leader("east") != down })
		leader := c.Client(c.Leader("east"))
		c.Wait("all clients to wait at the new leader", func() bool {
			return strings.Contains(leader.Do("INFO", "phonond").Str, fmt.Sprintf("waiting=%d,", len(lines)))
		})
		leader.Close()
		last := int64(0)
		held := first
		info := first.Do("LOCK.INFO", key)
		token := info.Elems[len(info.Elems)-3].Elems[0].Elems[3].Int
		for i := range 12 {
			if lines[i] == nil {
				continue
			}
			select {
			case g := <-grants:
				t.Fatalf("client %d was granted a held lock: %+v", g.client, g.reply)
			default:
			}
			if v := held.Do("LOCK.RELEASE", key, strconv.FormatInt(token, 10)); v.Kind != resp.Integer || v.Int != 0 {
				t.Fatalf("LOCK.RELEASE = %+v, want 0", v)
			}
			g := <-grants
			if g.client != i || g.reply.Kind != resp.Array {
				t.Fatalf("client %d was granted the lock before client %d: %+v", g.client, i, g.reply)
			}
			token = g.reply.Elems[0].Int
			if token <= last {
				t.Errorf("token %d is not above the earlier token %d", token, last)
			}
			last, held = token, lines[i]
		}
		first.Close()
		for _, client := range lines {
			client.Close()
		}
	}, twoByTwo...)
}

// TestLockInfoNamesHoldingClient checks that LOCK.INFO reports the holder's address and client name, whichever
// command acquired the lock, and that a client cannot forge them.
func TestLockInfoNamesHoldingClient(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		client, other := c.Client("west-1"), c.Client("east-1")
		defer client.Close()
		defer other.Close()
		client.Do("CLIENT", "SETNAME", "worker-7")
		info := client.Do("CLIENT", "INFO").Str
		_, addr, _ := strings.Cut(info, " addr=")
		addr, _, _ = strings.Cut(addr, " ")
		const script = "return redis.call('SET', KEYS[1], 'me', 'NX', 'PX', 60000)"
		const forged = "return redis.pcall('SET', KEYS[1], 'me', 'NX', 'CLIENT', 'another')"
		for _, region := range []string{"east", "west"} { // one of the two keys has its leader on another node
			key := c.keyIn(region)
			for _, take := range [][][]string{
				{{"SET", key, "me", "NX", "PX", "60000"}},
				{{"SETNX", key, "me"}},
				{{"EVAL", script, "1", key}},
				{{"MULTI"}, {"SET", key, "me", "NX"}, {"EXEC"}},
				{{"MULTI"}, {"EVAL", script, "1", key}, {"EXEC"}},
				{{"LOCK.ACQUIRE", key, "me", "60000"}},
			} {
				for _, args := range take {
					if v := client.Do(args...); v.IsError() {
						t.Fatalf("%v: %+v", args, v)
					}
				}
				time.Sleep(5 * time.Second)
				holder := client.Do("LOCK.INFO", key).Field("holders").Elems[0]
				if who, since := holder.Field("client").Str, holder.Field("held-ms").Int; who != addr+" worker-7" || since < 4900 || since > 6000 {
					t.Errorf("%v: acquired by %q %d ms ago, want %s worker-7 5 s ago", take, who, since, addr)
				}
				client.Do("DEL", key)
			}
			for _, args := range [][]string{
				{"SET", key, "me", "NX", "CLIENT", "another"}, {"EVAL", forged, "1", key}, {"LOCK.ACQUIRE", key, "me", "1000", "CLIENT", "another"},
			} {
				if v := client.Do(args...); !v.IsError() || lockOwner(client, key) != "" {
					t.Errorf("%v: %+v", args, v)
				}
			}
			other.Do("SET", key, "you", "NX", "PX", "10000")
			waited := make(chan resp.Value)
			go func() {
				v, _ := client.Try("LOCK.ACQUIRE", key, "me", "1000", "WAIT", "5000")
				waited <- v
			}()
			time.Sleep(time.Second)
			if queue := other.Do("LOCK.INFO", key).Field("queue").Elems; len(queue) != 1 || queue[0].Field("client").Str != addr+" worker-7" {
				t.Errorf("queue = %+v, want the client at %s", queue, addr)
			}
			if n := listedWaiters(other, key); n != 1 {
				t.Errorf("LOCK.LIST reports %d waiters, want 1", n)
			}
			<-waited
		}
	}, twoByTwo...)
}

// listedWaiters returns the number of waiters that LOCK.LIST reports for key.
func listedWaiters(c *Client, key string) (waiting int) {
	for cursor := "0"; ; {
		page := c.Do("LOCK.LIST", cursor, "MATCH", key, "COUNT", "1000")
		for _, l := range page.Elems[1].Elems {
			waiting += len(l.Field("queue").Elems)
		}
		cursor = page.Elems[0].Str
		if cursor == "0" {
			return waiting
		}
	}
}

package integration

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"phonond/client"
)

// failoverWaiter prepares a client of node. The function that it returns blocks until the client has seen a write to
// key, and describes what it saw.
type failoverWaiter func(c *Cluster, node, key string) (wait func() string)

// blockedIn waits in a command, in which ? stands for the key.
func blockedIn(command string) failoverWaiter {
	return func(c *Cluster, node, key string) func() string {
		reply := c.Async(node, strings.Fields(strings.ReplaceAll(command, "?", key))...)
		return func() string { return fmt.Sprint(<-reply) }
	}
}

// trackingWith reads the key after each invalidation, as rueidislock does, so one that comes too early is not enough.
func trackingWith(option string) failoverWaiter {
	return func(c *Cluster, node, key string) func() string {
		reader := c.Client(node)
		listener, command := reader, "CLIENT TRACKING ON "+option
		if option == "REDIRECT" {
			listener = c.Client(node)
			command += fmt.Sprint(" ", listener.run("CLIENT ID").Int)
			listener.run("SUBSCRIBE __redis__:invalidate")
		} else {
			reader.run("HELLO 3")
		}
		reader.MustRun(command)
		return func() string {
			defer reader.Close()
			defer listener.Close()
			for {
				v, err := reader.Try("GET", key)
				invalidated := false
				for ; err == nil && len(v.Elems) > 0; v, err = reader.Next() {
					invalidated = true
				}
				if err == nil && v.Str == "" && !invalidated {
					_, err = listener.Next()
				}
				if err != nil || v.Str != "" {
					return fmt.Sprint(v.Str, err)
				}
			}
		}
	}
}

// The leader fails after its followers have stored a write, and before it has applied it.
func TestWaiterSeesAWriteThatOutlivesItsLeader(t *testing.T) {
	for name, fail := range map[string]func(*Cluster, string){"crash": (*Cluster).Crash, "partition": (*Cluster).PartitionFromPeers} {
		t.Run(name, func(t *testing.T) {
			withDistantSubscribers(t, func(t *testing.T, c *Cluster) { checkWaitersAfter(t, c, fail) })
		})
	}
}

func checkWaitersAfter(t *testing.T, c *Cluster, fail func(*Cluster, string)) {
	leader := c.Leader("east")
	writer := c.Client(leader)
	defer writer.Close()
	session := writer.run("SESSION.OPEN 3600000").Str

	// Neither a broken connection nor a heartbeat may wake the Go client.
	c.Net.Host("process", "")
	c.Net.Cut("process", leader)
	cl, p := c.openProcess(client.ProcessOptions{TTL: time.Hour})
	defer cl.Close()
	goWaiter := func(_ *Cluster, _, key string) func() string {
		return func() string {
			_, err := p.Lock(t.Context(), key, client.LockOptions{})
			return fmt.Sprint(err)
		}
	}
	goHolder := func(_ *Cluster, _, key string) func() string {
		l, err := p.Lock(t.Context(), key, client.LockOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return func() string {
			<-l.Context().Done()
			return context.Cause(l.Context()).Error()
		}
	}

	const lock = "LOCK.ACQUIRE ? holder 3600000"
	type outcome struct{ key, got, want string }
	outcomes := make(chan outcome, 100)
	waiting := map[string]bool{}
	writes := [][]string{{"MULTI"}}
	for _, tc := range []struct {
		name, setup string
		waiter      failoverWaiter
		write, want string
	}{
		{"tracking", "", trackingWith(""), "SET ? news", "news"},
		{"bcast", "", trackingWith("BCAST PREFIX bcast"), "SET ? news", "news"},
		{"redirect", "", trackingWith("REDIRECT"), "SET ? news", "news"},
		{"list", "", blockedIn("BLPOP ? 0"), "RPUSH ? news", "news"},
		{"zset", "", blockedIn("BZPOPMIN ? 0"), "ZADD ? 1 news", "news"},
		{"stream", "", blockedIn("XREAD BLOCK 0 STREAMS ? $"), "XADD ? * f news", "news"},
		{"group", "XGROUP CREATE ? g $ MKSTREAM", blockedIn("XREADGROUP GROUP g c BLOCK 0 STREAMS ? >"), "XADD ? * f news", "news"},
		{"lock", lock, blockedIn("LOCK.ACQUIRE ? next 777000 WAIT 0"), "DEL ?", "777000"},
		{"permit", "SEM.ACQUIRE ? holder 3600000 LIMIT 1", blockedIn("SEM.ACQUIRE ? next 777000 WAIT 0"), "SEM.LIMIT ? 2", "777000"},
		{
			"completion", "SET ? news;REF.ACQUIRE ? holder SESSION " + session,
			blockedIn("REF.WAITLAST ? next SESSION " + session + " WAIT 0"), "REF.RELEASE ? holder DEFER", "news",
		},
		{"events", "", blockedIn("EVENTS ? FROM $ BLOCK 0"), lock, "granted"},
		{"go-waiter", lock, goWaiter, "DEL ?", "<nil>"},
		{"go-holder", "", goHolder, "DEL ?", "revoked"},
	} {
		for _, node := range []string{followerInEast(c), "west-1"} {
			key := tc.name + "@" + node
			if tc.setup != "" {
				writer.MustRun(strings.Split(strings.ReplaceAll(tc.setup, "?", key), ";")...)
			}
			wait := tc.waiter(c, node, key)
			go func() { outcomes <- outcome{key, wait(), tc.want} }()
			waiting[key] = true
			writes = append(writes, strings.Fields(strings.ReplaceAll(tc.write, "?", key)))
		}
	}

	time.Sleep(3 * time.Second)
	go writer.TryPipeline(append(writes, []string{"EXEC"}))
	time.Sleep(7 * time.Millisecond) // the entry takes 5 ms to the followers, and their answers as long
	if len(outcomes) > 0 {
		t.Fatalf("a wait ended before the fault: %+v", <-outcomes)
	}
	fail(c, leader)
	for late := time.After(5 * time.Second); len(waiting) > 0; {
		select {
		case o := <-outcomes:
			delete(waiting, o.key)
			if !strings.Contains(o.got, o.want) {
				t.Errorf("%s: got %s, want %s", o.key, o.got, o.want)
			}
		case <-late:
			t.Fatalf("still waiting: %v", waiting)
		}
	}
	c.Net.HealAll()
}

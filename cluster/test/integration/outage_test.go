package integration

import (
	"errors"
	"io"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/client"
	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
	"phonond/scripts/harness/virtualtime"
)

func closeOnOutage(c *config.Config) { c.RESP.CloseOnOutage = true }

// crashAllBut crashes all nodes but one, and returns a function that restarts them.
func (c *Cluster) crashAllBut(survivor string) (restart func()) {
	var down []string
	for _, name := range c.Names() {
		if name != survivor {
			c.Crash(name)
			down = append(down, name)
		}
	}
	return func() {
		for _, name := range down {
			c.Start(name)
		}
		c.WaitReady(c.Names()...)
	}
}

// commandLines splits a pipeline of the form "MULTI; INCR k; EXEC".
func commandLines(pipeline string) (commands [][]string) {
	for line := range strings.SplitSeq(pipeline, ";") {
		commands = append(commands, strings.Fields(line))
	}
	return commands
}

// wantClosed checks that the pipeline's last command closes the connection in time, after the other replies.
func wantClosed(t *testing.T, conn *Client, pipeline string, within time.Duration) {
	t.Helper()
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(within))
	commands := commandLines(pipeline)
	replies, err := conn.TryPipeline(commands)
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) || len(replies) != len(commands)-1 {
		t.Errorf("%s = %+v, %v; want a closed connection in place of the last reply", pipeline, replies, err)
	}
}

func TestLostQuorumClosesConnectionsOfRedisPrograms(t *testing.T) {
	t.Parallel()
	pipelines := []string{
		"GET k", "PING; INCR k", "MSET a 1 b 2", "MULTI; INCR k; EXEC", "WATCH k", "EVAL return(redis.call('INCR',KEYS[1])) 1 k",
		"SCRIPT LOAD return(1)", "SCAN 0", "DBSIZE", "TIME", "DELIFEQ k v", "BRPOP list 1", "BLPOP list 0", "XREAD BLOCK 0 STREAMS s $",
	}
	withConfig(t, closeOnOutage, func(t *testing.T, c *Cluster) {
		for _, leads := range []bool{true, false} {
			node := c.Leader("solo")
			for _, other := range c.Names() {
				if !leads && other != c.Leader("solo") {
					node = other
				}
			}
			limit := config.Default().RequestTimeout + time.Second
			var clients sync.WaitGroup
			blocked := c.Client(node)
			clients.Go(func() { wantClosed(t, blocked, "BLPOP jobs 0", limit) })
			c.Wait("the call to block", func() bool {
				conn := c.Client(node)
				defer conn.Close()
				return strings.Contains(conn.Do("INFO", "clients").Str, "blocked_clients:1")
			})
			restart := c.crashAllBut(node)
			for range 2 { // first before the node knows of the outage, then after
				for _, pipeline := range pipelines {
					conn := c.Client(node)
					clients.Go(func() { wantClosed(t, conn, pipeline, limit) })
				}
				clients.Wait()
			}
			restart()
			conn := c.Client(node)
			conn.Do("RPUSH", "jobs", "next")
			if v := conn.Do("BLPOP", "jobs", "1"); len(v.Elems) != 2 {
				t.Errorf("BLPOP after the outage = %+v; a closed connection has taken the job", v)
			}
			conn.Close()
		}
	}, Region{"solo", 3})
}

func TestLostQuorumSparesPhonondClientsAndSessions(t *testing.T) {
	t.Parallel()
	withConfig(t, closeOnOutage, func(t *testing.T, c *Cluster) {
		node := c.Leader("solo")
		holder, subscriber := c.Client(node), c.Subscribe(node, "SUBSCRIBE", "news")
		defer holder.Close()
		defer subscriber.Close()
		session := holder.Do("SESSION.OPEN", "10000", "CONN").Str
		if v := holder.Do("LOCK.ACQUIRE", "lock", "holder", "0", "SESSION", session); len(v.Elems) == 0 {
			t.Fatalf("LOCK.ACQUIRE = %+v", v)
		}
		restart := c.crashAllBut(node)
		wantClosed(t, c.Client(node), "GET k", time.Minute)

		if v := holder.Do("GET", "k"); !strings.HasPrefix(v.Str, "CLUSTERDOWN ") {
			t.Errorf("GET on the session's connection = %+v", v)
		}
		for _, protocol := range []int{2, 3} {
			operator, err := c.Operator(node, protocol)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := operator.Do(t.Context(), "INCR", "k"); !errors.Is(err, client.ErrNotApplied) || errors.Is(err, io.EOF) {
				t.Errorf("INCR with the Go client: %v, want ErrNotApplied", err)
			}
			if status, err := operator.Admin().Status(t.Context()); err != nil || status.Healthy {
				t.Errorf("status = %+v, %v", status, err)
			}
			operator.Close()
		}
		publisher := c.Client(node)
		defer publisher.Close()
		if v := publisher.Do("PUBLISH", "news", "hello"); v.Int != 1 {
			t.Errorf("PUBLISH = %+v, want the subscriber to be connected", v)
		}

		restart()
		time.Sleep(time.Minute) // several times the session's TTL
		if v := publisher.Do("EXISTS", "lock"); v.Int != 1 {
			t.Errorf("EXISTS lock = %+v, want the session to hold it still", v)
		}
	}, Region{"solo", 3})
}

func TestLostQuorumSparesClientsOfOtherGroups(t *testing.T) {
	t.Parallel()
	withConfig(t, func(c *config.Config) { closeOnOutage(c); clustertest.Spread(c) }, func(t *testing.T, c *Cluster) {
		up, down := c.keyIn("us"), c.keyIn("eu")
		conn, blocked := c.Client("us-1"), c.Client("us-1")
		defer conn.Close()
		defer blocked.Close()
		var waiter sync.WaitGroup
		waiter.Go(func() {
			if v, err := blocked.Try("BLPOP", up, "0"); len(v.Elems) != 2 {
				t.Errorf("BLPOP in the working group = %+v, %v", v, err)
			}
		})
		c.Crash("eu-1")
		c.Crash("eu-2")
		for range 3 {
			wantClosed(t, c.Client("us-1"), "EXISTS "+up+"; GET "+down, time.Minute)
			if v := conn.Do("EVAL", "return redis.call('LLEN', KEYS[1])", "1", up); v.IsError() {
				t.Errorf("EVAL in the working group = %+v", v)
			}
		}
		if v := conn.Do("EVAL", "return redis.error_reply('CLUSTERDOWN forged')", "1", up); v.Str != "CLUSTERDOWN forged" {
			t.Errorf("a script's own error = %+v", v)
		}
		conn.Do("RPUSH", up, "job")
		waiter.Wait()
	}, Region{"us", 2}, Region{"eu", 2})
}

func TestStartingNodeClosesConnectionsButAnswersPing(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{"solo", 3})
		defer c.Close()
		c.Configure = closeOnOutage
		c.Start("solo-1")
		conn := c.Client("solo-1")
		if v := conn.Do("PING"); !strings.HasPrefix(v.Str, "LOADING ") {
			t.Errorf("PING = %+v", v)
		}
		wantClosed(t, conn, "GET k", time.Second)
		wantClosed(t, c.Client("solo-1"), "BLPOP k 0", time.Second)
	})
}

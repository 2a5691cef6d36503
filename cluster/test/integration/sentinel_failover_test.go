package integration

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/placement"
	"phonond/cluster/test/clustertest"
)

func TestClientsLeaveFormerMasterInAnotherRegion(t *testing.T) {
	t.Parallel()
	withSetup(t, func(c *Cluster) {
		c.Configure = sentinelOn
		c.Goal = placement.GoalRegion
	}, func(t *testing.T, c *Cluster) {
		c.Transfer("east", "east-1")
		earlier := c.Client("west-1")
		defer earlier.Close()
		time.Sleep(2 * time.Second)
		c.Transfer("east", "west-1")
		c.awaitMaster("mymaster", "east", "north-1")
		sent := c.Client("west-1")
		worker := c.Client("west-1")
		session := c.Client("west-1")
		subscriber := c.Client("west-1")
		for _, client := range []*Client{sent, worker, session, subscriber} {
			defer client.Close()
		}
		session.MustDo("SESSION.OPEN", "10000", "CONN")
		subscriber.MustDo("SUBSCRIBE", "news")
		own, err := c.Operator("west-1", 3)
		if err != nil {
			t.Fatal(err)
		}
		defer own.Close()
		ownID := own.Redis().ClientID(t.Context()).Val()
		job := make(chan string, 1)
		go func() { v, _ := worker.Try("BRPOP", "jobs", "0"); job <- flatten(v) }()

		time.Sleep(time.Second)
		c.Transfer("east", "east-1")
		moved, acknowledged := time.Now(), int64(0)
		for ; time.Since(moved) < 10*time.Second; time.Sleep(100 * time.Millisecond) {
			v, err := sent.Try("INCR", "n")
			if err != nil {
				break
			}
			acknowledged = v.Int
		}
		if took := time.Since(moved); took < 4*time.Second || took > 7*time.Second {
			t.Fatalf("the client stayed for %v, want about 5 s", took)
		}
		back := c.Client("west-1")
		defer back.Close()
		if stored := back.Do("INCRBY", "n", "0").Int; stored != acknowledged {
			t.Errorf("%d increments were acknowledged, but %d applied", acknowledged, stored)
		}
		back.MustDo("LPUSH", "jobs", "first")
		if got := <-job; got != "jobs first" || !worker.closedWithin(time.Second) {
			t.Errorf("BRPOP = %q; want the job, and then a closed connection", got)
		}
		for what, client := range map[string]*Client{"came earlier": earlier, "came back": back, "has a session": session, "subscribes": subscriber} {
			if _, err := client.Try("PING"); err != nil || client.closedWithin(time.Second) {
				t.Errorf("a client that %s was disconnected", what)
			}
		}
		for range 2 {
			if id, err := own.Redis().ClientID(t.Context()).Result(); err != nil || id != ownID {
				t.Errorf("phonond's Go client was disconnected: CLIENT ID = %d, %v; want %d", id, err, ownID)
			}
		}
	}, Region{"east", 2}, Region{"west", 2}, Region{"north", 1})
}

func TestFormerMasterKeepsClientsIfNobodyAskedSentinel(t *testing.T) {
	t.Parallel()
	withSetup(t, func(c *Cluster) {
		c.Configure = sentinelOn
		c.Goal = placement.GoalRegion
	}, func(t *testing.T, c *Cluster) {
		c.Transfer("east", "east-1")
		time.Sleep(time.Second)
		client := c.Client("east-1")
		defer client.Close()
		c.Transfer("east", "west-1")
		time.Sleep(10 * time.Second)
		client.MustDo("PING")
		if client.closedWithin(time.Second) {
			t.Error("the client was disconnected")
		}
	}, Region{"east", 2}, Region{"west", 2}, Region{"north", 1})
}

// The former master serves its clients through a relay, but they would have no path to the new one.
//
//test:long
func TestFormerMasterKeepsClientsWhileItsLinkToTheMasterFails(t *testing.T) {
	t.Parallel()
	withSetup(t, func(c *Cluster) {
		c.Configure = sentinelOn
		c.Goal = placement.GoalRegion
	}, func(t *testing.T, c *Cluster) {
		c.Transfer("east", "east-1")
		c.awaitMaster("mymaster", "east", "east-1")
		client := c.Client("east-1")
		defer client.Close()
		c.Net.Cut("east", "west")
		time.Sleep(10 * time.Second)
		c.Transfer("east", "west-1")
		time.Sleep(15 * time.Second)
		client.MustDo("INCR", "n")
		if client.closedWithin(time.Second) {
			t.Fatal("the client was sent to a master that its region cannot reach")
		}
		c.Net.HealAll()
		c.Wait("the client to be sent to the master", func() bool { _, err := client.Try("PING"); return err != nil })
	}, Region{"east", 2}, Region{"west", 2}, Region{"north", 1})
}

func TestSentinelFailoverTransfersLeadership(t *testing.T) {
	t.Parallel()
	withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
		old := c.awaitMaster("mymaster", "solo", c.Names()...)
		admin := c.Client(old)
		defer admin.Close()
		admin.MustDo("ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "-@admin")
		admin.MustDo("ACL", "SETUSER", "hook", "on", ">pw", "+phonon.transfer-leader")
		login := func(user string) *Client {
			conn, err := c.Net.Host("client", "").Dial(t.Context(), addr(old, sentinelPort))
			if err != nil {
				t.Fatal(err)
			}
			client := &Client{clustertest.NewClient(t, conn), t}
			client.MustDo("AUTH", user, "pw")
			return client
		}
		app, hook, second := login("app"), login("hook"), login("hook")
		for _, client := range []*Client{app, hook, second} {
			defer client.Close()
		}
		check := func(got, want string) {
			t.Helper()
			if !strings.HasPrefix(got, want) {
				t.Fatalf("SENTINEL FAILOVER = %q, want %q", got, want)
			}
		}
		check(c.askSentinel(old, "SENTINEL", "FAILOVER", "mymaster"), "NOAUTH ")
		check(app.Do("SENTINEL", "FAILOVER", "mymaster").Str, "NOPERM ")
		check(hook.Do("SENTINEL", "FAILOVER", "other").Str, "ERR No such master")
		if c.Leader("solo") != old {
			t.Fatal("a rejected command moved the leader")
		}

		c.Net.Latency("solo", "solo", 10*time.Millisecond)
		concurrent := make(chan string, 1)
		go func() {
			time.Sleep(time.Millisecond)
			v, _ := second.Try("SENTINEL", "FAILOVER", "solo")
			concurrent <- v.Str
		}()
		check(hook.Do("SENTINEL", "FAILOVER", "mymaster").Str, "OK")
		check(<-concurrent, "INPROG ")
		if next, named := c.Leader("solo"), c.masterAt(old, "mymaster"); next == old || named != next+" 6379" {
			t.Errorf("after the failover from %s, %s leads and the sentinel names %s", old, next, named)
		}
		for _, want := range []string{
			`user=hook client=\S+ command="SENTINEL FAILOVER mymaster" db=0 outcome=ok`,
			`user=app .*SENTINEL FAILOVER.*outcome=denied`,
		} {
			if !regexp.MustCompile(want).MatchString(c.Logs()) {
				t.Errorf("the audit log lacks %s", want)
			}
		}
	}, Region{"solo", 3})
}

func TestSentinelFailoverWithoutOtherVoter(t *testing.T) {
	t.Parallel()
	withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
		client := c.connect(c.awaitMaster("mymaster", "solo", c.Names()...), sentinelPort)
		defer client.Close()
		if got := client.Do("SENTINEL", "FAILOVER", "mymaster").Str; got != "NOGOODSLAVE No suitable replica to promote" {
			t.Errorf("SENTINEL FAILOVER = %q", got)
		}
	}, Region{"solo", 1})
}

package integration

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// A connection's first call in a session waits for the session's group to check the session and to run. If
// the session is bound to another connection, it is checked again afterwards.
//
//test:long
func TestCheckingASessionCountsAgainstTheRequestTimeout(t *testing.T) {
	t.Parallel()
	const acquire = "LOCK.ACQUIRE lock worker 0 SESSION s@us"
	for _, tc := range []struct {
		open      string
		roundTrip time.Duration
		commands  []string
	}{
		{"", 700 * time.Millisecond, []string{acquire}},
		{"", 700 * time.Millisecond, []string{acquire + " WAIT 10"}},
		{"", 700 * time.Millisecond, []string{"MULTI", acquire, "EXEC"}},
		{"CONN", 240 * time.Millisecond, []string{acquire}},
		{"CONN", 240 * time.Millisecond, []string{acquire + " WAIT 10"}},
		{"CONN", 240 * time.Millisecond, []string{"MULTI", acquire, "EXEC"}},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			const timeout = time.Second
			c := New(t, Region{Name: "us", Nodes: 3}, Region{Name: "eu", Nodes: 1})
			defer c.Close()
			c.Configure = func(conf *config.Config) {
				conf.RequestTimeout = timeout
				conf.DefaultPlacement = "primary"
			}
			c.StartAll()
			near, far := c.Client("us-1"), c.Client("eu-1")
			defer near.Close()
			defer far.Close()
			near.Do(strings.Fields("SESSION.OPEN 60000 ID s " + tc.open)...)
			far.Do("SET", "warm", "up")
			c.Net.Latency("us", "eu", tc.roundTrip)
			began := time.Now()
			var reply resp.Value
			for _, command := range tc.commands {
				reply = far.Do(strings.Fields(command)...)
			}
			if took := time.Since(began).Round(100 * time.Millisecond); took != timeout || !reply.IsError() {
				t.Errorf("%v: got %v after %v, want an error after %v", tc, reply, took, timeout)
			}
		})
	}
}

func TestManyQuickSessionChecksDoNotTimeOutATransaction(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{Name: "us", Nodes: 3}, Region{Name: "eu", Nodes: 1})
		defer c.Close()
		c.Configure = func(conf *config.Config) {
			conf.RequestTimeout = time.Second
			conf.DefaultPlacement = "primary"
		}
		c.Net.Latency("us", "eu", 70*time.Millisecond)
		c.StartAll()
		owner, pooled := c.Client("us-1"), c.Client("eu-1")
		defer owner.Close()
		defer pooled.Close()
		session := owner.Do("SESSION.OPEN", "60000", "CONN").Str
		const calls = 20
		pooled.Do("MULTI")
		for i := range calls {
			pooled.Do("REF.ACQUIRE", "resource", strconv.Itoa(i), "SESSION", session)
		}
		if reply := pooled.Do("EXEC"); len(reply.Elems) != calls {
			t.Errorf("EXEC = %v, want %d replies", reply, calls)
		}
	})
}

func TestKeepAliveTakesEffectBehindABlockedCommand(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{Name: "us", Nodes: 3})
		defer c.Close()
		c.StartAll()
		only, other := c.Client("us-1"), c.Client("us-2")
		defer only.Close()
		defer other.Close()
		other.MustRun("LOCK.ACQUIRE second bob 600000", "SESSION.OPEN 3000 ID foreign", "ACL SETUSER ann on >pw ~first ~second +@all")
		only.MustRun("AUTH ann pw", "SESSION.OPEN 3000 ID s", "LOCK.ACQUIRE first ann 0 SESSION s@us")

		only.Send(strings.Fields("LOCK.ACQUIRE second ann 0 SESSION s@us WAIT 20000")...)
		only.Send("ECHO", strings.Repeat("x", 200_000))
		const renewals = 15
		for range renewals {
			time.Sleep(time.Second)
			only.Send("session.keepalive", "s@us")
			only.Send("SESSION.KEEPALIVE", "foreign@us")
		}
		if v := other.Do("GET", "first"); v.Str != "ann" {
			t.Fatalf("the first lock is %+v while its holder waits, want it held", v)
		}
		if v := other.Do("SESSION.INFO", "foreign@us"); !v.HasPrefix("NOSESSION") {
			t.Errorf("another user's session is %+v, want it expired", v)
		}

		other.MustDo("DEL", "second")
		next := func() resp.Value {
			v, err := only.Next()
			mustSucceed(t, err)
			return v
		}
		if grant, echo := next(), next(); len(grant.Elems) != 3 || len(echo.Str) != 200_000 {
			t.Fatalf("the first replies are %+v and %.20q, want the grant and the echo", grant, echo.Str)
		}
		for range renewals {
			if own, foreign := next(), next(); len(own.Elems) != 2 || !foreign.IsError() {
				t.Fatalf("the keep-alives got %+v and %+v", own, foreign)
			}
		}
	})
}

package integration

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/config"
)

// A connection's first call in a session waits for the session's group twice: to check the session, and to run.
func TestCheckingASessionCountsAgainstTheRequestTimeout(t *testing.T) {
	t.Parallel()
	for _, inTransaction := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const timeout, oneWay = time.Second, 350 * time.Millisecond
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
			session := near.Do("SESSION.OPEN", "60000").Str
			far.Do("SET", "warm", "up")
			c.Net.Latency("us", "eu", 2*oneWay)
			if inTransaction {
				far.Do("MULTI")
			}
			began := time.Now()
			reply := far.Do("REF.ACQUIRE", "resource", "worker", "SESSION", session)
			if inTransaction {
				reply = far.Do("EXEC")
			}
			if took := time.Since(began).Round(100 * time.Millisecond); took != timeout || !reply.IsError() {
				t.Errorf("transaction %v: got %v after %v, want an error after %v", inTransaction, reply, took, timeout)
			}
		})
	}
}

func TestManyQuickSessionChecksDoNotTimeOutATransaction(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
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

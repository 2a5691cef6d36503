package integration

import (
	"fmt"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// mergeFirst merges a resource's first update in a new session, and returns the reply of REF.MERGE.
func (c *Client) mergeFirst(resource string, options ...string) resp.Value {
	c.t.Helper()
	session := c.Do("SESSION.OPEN", "600000").Str
	c.MustDo("REF.ACQUIRE", resource, session, "SESSION", session)
	return c.Do(append([]string{"REF.MERGE", resource, session, "", "1"}, options...)...)
}

func TestRebuiltClusterContinuesAboveOldGenerations(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		last, keys := int64(0), map[string]string{"east": c.keyIn("east"), "west": c.keyIn("west")}
		check := func(when string) {
			client := c.Client("west-1")
			defer client.Close()
			before := last
			for _, region := range []string{"east", "west"} {
				var v resp.Value
				c.Wait("a reference", func() bool { v = client.Do("REF.ACQUIRE", "{"+keys[region]+"}"+when, "me"); return !v.IsError() })
				if generation := v.Elems[1].Int; generation <= before && (region == "east" || when == "rebuilt") || generation >= 1<<53 {
					t.Errorf("%s: generation %d in %s, want one above %d", when, generation, region, before)
				}
				last = max(last, v.Elems[1].Int)
			}
		}
		check("new")
		client := c.Client("west-1")
		c.WaitLevel(client)
		c.Crash("east-1")
		c.Crash("east-2")
		c.Recover(client, "system")
		c.Recover(client, "east")
		client.Close()
		check("recovered")

		c.Crash("west-1")
		c.Crash("west-2")
		for _, name := range c.Names() {
			c.Wipe(name)
		}
		c.StartAll()
		check("rebuilt")
	}, twoByTwo...)
}

func TestOperatorSetsFloorForTokens(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		floor := client.Do("PHONON.TOKENS").Int + 1<<50
		if v := client.Do("PHONON.TOKENS", "above", fmt.Sprint(floor)); v.Int != floor {
			t.Fatalf("PHONON.TOKENS ABOVE %d = %+v", floor, v)
		}
		for _, region := range []string{"east", "west"} {
			if v := client.Do("LOCK.ACQUIRE", c.keyIn(region), "me", "1000"); v.Elems[0].Int <= floor {
				t.Errorf("group %s granted token %d, want one above %d", region, v.Elems[0].Int, floor)
			}
		}
		for _, bad := range []string{"-1", "many", "9000000000000000000"} {
			if v := client.Do("PHONON.TOKENS", "ABOVE", bad); !v.IsError() {
				t.Errorf("PHONON.TOKENS ABOVE %s = %+v, want an error", bad, v)
			}
		}
	}, twoByTwo...)
}

// A client of an earlier release waits with REF.WAITLAST, and no client writes meanwhile.
func TestMaxAgeAndBackoffWakeWaitersAcrossFailover(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		leader := c.Leader("solo")
		client := c.Client(map[bool]string{true: "solo-2", false: "solo-1"}[leader == "solo-1"])
		defer client.Close()
		c.WaitLevel(client)
		session := client.Do("SESSION.OPEN", "600000").Str
		client.MustDo("REF.ACQUIRE", "doc", "stays", "SESSION", session)
		wait := func(least time.Duration) (token string) {
			began := time.Now()
			v := client.Do("REF.WAITLAST", "doc", "old", "SESSION", session, "WAIT", "20000")
			if took := time.Since(began); len(v.Elems) != 4 || v.Elems[3].Str != "1" || took < least-100*time.Millisecond || took > least+time.Second {
				t.Fatalf("REF.WAITLAST = %+v after %v, want the payload after %v", v, took, least)
			}
			return fmt.Sprint(v.Elems[2].Int)
		}
		client.mergeFirst("doc", "MAXAGE", "8000")
		c.Crash(leader)
		client.MustDo("REF.FAIL", "doc", wait(8*time.Second), "rejected")
		wait(time.Second)
	}, Region{"solo", 3})
}

func TestRestrictedUserListsOnlyItsOwnRecords(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin, worker := c.Client("solo-1"), c.Client("solo-1")
		defer admin.Close()
		defer worker.Close()
		c.WaitLevel(admin)
		admin.MustDo("ACL", "SETUSER", "worker", "on", ">pw", "~views:*", "+ref.records")
		worker.MustDo("AUTH", "worker", "pw")
		admin.mergeFirst("payments:1", "NOCLAIM")
		admin.mergeFirst("views:1", "NOCLAIM")
		if v := worker.Do("REF.RECORDS"); len(v.Elems) != 1 || v.Elems[0].Field("resource").Str != "views:1" || len(admin.Do("REF.RECORDS").Elems) != 2 {
			t.Errorf("REF.RECORDS = %+v, want only views:1", v)
		}
	}, Region{"solo", 1})
}

package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// application returns a connection of a user with the manual's rules for an application.
func (c *Cluster) application(node, name string) *Client {
	return c.login(node, name, "~"+name+":* &"+name+":* +@all -@admin -@dangerous")
}

// withSplitApplications runs a test in which the keys of the application "a" are in west, and all others in east.
func withSplitApplications(t *testing.T, test func(t *testing.T, c *Cluster, admin *Client)) {
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.WaitLevel(admin)
		c.Place(admin, "PREFIX", "a:", "west")
		test(t, c, admin)
	}, twoByTwo...)
}

func wantNoPermission(t *testing.T, what string, reply resp.Value) {
	t.Helper()
	if !reply.IsError() || !strings.HasPrefix(reply.Str, "NOPERM ") {
		t.Errorf("%s = %s, want NOPERM", what, flatten(reply))
	}
}

func TestUserCannotTouchAnotherUsersSession(t *testing.T) {
	t.Parallel()
	withSplitApplications(t, func(t *testing.T, c *Cluster, admin *Client) {
		owner := c.application("east-1", "b")
		defer owner.Close()
		id := owner.Do("SESSION.OPEN", "60000", "ID", "worker", "CONN").Str
		for _, state := range []string{"empty", "holding a lock"} {
			other := c.application("east-1", "a")
			admin.MustDo("ACL", "SETUSER", "a", "(~* +get)") // a key pattern counts only for its selector's commands
			for _, line := range []string{
				"SESSION.KEEPALIVE id", "SESSION.KEEPALIVE id CONN", "SESSION.INFO id", "SESSION.CLOSE id",
				"SESSION.OPEN 60000 ID worker CONN", "SESSION.OPEN 5000 ID worker", "SUBSCRIBE __session__:id",
				"LOCK.ACQUIRE a:lock a 0 SESSION id", "LOCK.ACQUIRE a:lock a 0 SESSION id WAIT 0", "REF.ACQUIRE a:r a SESSION id",
			} {
				wantNoPermission(t, state+": "+line, other.Do(strings.Fields(strings.Replace(line, "id", id, 1))...))
			}
			replies := other.Pipeline([]string{"MULTI"}, []string{"SET", "a:lock", "a"},
				[]string{"REF.ACQUIRE", "a:r", "a", "SESSION", id}, []string{"EXEC"})
			wantNoPermission(t, state+": EXEC", replies[3])
			other.Close()

			time.Sleep(2 * time.Minute)
			if n := admin.Do("DBSIZE").Int; n > 1 || admin.Do("EXISTS", "a:lock").Int != 0 {
				t.Errorf("%s: the forbidden commands have left %d keys", state, n)
			}
			owner.MustDo("LOCK.ACQUIRE", "b:lock", "b", "0", "SESSION", id)
		}
		if log := flatten(admin.Do("ACL", "LOG")); !strings.Contains(log, "object "+id) {
			t.Errorf("ACL LOG does not name the session: %s", log)
		}
	})
}

func TestUserMayUseASessionWhoseKeysItMayAllWrite(t *testing.T) {
	t.Parallel()
	withSplitApplications(t, func(t *testing.T, c *Cluster, admin *Client) {
		helper := c.application("west-1", "a")
		defer helper.Close()
		id := admin.Do("SESSION.OPEN", "60000").Str
		admin.MustDo("REF.ACQUIRE", "a:r", "admin", "SESSION", id)
		helper.MustDo("SESSION.KEEPALIVE", id)
		helper.MustDo("LOCK.ACQUIRE", "a:1", "a", "0", "SESSION", id)

		admin.MustDo("LOCK.ACQUIRE", "b:lock", "admin", "0", "SESSION", id)
		wantNoPermission(t, "LOCK.ACQUIRE beside a forbidden key", helper.Do("LOCK.ACQUIRE", "a:2", "a", "0", "SESSION", id))
		admin.MustDo("DEL", "b:lock")
		if closed := helper.Do("SESSION.CLOSE", id); closed.Int != 1 {
			t.Errorf("SESSION.CLOSE = %s, want 1", flatten(closed))
		}
	})
}

func TestConnectionThatHasUsedAnIDCannotUseItsNextUsersSession(t *testing.T) {
	t.Parallel()
	withSplitApplications(t, func(t *testing.T, c *Cluster, _ *Client) {
		first, next := c.application("east-1", "b"), c.application("east-2", "a")
		defer first.Close()
		defer next.Close()
		id := first.Do("SESSION.OPEN", "60000", "ID", "worker").Str
		first.MustDo("SESSION.CLOSE", id)
		next.MustDo("SESSION.OPEN", "60000", "ID", "worker")
		wantNoPermission(t, "LOCK.ACQUIRE", first.Do("LOCK.ACQUIRE", "b:lock", "b", "0", "SESSION", id))
	})
}

func TestWaitThatWasPermittedGetsItsGrant(t *testing.T) {
	t.Parallel()
	withSplitApplications(t, func(t *testing.T, c *Cluster, admin *Client) {
		helper := c.application("east-1", "b")
		defer helper.Close()
		id := admin.Do("SESSION.OPEN", "60000").Str
		admin.MustDo("LOCK.ACQUIRE", "b:shared", "admin", "0", "SESSION", id)
		admin.MustDo("LOCK.ACQUIRE", "b:busy", "rival", "60000")
		helper.Send("LOCK.ACQUIRE", "b:busy", "b", "0", "SESSION", id, "WAIT", "0")
		c.Wait("the call to wait", func() bool { return len(admin.Do("LOCK.INFO", "b:busy").Field("queue").Elems) > 0 })
		admin.MustDo("LOCK.ACQUIRE", "private", "admin", "0", "SESSION", id)
		admin.MustDo("DEL", "b:busy")
		if grant, err := helper.Next(); err != nil || grant.Kind != resp.Array {
			t.Errorf("LOCK.ACQUIRE = %s, %v; want a grant", flatten(grant), err)
		}
	})
}

//test:long
func TestAbandonedKeepAliveLeavesTheSessionWithItsConnection(t *testing.T) {
	t.Parallel()
	withSplitApplications(t, func(t *testing.T, c *Cluster, admin *Client) {
		id := admin.Do("SESSION.OPEN", "60000", "CONN").Str
		abandoned := c.Client("west-1")
		abandoned.Send("SESSION.KEEPALIVE", id, "CONN")
		abandoned.HangUp()
		time.Sleep(2 * time.Minute)
		admin.MustDo("SESSION.INFO", id)
	})
}

func TestUserMayInspectAndCloseItsSessionWithAReference(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		owner, other := c.application("east-1", "a"), c.application("east-1", "b")
		defer owner.Close()
		defer other.Close()
		id := owner.Do("SESSION.OPEN", "60000").Str
		owner.MustDo("REF.ACQUIRE", "a:r", "a", "SESSION", id)
		owner.MustDo("SESSION.INFO", id)
		wantNoPermission(t, "SESSION.CLOSE", other.Do("SESSION.CLOSE", id))
		if closed := owner.Do("SESSION.CLOSE", id); closed.Int != 1 {
			t.Errorf("SESSION.CLOSE = %s, want 1", flatten(closed))
		}
	}, twoByTwo...)
}

func TestOwnerMaySubscribeToItsSessionWithoutChannelRules(t *testing.T) {
	t.Parallel()
	withSplitApplications(t, func(t *testing.T, c *Cluster, admin *Client) {
		const lockClient = "~jobs:* +@lock +@session +@connection -@admin"
		owner, listener := c.login("east-1", "jobs", lockClient), c.login("east-1", "jobs", lockClient)
		defer owner.Close()
		id := owner.Do("SESSION.OPEN", "60000").Str
		channel := "__session__:" + id
		owner.MustDo("SUBSCRIBE", channel)
		owner.MustDo("UNSUBSCRIBE")
		if v := owner.Do("SUBSCRIBE", "__session__:ended@east"); !strings.HasPrefix(v.Str, "NOSESSION ") {
			t.Errorf("SUBSCRIBE for an unknown session = %s, want NOSESSION", flatten(v))
		}

		subscriber := listener.Subscribe("SUBSCRIBE", channel)
		defer subscriber.Close()
		admin.MustDo("ACL", "SETUSER", "jobs", "~more:*") // closes the connections whose subscriptions are forbidden
		owner.MustDo("LOCK.ACQUIRE", "jobs:1", "me", "0", "SESSION", id)
		admin.MustDo("DEL", "jobs:1")
		c.Wait("the loss to be announced", func() bool { return slices.Contains(subscriber.Got(), channel+" lost") })
		if log := admin.Do("ACL", "LOG"); len(log.Elems) > 0 {
			t.Errorf("ACL LOG = %s", flatten(log))
		}

		wantNoPermission(t, "SUBSCRIBE with another channel", owner.Do("SUBSCRIBE", channel, "news"))
		wantNoPermission(t, "PSUBSCRIBE", owner.Do("PSUBSCRIBE", channel))
	})
}

package integration

import (
	"slices"
	"sync"
	"testing"
	"time"

	"phonond/cluster/status"
)

// beginStop stops a node in the background, and returns once it drains its clients. wait returns when it has stopped.
func (c *Cluster) beginStop(node string) (wait func()) {
	var stopping sync.WaitGroup
	stopping.Go(func() { c.Stop(node) })
	for ; ; time.Sleep(5 * time.Millisecond) {
		client, err := c.Dial(c.t.Context(), node)
		if err != nil {
			return stopping.Wait
		}
		client.Close()
	}
}

func TestStoppingNodeConfirmsASubscriptionWithinItsDrain(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		subscriber, publisher := c.Client("us-2"), c.Client("us-1")
		var publishing sync.WaitGroup
		defer publishing.Wait()
		publishing.Go(func() { // a node that publishes holds leases
			for range 100 {
				publisher.Do("PUBLISH", "other", "x")
				time.Sleep(50 * time.Millisecond)
			}
		})
		time.Sleep(time.Second)

		defer c.beginStop("us-2")()
		began := time.Now()
		if v, err := subscriber.Try("SUBSCRIBE", "news"); err != nil || time.Since(began) > 50*time.Millisecond {
			t.Fatalf("SUBSCRIBE = %v, %v after %v; want a prompt confirmation", v, err, time.Since(began))
		}
		c.Client("us-1").Do("PUBLISH", "news", "last")
		if v, err := subscriber.Next(); !replyContains(v, "last") {
			t.Errorf("the subscriber got %v, %v; want the message", v, err)
		}
	}, Region{"us", 3})
}

func TestSubscriptionDoesNotDelayTheStopOfAStartingNode(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		c.crashAll()
		c.Wipe("us-1")
		c.Start("us-1") // it waits for the others
		reply := c.StartWaiter("us-1", "SUBSCRIBE", "news")
		began := time.Now()
		c.Stop("us-1")
		if v := <-reply; time.Since(began) > time.Second || len(v.Elems) > 0 {
			t.Errorf("the stop took %v, and SUBSCRIBE = %v; want a prompt stop without a confirmation", time.Since(began), v)
		}
	}, Region{"us", 3})
}

func TestStoppingNodeStillAsksTheOthers(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("us-2")
		defer c.beginStop("us-2")()
		if v := client.Do("PHONON.DIGEST", "us"); len(v.Elems) != 3 {
			t.Errorf("PHONON.DIGEST = %v, want all three replicas", v)
		}
	}, Region{"us", 3})
}

// Only another node knows the last token of the group that the backup lacks.
func TestPartialBackupOnAStoppingNodeRecordsNoLowToken(t *testing.T) {
	t.Parallel()
	for name, stopAfter := range map[string]time.Duration{
		"in time":  8500 * time.Millisecond, // BEGIN waits ten seconds for the group
		"too late": 5 * time.Second,
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *Cluster) {
				admin := c.Client("east-2")
				c.WaitLevel(admin)
				c.Place(admin, "PREFIX", "west:", "west")
				via := "east-3"
				c.Transfer("east", "east-1")
				c.Transfer("system", "east-1")
				c.Crash(via)
				time.Sleep(time.Second)
				token := admin.must(t, "LOCK.ACQUIRE west:job worker 60000").Elems[0].Int
				time.Sleep(time.Second)
				c.Crash("west-1")
				c.Crash("west-2")
				c.Start(via)
				time.Sleep(5 * time.Second)
				if slices.ContainsFunc(c.Node(via).Statuses(), func(s status.Status) bool { return int64(s.Token) >= token }) {
					t.Fatalf("%s knows the token itself", via)
				}

				reply := c.Async(via, "PHONON.BACKUP", "BEGIN")
				time.Sleep(stopAfter)
				c.Stop(via)
				v := <-reply
				if got := v.Field("token").Int; name == "in time" && got < token || name == "too late" && !v.IsError() {
					t.Errorf("PHONON.BACKUP BEGIN = %v, want an error, or in time a token of at least %d", v, token)
				}
			}, Region{"east", 3}, Region{"west", 2})
		})
	}
}

package integration

import (
	"fmt"
	"testing"
	"time"
)

// The records are in two groups, so that every figure has to be combined.
func TestStatusMetricsAndConsoleShowUnstoredRecords(t *testing.T) {
	t.Parallel()
	withBrowser(t, func(t *testing.T, c *Cluster, root *Client) {
		c.Wait("the placement rule", func() bool { return !root.Do("PHONON.PLACE", "PREFIX", "west:", "west").IsError() })
		c.Wait("the migration", func() bool { return root.Do("PHONON.PLACE", "LIST").Field("moved_percent").Int == 100 })
		session := " SESSION " + root.must(t, "SESSION.OPEN 3600000").Str
		merge := func(resource string) {
			root.must(t, "REF.ACQUIRE "+resource+" worker"+session)
			root.MustDo("REF.MERGE", resource, "worker", "", "payload-of-"+resource, "MAXAGE", "3600000", "NOCLAIM")
		}
		fail := func(resource, maxAttempts string) (page string) {
			merge(resource)
			claim := root.must(t, "REF.CLAIM "+resource+" worker"+session).Elems
			root.must(t, fmt.Sprintf("REF.FAIL %s %d error-of-%[1]s MAXATTEMPTS %[3]s", resource, claim[2].Int, maxAttempts))
			return fmt.Sprintf("/record?name=%s&generation=%d", resource, claim[1].Int)
		}
		warnings := func() string { return fmt.Sprint(root.must(t, "PHONON.STATUS").Field("warnings")) }
		expectText(t, "the warnings", warnings(), "!phononctl records")

		secret, own := fail("secret", "1"), fail("west:dead", "1")
		fail("west:failing", "9")
		time.Sleep(2 * time.Minute)
		merge("waits")
		time.Sleep(2 * time.Minute)
		expectText(t, "the warnings", warnings(), "2 dead letters", "records of 1 resource has failed", "!has waited")
		time.Sleep(90 * time.Second) // ages grow although the groups write nothing
		expectText(t, "the warnings", warnings(), "a completion has waited 5m3")
		metrics, _ := c.browse(c.Leader("west"), "root", "/metrics", nil)
		expectText(t, "the metrics", metrics, "phonond_dead_letters{group=\"west\"} 1\n", "phonond_failing_resources{group=\"west\"} 1\n",
			`phonond_oldest_record_seconds{group="west"} 33`, `phonond_oldest_completion_seconds{group="west"} 33`)
		expectText(t, "the overview", c.read("east-1", "/"), "Healthy, with 2 dead letters", "Oldest unstored record 5 min", "Oldest completion 5 min",
			"Failing resources 1", "Dead letters 2", "View dead letters", "View records")
		charts, _ := c.browse("east-1", "root", "/charts.json", nil)
		expectText(t, "the charts", charts, "Oldest unstored record", "Oldest completion", "Failing resources", "Dead letters")
		expectText(t, "the dead letters", c.read("east-1", "/records?state=dead"), "error-of-secret", "error-of-west:dead", "!failing", "!waits")
		expectText(t, "the failing records", c.read("east-1", "/records?state=failing"), "error-of-west:failing", "!west:dead", "!waits")

		c.login("east-1", "viewer", "%R~west:* %R~phonon_west:* +@all").Close()
		expectText(t, "a viewer's records", c.readAs("east-1", "viewer", "/records"), "error-of-west:dead", "!secret",
			"!waits", "Only resources that you may read")
		expectText(t, "a viewer's record", c.readAs("east-1", "viewer", own), "payload-of-west:dead")
		expectText(t, "another's record", c.readAs("east-1", "viewer", secret), "Permission denied", "!-of-secret")
	}, Region{"east", 1}, Region{"west", 1})
}

func TestStatusWarnsOfRowsThatNoWorkerStores(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("solo-1")
		defer admin.Close()
		c.WaitLevel(admin)
		warnings := func() string { return flatten(admin.Do("PHONON.STATUS").Field("warnings")) }
		admin.MustDo("AGG.DECLARE", "views", "n", "sum")
		time.Sleep(2 * time.Minute)
		admin.MustDo("AGG.ADD", "views", "SOURCE", "log", "", "1", "FIELDS", "1", "n", "/home", "1")
		time.Sleep(50 * time.Second)
		expectText(t, "the warnings", warnings(), "!no worker")
		time.Sleep(20 * time.Second)
		expectText(t, "the warnings", warnings(), "no worker stores an aggregator whose rows have waited 1m1")

		session := admin.Do("SESSION.OPEN", "60000").Str
		admin.MustDo("AGG.CLAIM", "views", "hourly", "SESSION", session, "EVERY", "3600000", "FIELDS", "1", "n")
		time.Sleep(5 * time.Second)
		expectText(t, "the warnings with a worker", warnings(), "!no worker")
		time.Sleep(2 * time.Minute)
		expectText(t, "the warnings after its death", warnings(), "no worker stores")
	}, Region{"solo", 1})
}

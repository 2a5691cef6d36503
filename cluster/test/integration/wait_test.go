package integration

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/status"
	"phonond/redisproto/resp"
)

// wantReplicas checks the reply to WAIT, and that it waits for its timeout only if there are too few replicas.
func wantReplicas(t *testing.T, cl *Client, asked, want int) {
	t.Helper()
	const timeout = 3 * time.Second
	began := time.Now()
	v := cl.Do("WAIT", strconv.Itoa(asked), strconv.FormatInt(timeout.Milliseconds(), 10))
	took := time.Since(began)
	if v.Kind != resp.Integer || v.Int != int64(want) {
		t.Errorf("WAIT %d = %+v, want %d", asked, v, want)
	}
	if want < asked && took < timeout || want == asked && took > timeout/5 {
		t.Errorf("WAIT %d took %v", asked, took)
	}
}

// followersOf returns the nodes that do not lead a group.
func followersOf(c *Cluster, group string) (list []string) {
	for _, node := range c.Names() {
		if node != c.Leader(group) {
			list = append(list, node)
		}
	}
	return list
}

func TestWAITCountsAllReplicasThroughAnyNode(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		for _, node := range c.Names() {
			cl := c.Client(node)
			defer cl.Close()
			wantReplicas(t, cl, 2, 2) // without writes
			cl.MustDo("SET", "k", node)
			wantReplicas(t, cl, 2, 2)
			expect(t, []resp.Value{cl.Do("WAIT", "2", "0")}, "2")
			cl.MustDo("MULTI")
			cl.MustDo("WAIT", "3", "0")
			expect(t, []resp.Value{cl.Do("EXEC")}, "[2]")
		}
	}, Region{"east", 3})
}

func TestWAITOmitsAReplicaUntilItHasCaughtUp(t *testing.T) {
	t.Parallel()
	withSetup(t, func(*Cluster) {}, func(t *testing.T, c *Cluster) {
		followers := followersOf(c, "east")
		cl := c.Client(followers[0])
		defer cl.Close()
		cl.MustDo("SET", "k", "before")
		wantReplicas(t, cl, 3, 2)

		c.Crash(followers[1])
		cl.MustDo("SET", "k", "after")
		cl.MustDo("MULTI")
		cl.MustDo("WAIT", "2", "0")
		expect(t, []resp.Value{cl.Do("EXEC")}, "[1]")
		wantReplicas(t, cl, 1, 1)
		wantReplicas(t, cl, 2, 1)

		reply := make(chan resp.Value, 1)
		go func() { reply <- cl.Do("WAIT", "2", "0") }()
		c.Start(followers[1])
		expect(t, []resp.Value{<-reply}, "2")
	}, Region{"east", 3})
}

func TestWAITSurvivesAFailover(t *testing.T) {
	t.Parallel()
	withSetup(t, func(*Cluster) {}, func(t *testing.T, c *Cluster) {
		leader := c.Leader("east")
		cl := c.Client(followersOf(c, "east")[0])
		defer cl.Close()
		cl.MustDo("SET", "k", "v")
		c.Crash(leader)
		wantReplicas(t, cl, 1, 1)
		wantReplicas(t, cl, 2, 1)
		c.Start(leader)
		expect(t, []resp.Value{cl.Do("WAIT", "2", "0")}, "2")
	}, Region{"east", 3})
}

func TestWAITCountsInTheGroupsThatWereWritten(t *testing.T) {
	t.Parallel()
	rule := func(c *config.Config) { c.PlacementRules = []config.Rule{{Prefix: "w:", Region: "west"}} }
	withConfig(t, rule, func(t *testing.T, c *Cluster) {
		// Each group has three replicas, so one node of each region lacks the other region's group.
		lacking := func(group string) string {
			return c.Names()[slices.IndexFunc(c.Names(), func(node string) bool {
				return !slices.ContainsFunc(c.Node(node).Statuses(), func(s status.Status) bool { return s.Group == group })
			})]
		}
		onlyEast, onlyWest := lacking("west"), lacking("east")
		cl := c.Client(onlyEast)
		defer cl.Close()
		cl.MustRun("DEL k w:k")
		wantReplicas(t, cl, 2, 2)

		c.Crash(onlyWest)
		// The order matters: a DEL of missing keys changes nothing.
		for _, tt := range []struct {
			line string
			want int
		}{{"SET k v", 2}, {"SET w:k v", 1}, {"DEL k w:k", 1}, {"FLUSHALL", 1}} {
			cl := c.Client(onlyEast)
			defer cl.Close()
			cl.MustRun(tt.line)
			wantReplicas(t, cl, 2, tt.want)
		}
	}, twoByTwo...)
}

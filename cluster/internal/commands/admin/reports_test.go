package admin_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"phonond/client/admin"
	"phonond/cluster/test/clustertest"
)

// TestAdminClientParsesAllReports reads the admin reports with the Go client, from every node and in both RESP2
// and RESP3, and checks every field.
func TestAdminClientParsesAllReports(t *testing.T) {
	t.Parallel()
	clustertest.RunWithConfig(t, clustertest.Spread, func(t *testing.T, c *clustertest.Cluster) {
		c.CheckDigests() // wait until every replica has applied an entry
		for i, to := range c.Names() {
			api, done := c.Admin(to, 2+i%2)
			ctx := context.Background()
			members, err := api.Members(ctx)
			if err != nil || len(members) != 4 {
				t.Fatalf("members: %+v, %v", members, err)
			}
			for j, m := range members {
				name := c.Names()[j]
				if m.ID != name || m.Region != name[:4] || m.Self != (name == to) || m.Status != "alive" || m.Incarnation != 1 ||
					m.ClusterAddr != fmt.Sprint(name, ":", clustertest.ClusterPort) || m.RespAddr != c.Addr(name) ||
					!strings.HasSuffix(m.GossipAddr, fmt.Sprint(":", clustertest.GossipPort)) || m.Version != "test" {
					t.Errorf("at %s: member %+v", to, m)
				}
			}
			regions, err := api.Regions(ctx)
			if err != nil || len(regions) != 2 {
				t.Fatalf("regions: %+v, %v", regions, err)
			}
			for j, want := range []struct{ name, slots string }{{"east", "0-8191"}, {"west", "8192-16383"}} {
				r := regions[j]
				if r.Name != want.name || r.Slots != want.slots || r.Goal != "node" || r.Epoch == 0 || r.Nodes != 2 ||
					r.Leader != c.Leader(want.name) {
					t.Errorf("at %s: region %+v", to, r)
				}
			}
			checkGroups(t, c, api)
			status, err := api.Status(ctx)
			if err != nil || status.Node != to || status.Region != to[:4] || status.Goal != "node" || status.Regions != 2 || status.Nodes != 4 ||
				status.Groups != 3 || !status.Healthy || len(status.ClusterID) != 32 || status.Version != "test" {
				t.Errorf("at %s: status %+v, %v", to, status, err)
			}
			done()
		}
	}, twoByTwo...)
}

func checkGroups(t *testing.T, c *clustertest.Cluster, api admin.Admin) {
	t.Helper()
	groups, err := api.Groups(context.Background())
	if err != nil || len(groups) != 3 {
		t.Fatalf("groups: %+v, %v", groups, err)
	}
	for _, g := range groups {
		if g.Leader != c.Leader(g.Group) || g.LeaderRegion != g.Leader[:4] || g.Term == 0 || g.Epoch == 0 || g.HomeRegion == "" || len(g.Replicas) < 3 {
			t.Errorf("group %+v", g)
		}
		voters := 0
		for _, r := range g.Replicas {
			if r.Suffrage == "voter" {
				voters++
			}
			want := "follower"
			if r.Node == g.Leader {
				want = "leader"
			}
			if r.State != want || r.Region != r.Node[:4] || r.LastLog == 0 || r.Lag < 0 || r.Lag > 10 || r.LastContact < 0 || r.LastContact > 1000 {
				t.Errorf("group %s: replica %+v", g.Group, r)
			}
		}
		if voters < 3 {
			t.Errorf("group %s has %d voters, want at least 3", g.Group, voters)
		}
	}
	for _, name := range []string{"", "east"} {
		digests, err := api.Digest(context.Background(), name)
		if err != nil || len(digests) == 0 {
			t.Errorf("digest %q: %+v, %v", name, digests, err)
		}
		for _, d := range digests {
			if name != "" && d.Group != name || len(d.Digest) != 16 || d.Index == 0 || d.Node == "" {
				t.Errorf("digest %+v", d)
			}
		}
	}
	if _, err := api.Digest(context.Background(), "nosuch"); err == nil || !strings.Contains(err.Error(), "the groups are system, east, west") {
		t.Errorf("Digest of an unknown group = %v, want an error that lists the groups", err)
	}
}

// TestAdminReportsShowCrashedNode checks that an invalid leadership transfer is rejected, and that the member,
// group and status reports show a crashed node.
//
//test:long
func TestAdminReportsShowCrashedNode(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		api, done := c.Admin("west-1", 3)
		defer done()
		ctx := context.Background()
		if err := api.TransferLeader(ctx, "west", "west-2"); err != nil {
			t.Error(err)
		}
		c.Wait("west-2 to lead group west", func() bool { return c.Leader("west") == "west-2" })
		for args, want := range map[[2]string]string{
			{"nosuch", ""}:     "no group",
			{"west", "nobody"}: "not a voter of group west; its voters are",
			{"west", "east-9"}: "not a voter of group west; its voters are",
		} {
			if err := api.TransferLeader(ctx, args[0], args[1]); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("transfer of %s to %q: %v", args[0], args[1], err)
			}
		}
		c.Crash("east-1")
		c.Wait("leaders of east and system", func() bool { return c.Leader("east") != "" && c.Leader("system") != "" })
		c.Wait("gossip to report east-1 as dead", func() bool {
			members, err := api.Members(ctx)
			i := slices.IndexFunc(members, func(m admin.Member) bool { return m.ID == "east-1" })
			return err == nil && members[i].Status == "dead"
		})
		groups, err := api.Groups(ctx)
		if err != nil {
			t.Fatal(err)
		}
		down := 0
		for _, g := range groups {
			for _, r := range g.Replicas {
				if r.Node == "east-1" {
					down++
					if r.State != "unreachable" || r.Lag != -1 || r.LastContact != -1 {
						t.Errorf("replica on the crashed node = %+v, want unreachable", r)
					}
				}
			}
		}
		if down == 0 {
			t.Error("no group has a replica on east-1")
		}
		status, err := api.Status(ctx)
		if all := strings.Join(status.Warnings, "\n"); err != nil || !status.Healthy || !strings.Contains(all, "node east-1 is down") {
			t.Errorf("status: %+v, %v", status, err)
		}
	}, twoByTwo...)
}

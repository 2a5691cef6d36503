package integration

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/control/membership"
)

// listedReplicas returns the directories that the nodes require at their next start.
func listedReplicas(t *testing.T, c *Cluster) (dirs []string) {
	t.Helper()
	for _, node := range c.Names() {
		region, _, _ := strings.Cut(node, "-")
		id, err := membership.LoadIdentity(c.DataDir(node), node, region)
		if err != nil {
			t.Fatal(err)
		}
		for _, dir := range id.Groups {
			dirs = append(dirs, filepath.Join(c.DataDir(node), "groups", dir))
		}
	}
	return dirs
}

func TestReplicaIsDeletedOnlyOnceItsRemovalIsRecorded(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("west-1")
		defer client.Close()
		c.WaitLevel(client)
		c.ChangeRegions(client, "WITNESS", "south")
		c.Add("south-1", "south")
		c.Start("south-1")
		c.WaitReady("south-1")
		c.ChangeRegions(client, "SURVIVE", "region")
		c.WaitBalanced(client)

		replicas := listedReplicas(t, c) // their logs are in memory, so empty directories stand for them
		var obstacles []string           // directories in place of the temporary files make each save fail
		for _, node := range c.Names() {
			obstacles = append(obstacles, filepath.Join(c.DataDir(node), membership.IdentityFile+".tmp"))
		}
		for _, dir := range slices.Concat(replicas, obstacles) {
			if err := os.MkdirAll(dir, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		missing := func(dir string) bool {
			_, err := os.Stat(dir)
			return err != nil
		}

		c.ChangeRegions(client, "SURVIVE", "node", "FORCE")
		c.Wait("a save to fail", func() bool { return strings.Contains(c.Logs(), "failed to record the removal") })
		time.Sleep(30 * time.Second)
		if i := slices.IndexFunc(replicas, missing); i >= 0 {
			t.Fatalf("%s is deleted, although its node cannot start without it", replicas[i])
		}

		for _, dir := range obstacles {
			if err := os.Remove(dir); err != nil {
				t.Fatal(err)
			}
		}
		c.Wait("a replica to be deleted and unlisted", func() bool {
			return slices.ContainsFunc(replicas, missing) && !slices.ContainsFunc(listedReplicas(t, c), missing)
		})
	}, twoByTwo...)
}

func TestMetadataIsSavedOnceTheDiskAllowsIt(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		c.WaitLevel(client)
		time.Sleep(time.Minute) // a later change of the metadata would save it too
		obstacle := filepath.Join(c.DataDir("west-2"), "state.json.tmp")
		if err := os.Mkdir(obstacle, 0o700); err != nil {
			t.Fatal(err)
		}
		client.MustDo("ACL", "SETUSER", "latecomer", "on", ">secret")
		c.Wait("the save to fail", func() bool { return strings.Contains(c.Logs(), "failed to save the cluster metadata") })
		if err := os.Remove(obstacle); err != nil {
			t.Fatal(err)
		}
		c.Wait("the user to be saved", func() bool {
			return strings.Contains(membership.SavedState(c.DataDir("west-2")).Encode(), "latecomer")
		})
	}, twoByTwo...)
}

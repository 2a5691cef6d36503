package integration

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/feature"
	"phonond/scripts/harness/virtualtime"
)

func (c *Cluster) level(node string) int {
	client := c.Client(node)
	defer client.Close()
	return int(client.Do("PHONON.UPGRADE", "STATUS").Field("features").Int)
}

func TestHeldUpgradeOutlastsRestartsAndLeaderChanges(t *testing.T) {
	t.Parallel()
	withSetup(t, func(c *Cluster) { c.Level = feature.Lowest }, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		defer client.Close()
		if v := client.Do("PHONON.UPGRADE", "HOLD"); v.Field("held").Int != 1 || v.Field("back_to").Str != "0.7.0" {
			t.Fatalf("PHONON.UPGRADE HOLD = %+v", v)
		}
		c.Crash("solo-2")
		c.Configure = func(conf *config.Config) { conf.FinishUpgrade = true } // which concerns only older upgrades
		c.Start("solo-2")
		c.WaitReady("solo-2")
		for _, node := range c.Names() {
			c.Transfer("system", node)
			time.Sleep(10 * time.Second) // the leader would raise the level by now
		}
		if level := c.level("solo-1"); level != feature.Lowest {
			t.Fatalf("feature level = %d, want it unchanged", level)
		}

		client.MustDo("PHONON.UPGRADE", "FINISH")
		c.WaitLevel(client)
		if v := client.Do("PHONON.UPGRADE", "STATUS"); v.IsError() || v.Field("held").Int != 0 || v.Field("back_to").Str != "" {
			t.Errorf("PHONON.UPGRADE STATUS = %+v", v)
		}
		if v := client.Do("PHONON.UPGRADE", "HOLD"); !strings.Contains(v.Str, "too late to roll back to release 0.7.0") {
			t.Errorf("PHONON.UPGRADE HOLD = %+v, want it to be too late", v)
		}
		c.CheckDigests()
	}, Region{"solo", 3})
}

// withOldMetadata runs a test with three stopped nodes, which were bootstrapped below the lowest level and have run for
// a time.
func withOldMetadata(t *testing.T, ran time.Duration, test func(t *testing.T, c *Cluster)) {
	t.Helper()
	virtualtime.Test(t, func(t *testing.T) {
		c := &Cluster{Cluster: clustertest.New(t, clustertest.Region{Name: "solo", Nodes: 3}), t: t}
		defer c.Close()
		c.Level = feature.Lowest - 1
		c.Net.Latency("solo", "solo", 20*time.Millisecond)
		for _, node := range c.Names() {
			c.Start(node)
		}
		for _, node := range c.Names() {
			c.Wait("the bootstrap", func() bool { return membership.InCluster(c.DataDir(node)) })
		}
		time.Sleep(ran)
		for _, node := range c.Names() {
			c.Crash(node)
		}
		test(t, c)
	})
}

func TestOldMetadataRisesWithAQuorum(t *testing.T) {
	t.Parallel()
	withOldMetadata(t, 0, func(t *testing.T, c *Cluster) {
		c.Configure = clustertest.Trusted
		c.Start("solo-1")
		time.Sleep(10 * time.Second)
		if _, err := c.DialTrusted(t.Context(), "solo-1"); err == nil {
			t.Error("without a quorum, the trusted port is open")
		}
		client := c.Client("solo-1")
		defer client.Close()
		for _, line := range []string{"GET k", "SET k v", "EVAL return(1) 1 k"} {
			if v := client.Do(strings.Fields(line)...); !strings.HasPrefix(v.Str, "LOADING phonond is upgrading") {
				t.Errorf("without a quorum, %s = %+v", line, v)
			}
		}

		c.Start("solo-2")
		c.WaitReady("solo-1", "solo-2")
		client.MustDo("SET", "k", "v")
		time.Sleep(10 * time.Second)
		wantText(t, trustedClient(t, c.Cluster, "solo-1"), "v", "GET", "k")
		if level := c.level("solo-1"); level != feature.Lowest {
			t.Errorf("with a node down, the feature level is %d, want %d", level, feature.Lowest)
		}
		c.Start("solo-3")
		c.WaitLevel(client)
		c.CheckDigests()
	})
}

//test:long
func TestOldMetadataRisesAfterACrashAtAnyStep(t *testing.T) {
	t.Parallel()
	for ran := time.Duration(0); ran < 3*time.Second; ran += 70 * time.Millisecond {
		withOldMetadata(t, ran, func(t *testing.T, c *Cluster) {
			c.Start("solo-2")
			c.Start("solo-3")
			c.WaitReady("solo-2", "solo-3")
			client := c.Client("solo-2")
			defer client.Close()
			client.MustDo("SET", "k", "v")
			c.Start("solo-1")
			c.WaitLevel(client)
			c.CheckDigests()
		})
	}
}

func TestHeldOldUpgradeIsRefusedUntilItIsGivenUp(t *testing.T) {
	t.Parallel()
	withOldMetadata(t, 0, func(t *testing.T, c *Cluster) {
		for _, node := range c.Names() {
			path := filepath.Join(c.DataDir(node), "cluster.json")
			text, err := os.ReadFile(path)
			if err == nil {
				held := []byte(`"settings": {"upgrade-held": "yes"}, "features"`)
				err = os.WriteFile(path, bytes.Replace(text, []byte(`"features"`), held, 1), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := c.TryStart("solo-1"); !errors.Is(err, membership.ErrHeld) ||
			!strings.Contains(err.Error(), "--finish-upgrade") {
			t.Fatalf("the node starts with the error %v, want a refusal", err)
		}

		c.Configure = func(conf *config.Config) { conf.FinishUpgrade = true }
		c.StartAll()
		client := c.Client("solo-1")
		defer client.Close()
		c.WaitLevel(client)
		c.Crash("solo-2")
		c.Configure = nil
		c.Start("solo-2")
		c.WaitReady("solo-2")
	})
}

package backup_test

import (
	"bytes"
	"cmp"
	"os"
	"testing"

	"phonond/cluster/test/backuptest"
	"phonond/cluster/test/clustertest"
	"phonond/cmd/phononctl/backup"
)

// save returns a backup, and the lineage that it passes on.
func save(t *testing.T, c *clustertest.Cluster, via string) (file *bytes.Reader, lineage string) {
	t.Helper()
	var b bytes.Buffer
	s, err := backuptest.Save(c, via, &b)
	if err != nil {
		t.Fatal(err)
	}
	return bytes.NewReader(b.Bytes()), cmp.Or(s.LineageID, s.OriginID, s.ClusterID)
}

func golden(t *testing.T, name string) *bytes.Reader {
	t.Helper()
	b, err := os.ReadFile("../../../../cmd/phononctl/backup/testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return bytes.NewReader(b)
}

func replace(t *testing.T, c *clustertest.Cluster, via string, file *bytes.Reader) {
	t.Helper()
	j, done := backuptest.Job(c, via)
	defer done()
	if _, _, err := j.Replace(t.Context(), file, "", false, backup.Unsaved); err != nil {
		t.Fatal(err)
	}
}

func TestLineageSurvivesAChainOfRestoresThatStartsWithAPartialOne(t *testing.T) {
	t.Parallel()
	withTwoClusters(t, func(t *testing.T, third, second *clustertest.Cluster) {
		j, done := backuptest.Job(second, "solo-1")
		defer done()
		j.KeysOnly = true
		first, _, err := j.Restore(t.Context(), golden(t, "v2.backup"))
		if err != nil || len(first.Missing) == 0 {
			t.Fatalf("restore of the partial backup = %+v, %v", first, err)
		}
		wantLineage := func(after string, c *clustertest.Cluster, via string) *bytes.Reader {
			t.Helper()
			file, got := save(t, c, via)
			if got != first.ClusterID {
				t.Errorf("lineage after %s = %s, want %s", after, got, first.ClusterID)
			}
			return file
		}
		file := wantLineage("a partial restore", second, "solo-2")

		older, _ := save(t, third, "west-1")
		replace(t, third, "east-1", file)
		wantLineage("the next restore", third, "west-2")
		replace(t, third, "east-1", older)
		wantLineage("a restore of the cluster's own backup", third, "west-2")

		client := third.Client("west-1")
		defer client.Close()
		third.CheckDigests()
		third.Crash("east-1")
		third.Crash("east-2")
		third.Recover(client, "system")
		third.Recover(client, "east")
		wantLineage("a recovery", third, "west-1")
	})
}

// The stored backup is of a cluster that was restored from v2.backup, which is partial.
func TestLineageIsReadFromAStoredBackup(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		replace(t, c, "solo-1", golden(t, "v2-lineage.backup"))
		const want = "cb2ce6765d37788f88479455d8c4eb50"
		if _, got := save(t, c, "solo-1"); got != want {
			t.Errorf("lineage = %s, want %s", got, want)
		}
	}, clustertest.Region{Name: "solo", Nodes: 1})
}

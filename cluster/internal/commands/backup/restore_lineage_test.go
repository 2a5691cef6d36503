package backup_test

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/cluster/test/backuptest"
	"phonond/cluster/test/clustertest"
	"phonond/cmd/phononctl/backup"
	"phonond/redisproto/resp"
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

// guard asks whether the cluster may write a table of sqlguard that has these marks.
func guard(marks string) []string { return []string{"REF.GUARD", "r", "1", "0", marks} }

// writer returns "ID/LINEAGE" from a reply to [guard], whose last mark names the cluster, or else the error.
func writer(reply resp.Value) string {
	if reply.IsError() {
		return reply.Str
	}
	marks := reply.Elems[1].Elems
	return strings.TrimPrefix(marks[len(marks)-2].Str, "write/")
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
			for _, node := range c.Names() {
				if c.Node(node) == nil {
					continue
				}
				client := c.Client(node)
				if got := writer(client.Do(guard("")...)); !strings.HasSuffix(got, "/"+first.ClusterID) {
					t.Errorf("identity on %s after %s = %s, want the lineage %s", node, after, got, first.ClusterID)
				}
				client.Close()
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

func TestRestoredKeysAreNeverServedWithTheOldIdentity(t *testing.T) {
	t.Parallel()
	withTwoClusters(t, func(t *testing.T, from, to *clustertest.Cluster) {
		old := from.Client("west-1")
		defer old.Close()
		old.MustDo("SET", "restored", "yes")
		file, lineage := save(t, from, "west-1")
		_, id := save(t, to, "solo-1")
		before := fmt.Sprintf("write/%s/%[1]s %d", lineage, time.Now().UnixMilli())

		var workers sync.WaitGroup
		for _, node := range to.Names() {
			client := to.Client(node)
			defer client.Close()
			if v := client.Do(guard(before)...); !strings.HasPrefix(v.Str, "MISMATCH") {
				t.Errorf("%s before the restore: %+v, want a mismatch", node, v)
			}
			workers.Go(func() {
				for ; t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
					replies := client.Pipeline([]string{"GET", "restored"}, guard(before), []string{"EXISTS", "r"})
					got := writer(replies[1])
					if replies[0].Str != "yes" || strings.HasPrefix(got, "LOADING") {
						continue
					}
					if got != id+"/"+lineage {
						t.Errorf("identity on %s = %s, want %s/%s", node, got, id, lineage)
					}
					return
				}
			})
		}
		replace(t, to, "solo-1", file)
		workers.Wait()

		client := to.Client("solo-3")
		defer client.Close()
		since := fmt.Sprintf("write/%s/%[1]s %d", lineage, time.Now().UnixMilli()+1)
		if v := client.Do(guard(since)...); !strings.HasPrefix(v.Str, "MISMATCH") {
			t.Errorf("a table that was written since the restore: %+v, want a mismatch", v)
		}
	})
}

func TestNodeThatWasDownDuringARestoreHasTheNewIdentity(t *testing.T) {
	t.Parallel()
	withTwoClusters(t, func(t *testing.T, from, to *clustertest.Cluster) {
		file, lineage := save(t, from, "west-1")
		to.Stop("solo-3")
		replace(t, to, "solo-1", file)
		to.Start("solo-3")
		client := to.Client("solo-3")
		defer client.Close()
		var reply resp.Value
		to.Wait("an answer", func() bool {
			reply = client.Do(guard("")...)
			return !reply.IsError()
		})
		if got := writer(reply); !strings.HasSuffix(got, "/"+lineage) {
			t.Errorf("identity = %s, want the lineage %s", got, lineage)
		}
	})
}

func TestClientCannotNameTheCluster(t *testing.T) {
	t.Parallel()
	clustertest.RunWithConfig(t, clustertest.Trusted, func(t *testing.T, c *clustertest.Cluster) {
		client, err := c.DialTrusted(t.Context(), "solo-1")
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		if v := client.Do(guard("")...); v.IsError() {
			t.Errorf("on the trusted port: %s", v.Str)
		}
		const identity = "id=a&lineage=a&restored=0"
		if v := client.Do(append(guard(""), identity)...); !strings.Contains(v.Str, "fencing token") {
			t.Errorf("with an identity in place of the token: %+v", v)
		}
		if v := client.Do(append(guard(""), "0", identity)...); !strings.Contains(v.Str, "syntax error") {
			t.Errorf("with an identity after the token: %+v", v)
		}
	}, clustertest.Region{Name: "solo", Nodes: 1})
}

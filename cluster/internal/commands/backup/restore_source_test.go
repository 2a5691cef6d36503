package backup_test

import (
	"bytes"
	"io"
	"testing"

	"phonond/cluster/test/backuptest"
	"phonond/cluster/test/clustertest"
	"phonond/cmd/phononctl/backup"
)

// A cluster's backups name an origin once it may take over that cluster's mirrors.
func TestOnlyCompletedRestoreOfWholeBackupSetsOrigin(t *testing.T) {
	t.Parallel()
	withTwoClusters(t, func(t *testing.T, from, to *clustertest.Cluster) {
		old, fresh := from.Client("west-1"), to.Client("solo-2")
		defer old.Close()
		defer fresh.Close()
		restore := func(args ...string) {
			t.Helper()
			if v := fresh.Do(append([]string{"PHONON.RESTORE"}, args...)...); v.IsError() {
				t.Fatalf("%s: %s", args, v.Str)
			}
		}
		wantOrigin := func(after, want string) {
			t.Helper()
			if s, err := backuptest.Save(to, "solo-1", io.Discard); err != nil || s.OriginID != want {
				t.Errorf("origin after %s = %q, %v; want %q", after, s.OriginID, err, want)
			}
		}
		restore("BEGIN", "a", "1")
		restore("SOURCE", "a", "parent", "root")
		restore("CANCEL")
		wantOrigin("a cancelled restore", "")

		restore("BEGIN", "b", "1")
		restore("SOURCE", "b", "parent", "root")
		restore("BEGIN", "c", "1")
		if v := fresh.Do("PHONON.RESTORE", "SOURCE", "b", "parent", "root"); !v.IsError() {
			t.Error("a superseded restore has set its source")
		}
		restore("END", "c")
		wantOrigin("a superseded restore", "")

		restore("BEGIN", "d", "1")
		restore("SOURCE", "d", "parent", "root")
		restore("END", "d")
		wantOrigin("a restore", "root")

		restore("BEGIN", "e", "1")
		restore("SOURCE", "e", "parent", "root", "partial")
		restore("END", "e")
		wantOrigin("a partial restore", "")

		from.Fill(old, 3)
		var file bytes.Buffer
		s, err := backuptest.Save(from, "west-1", &file)
		if err != nil {
			t.Fatal(err)
		}
		j, done := backuptest.Job(to, "solo-1")
		defer done()
		for _, step := range []struct{ prefix, origin string }{{"key-", ""}, {"", s.ClusterID}} {
			if _, _, err := j.Replace(t.Context(), bytes.NewReader(file.Bytes()), step.prefix, false, backup.Unsaved); err != nil {
				t.Fatal(err)
			}
			wantOrigin("replacing "+step.prefix+"*", step.origin)
		}
	})
}

package migration_test

import (
	"bytes"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/internal/control/migration"
	"phonond/cluster/test/backuptest"
	"phonond/cluster/test/clustertest"
)

// TestBackupDuringMigrationHasEachKeyOnce takes backups in both regions without a break, while migrations start, pause,
// roll back and end.
//
//test:long
func TestBackupDuringMigrationHasEachKeyOnce(t *testing.T) {
	t.Parallel()
	withMigrationCluster(t, "east-2", func(t *testing.T, r *migrationCluster) {
		session := r.must("SESSION.OPEN", "600000").Str
		r.each(func(key string) []string {
			return []string{"LOCK.ACQUIRE", key + ":lock", "me", "0", "SESSION", session}
		})
		for _, line := range []string{ // a completion, and the next generation of its resource
			"REF.ACQUIRE %s p SESSION " + session, "SET %s payload", "REF.RELEASE %s p COMPLETE", "REF.ACQUIRE %s q SESSION " + session,
		} {
			r.each(func(key string) []string { return strings.Fields(fmt.Sprintf(line, key)) })
		}
		file, _ := backuptest.Take(r.Cluster, "east-1")
		want := backuptest.Keys(t, file)
		if want["phonon_eu:0.completions"] != 1 || want["phonon_eu:0.nodelist"] != 1 {
			t.Fatalf("keys = %v, want completions and references", want)
		}

		var stop atomic.Bool
		var split atomic.Int64 // backups with keys in both groups
		var saving sync.WaitGroup
		defer saving.Wait()
		defer stop.Store(true)
		for _, node := range []string{"east-1", "west-2"} {
			saving.Go(func() {
				j, done := backuptest.Job(r.Cluster, node)
				defer done()
				for !stop.Load() {
					var file bytes.Buffer
					s, err := j.Create(t.Context(), &file)
					if err != nil {
						t.Errorf("backup through %s: %v", node, err)
						return
					}
					if got := backuptest.Keys(t, file.Bytes()); !maps.Equal(got, want) {
						t.Errorf("the backup has %d keys, of which %d are distinct; want %d", s.Keys(), len(got), len(want))
					}
					if s.Groups[0].Keys > 0 && s.Groups[1].Keys > 0 {
						split.Add(1)
					}
				}
			})
		}
		r.begin()
		r.must("PHONON.PLACE", "PAUSE")
		time.Sleep(2 * time.Second)
		r.must("PHONON.PLACE", "CANCEL")
		r.WaitMigrated(r.admin)
		r.Place(r.admin, "PREFIX", "eu:", "west")
		r.Place(r.admin, "PREFIX", "eu:", "default")
		if split.Load() == 0 {
			t.Error("no backup was taken halfway through a migration")
		}
	})
}

// TestBackupAndFlushInterruptPipelinedMigration checks the two operations that need an instant with no key in transit.
//
//test:long
func TestBackupAndFlushInterruptPipelinedMigration(t *testing.T) {
	t.Parallel()
	narrow := func(c *clustertest.Cluster) { // so that the migration outlasts the operations' timeouts
		c.Migration = func(l *migration.Limits) { l.Chunk, l.Window, l.Share = smallChunk, 12*smallChunk, 1 }
	}
	withBulkCluster(t, 4*smallWindow, false, narrow, func(t *testing.T, r *bulkCluster) {
		r.begin()
		r.awaitWideWindow()
		began := time.Now()
		if file, _ := backuptest.Take(r.Cluster, "north-1"); len(backuptest.Keys(t, file)) != len(r.values) || time.Since(began) > 5*time.Second {
			t.Errorf("the backup took %v, and has %d of %d keys", time.Since(began), len(backuptest.Keys(t, file)), len(r.values))
		}
		r.awaitWideWindow()
		if v := r.admin.Do("FLUSHALL"); v.IsError() || r.list().Field("moved_percent").Int > 50 {
			t.Errorf("FLUSHALL = %+v at %d %%, want OK in the first half", v, r.list().Field("moved_percent").Int)
		}
		r.WaitMigrated(r.admin)
		if n := r.must("DBSIZE").Int; n != 0 {
			t.Errorf("%d keys are left", n)
		}
	})
}

package integration

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cmd/phononctl/backup"
	"phonond/fsm"
)

// keysOf counts how often each key occurs in a backup.
func keysOf(t *testing.T, file []byte) map[string]int {
	t.Helper()
	keys := map[string]int{}
	err := backup.Read(bytes.NewReader(file), func(backup.Group) {}, func(b fsm.Block) error {
		items, err := b.Items()
		for _, i := range items {
			if !i.More {
				keys[string(i.Key)]++
			}
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
	return keys
}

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
		file, _ := r.takeBackup("east-1")
		want := keysOf(t, file)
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
				j, done := r.backupJob(node)
				defer done()
				for !stop.Load() {
					var file bytes.Buffer
					s, err := j.Create(t.Context(), &file)
					if err != nil {
						t.Errorf("backup through %s: %v", node, err)
						return
					}
					if got := keysOf(t, file.Bytes()); !maps.Equal(got, want) {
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
		r.waitMigrated(r.admin)
		r.place(r.admin, "PREFIX", "eu:", "west")
		r.place(r.admin, "PREFIX", "eu:", "default")
		if split.Load() == 0 {
			t.Error("no backup was taken halfway through a migration")
		}
	})
}

func TestBackupDoesWithoutGroupsThatOwnNoKeys(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.waitLevel(admin)
		keys := c.fill(admin, 10)
		admin.mustDo("PHONON.TOKENS", "ABOVE", fmt.Sprint(1<<60))
		c.place(admin, "PREFIX", "eu:", "west")
		token := admin.Do("LOCK.ACQUIRE", "eu:lock", "me", "1").Elems[0].Int
		c.place(admin, "PREFIX", "eu:", "default")
		c.Crash("west-1")
		c.Crash("west-2")

		file, _ := c.takeBackup("east-2")
		if admin.Do("PHONON.STATUS").Field("last_backup").Int == 0 {
			t.Error("the backup does not count as complete")
		}
		to := New(t, Region{"solo", 1})
		defer to.Close()
		to.StartAll()
		to.mustRestore("solo-1", file)
		fresh := to.Client("solo-1")
		defer fresh.Close()
		to.checkFilled(fresh, keys)
		if next := fresh.Do("LOCK.ACQUIRE", "eu:lock", "me", "1").Elems[0].Int; next <= token {
			t.Errorf("token %d is not above the omitted group's %d", next, token)
		}
	}, twoByTwo...)
}

func TestPartialBackupSaysWhatItLacks(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ down, via, has, lacks string }{
		{"west", "east-1", "other", `group west (keys with the prefix "eu:")`},
		{"east", "west-1", "eu:1", "group east (keys that match no placement rule)"}, // the system group is down too
	} {
		withCluster(t, func(t *testing.T, c *Cluster) {
			admin := c.Client(tt.via)
			defer admin.Close()
			c.waitLevel(admin)
			c.place(admin, "PREFIX", "eu:", "west")
			admin.mustRun("SET eu:1 x", "SET other x", "ACL SETUSER app on >pw")
			c.Crash(tt.down + "-1")
			c.Crash(tt.down + "-2")

			j, done := c.backupJob(tt.via)
			defer done()
			var file bytes.Buffer
			if _, err := j.Create(t.Context(), &file); !errors.Is(err, backup.ErrUnavailable) || !strings.Contains(err.Error(), tt.lacks) || file.Len() > 0 {
				t.Errorf("Create = %v after %d bytes, want no output and an error that names %s", err, file.Len(), tt.lacks)
			}
			j.Partial = true
			s, err := j.Create(t.Context(), &file)
			if err != nil {
				t.Fatal(err)
			}
			if err := j.Done(t.Context(), s); err != nil || admin.Do("PHONON.STATUS").Field("last_backup").Int != 0 {
				t.Errorf("Done = %v, want no last backup", err)
			}
			if got := keysOf(t, file.Bytes()); !maps.Equal(got, map[string]int{tt.has: 1}) {
				t.Errorf("keys = %v, want %s", got, tt.has)
			}
			s, err = j.Verify(t.Context(), bytes.NewReader(file.Bytes()))
			if err != nil || s.Lacks() != tt.lacks || s.Users != 1 || s.Token == 0 || (len(s.Warnings) > 0) != (tt.down == "east") {
				t.Errorf("Verify = %+v, %v", s, err)
			}

			c.Start(tt.down + "-1")
			c.Start(tt.down + "-2")
			c.WaitReady(c.Names()...)
			if _, pending, err := j.Replace(t.Context(), bytes.NewReader(file.Bytes()), "", false, backup.Unsaved); pending || err == nil || !strings.Contains(err.Error(), tt.lacks) {
				t.Errorf("Replace = %v, want a rejection", err)
			}
			if v := admin.Do("DBSIZE"); v.Int != 2 {
				t.Errorf("DBSIZE = %+v, want 2", v)
			}
		}, twoByTwo...)
	}
}

// slowWriter takes 20 seconds per write.
type slowWriter struct{}

func (slowWriter) Write(p []byte) (int, error) {
	time.Sleep(20 * time.Second)
	return len(p), nil
}

func TestSlowBackupKeepsLaterSnapshotsOpen(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.fill(admin, 80_000)
		if s, err := c.save("east-1", slowWriter{}); err != nil || len(s.Groups) != 2 || s.TookMs < 100_000 {
			t.Errorf("backup = %+v, %v; want both groups after well over a minute", s, err)
		}
	}, Region{"east", 1}, Region{"west", 1})
}

func (c *Cluster) mustRestore(via string, file []byte) backup.Restored {
	c.t.Helper()
	j, done := c.backupJob(via)
	defer done()
	r, _, err := j.Restore(c.t.Context(), bytes.NewReader(file))
	if err != nil {
		c.t.Fatal(err)
	}
	return r
}

// mustRun runs commands whose arguments are separated by spaces.
func (c *Client) mustRun(lines ...string) {
	c.t.Helper()
	for _, line := range lines {
		c.mustDo(strings.Fields(line)...)
	}
}

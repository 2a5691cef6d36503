package backup_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"phonond/cluster/test/backuptest"
	"phonond/cluster/test/clustertest"
	"phonond/cmd/phononctl/backup"
)

func TestBackupDoesWithoutGroupsThatOwnNoKeys(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.WaitLevel(admin)
		keys := c.Fill(admin, 10)
		admin.MustDo("PHONON.TOKENS", "ABOVE", fmt.Sprint(1<<60))
		c.Place(admin, "PREFIX", "eu:", "west")
		token := admin.Do("LOCK.ACQUIRE", "eu:lock", "me", "1").Elems[0].Int
		c.Place(admin, "PREFIX", "eu:", "default")
		c.Crash("west-1")
		c.Crash("west-2")

		file, _ := backuptest.Take(c, "east-2")
		if admin.Do("PHONON.STATUS").Field("last_backup").Int == 0 {
			t.Error("the backup does not count as complete")
		}
		to := clustertest.New(t, clustertest.Region{Name: "solo", Nodes: 1})
		defer to.Close()
		to.StartAll()
		mustRestore(to, "solo-1", file)
		fresh := to.Client("solo-1")
		defer fresh.Close()
		to.CheckFilled(fresh, keys)
		if next := fresh.Do("LOCK.ACQUIRE", "eu:lock", "me", "1").Elems[0].Int; next <= token {
			t.Errorf("token %d is not above the omitted group's %d", next, token)
		}
	}, twoByTwo...)
}

func TestPartialBackupSaysWhatItLacks(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ down, via, has, lacks string }{
		{down: "west", via: "east-1", has: "other", lacks: `group west (keys with the prefix "eu:")`},
		{down: "east", via: "west-1", has: "eu:1", lacks: "group east (keys that match no placement rule)"}, // the system group is down too
	} {
		clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
			admin := c.Client(tt.via)
			defer admin.Close()
			c.WaitLevel(admin)
			c.Place(admin, "PREFIX", "eu:", "west")
			admin.MustRun("SET eu:1 x", "SET other x", "ACL SETUSER app on >pw")
			c.Crash(tt.down + "-1")
			c.Crash(tt.down + "-2")

			j, done := backuptest.Job(c, tt.via)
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
			if got := backuptest.Keys(t, file.Bytes()); !maps.Equal(got, map[string]int{tt.has: 1}) {
				t.Errorf("keys = %v, want %s", got, tt.has)
			}
			s, err = j.Verify(t.Context(), bytes.NewReader(file.Bytes()))
			if err != nil || s.Lacks() != tt.lacks || s.Users != 1 || s.Token == 0 || (len(s.Warnings) > 0) != (tt.down == "east") {
				t.Errorf("Verify = %+v, %v", s, err)
			}

			c.Start(tt.down + "-1")
			c.Start(tt.down + "-2")
			c.WaitReady(c.Names()...)
			_, pending, err := j.Replace(t.Context(), bytes.NewReader(file.Bytes()), "", false, backup.Unsaved)
			if pending || err == nil || !strings.Contains(err.Error(), tt.lacks) {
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
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.Fill(admin, 80_000)
		if s, err := backuptest.Save(c, "east-1", slowWriter{}); err != nil || len(s.Groups) != 2 || s.TookMs < 100_000 {
			t.Errorf("backup = %+v, %v; want both groups after well over a minute", s, err)
		}
	}, clustertest.Region{Name: "east", Nodes: 1}, clustertest.Region{Name: "west", Nodes: 1})
}

func mustRestore(c *clustertest.Cluster, via string, file []byte) backup.Restored {
	c.T().Helper()
	j, done := backuptest.Job(c, via)
	defer done()
	r, _, err := j.Restore(c.T().Context(), bytes.NewReader(file))
	if err != nil {
		c.T().Fatal(err)
	}
	return r
}

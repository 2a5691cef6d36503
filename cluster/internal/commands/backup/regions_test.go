package backup_test

import (
	"bytes"
	"context"
	"net"
	"slices"
	"sync"
	"testing"

	"phonond/client"
	"phonond/cluster/test/backuptest"
	"phonond/cluster/test/clustertest"
	"phonond/cmd/phononctl/backup"
)

// hookedConn calls a function before it sends a request that has a word.
type hookedConn struct {
	net.Conn
	word string
	hook func()
}

func (c hookedConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("\r\n"+c.word+"\r\n")) {
		c.hook()
	}
	return c.Conn.Write(p)
}

// TestBackupAndRestoreVisitEachGroupOnce changes the regions so that they differ from the groups. It covers the two
// operations in which phononctl lists the groups itself: a backup without PHONON.BACKUP BEGIN, as of an older
// release, and a restore in place.
func TestBackupAndRestoreVisitEachGroupOnce(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.WaitLevel(admin)
		c.Place(admin, "PREFIX", "west:", "west")
		admin.MustRun("SET east:1 x", "SET west:1 x", "ACL SETUSER saver on >pw ~* +@all -phonon.backup|begin")
		meanwhile := func() {} // runs when the backup asks whether keys are moving
		saver, err := client.New(client.Config{
			Addrs: []string{c.Addr("east-1")}, Username: "saver", Password: "pw",
			Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
				conn, err := c.Net.Host("client", "").Dial(ctx, addr)
				return hookedConn{conn, "PHONON.PLACE", func() { meanwhile() }}, err
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer saver.Close()
		check := func(when string, groups ...string) { // each of the groups has one key
			t.Helper()
			var file bytes.Buffer
			s, err := (&backup.Job{Client: backup.ClientOf(saver)}).Create(t.Context(), &file)
			var saved []string
			for _, g := range s.Groups {
				saved = append(saved, g.Group.Group)
			}
			if err != nil || !slices.Equal(saved, groups) || s.Keys() != int64(len(groups)) {
				t.Errorf("%s: the backup has %d keys of the groups %q (%v), want one each of %q", when, s.Keys(), saved, err, groups)
			}

			whole, _ := backuptest.Take(c, "east-1")
			j, done := backuptest.Job(c, "east-1")
			defer done()
			r, _, err := j.Replace(t.Context(), bytes.NewReader(whole), "", false, backup.Unsaved)
			if err != nil || len(r.Places) != len(groups) || slices.ContainsFunc(r.Places, func(p backup.Place) bool {
				return p.Deleted != 1 || p.Stored != 1
			}) {
				t.Errorf("%s: the restore in place reports %+v (%v), want one key replaced in each of %q", when, r.Places, err, groups)
			}
		}

		c.ChangeRegions(admin, "WITNESS", "far")
		check("with a witness that never had a group", "east", "west")
		c.ChangeRegions(admin, "REMOVE", "far")

		meanwhile = sync.OnceFunc(func() {
			c.ChangeRegions(admin, "ADD", "north")
			c.Wait("a leader of the new group", func() bool { return c.Leader("north") != "" })
			admin.MustRun("SET north:1 x")
			c.Place(admin, "PREFIX", "north:", "north")
		})
		check("with a region that gets keys as the backup begins", "east", "west", "north")

		c.ChangeRegions(admin, "REMOVE", "north")
		check("with a removed region whose group has keys", "east", "west", "north")

		c.ChangeRegions(admin, "WITNESS", "west", "FORCE")
		check("with a witness whose group has keys", "east", "west", "north")
	}, clustertest.Region{Name: "east", Nodes: 3}, clustertest.Region{Name: "west", Nodes: 1})
}

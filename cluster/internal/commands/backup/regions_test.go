package backup_test

import (
	"bytes"
	"slices"
	"testing"

	"phonond/cluster/test/backuptest"
	"phonond/cluster/test/clustertest"
	"phonond/cmd/phononctl/backup"
)

// TestBackupAndRestoreVisitEachGroupOnce changes the regions so that they differ from the groups.
// For a restore in place, phononctl derives the groups from the regions.
func TestBackupAndRestoreVisitEachGroupOnce(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.WaitLevel(admin)
		c.Place(admin, "PREFIX", "west:", "west")
		admin.MustRun("SET east:1 x", "SET west:1 x")
		check := func(when string, groups ...string) { // each of the groups has one key
			t.Helper()
			j, done := backuptest.Job(c, "east-1")
			defer done()
			var file bytes.Buffer
			s, err := j.Create(t.Context(), &file)
			var saved []string
			for _, g := range s.Groups {
				saved = append(saved, g.Group.Group)
			}
			if err != nil || !slices.Equal(saved, groups) || s.Keys() != int64(len(groups)) {
				t.Errorf("%s: the backup has %d keys of the groups %q (%v), want one each of %q", when, s.Keys(), saved, err, groups)
			}

			r, _, err := j.Replace(t.Context(), bytes.NewReader(file.Bytes()), "", false, backup.Unsaved)
			if err != nil || len(r.Places) != len(groups) || slices.ContainsFunc(r.Places, func(p backup.Place) bool {
				return p.Deleted != 1 || p.Stored != 1
			}) {
				t.Errorf("%s: the restore in place reports %+v (%v), want one key replaced in each of %q", when, r.Places, err, groups)
			}
		}

		c.ChangeRegions(admin, "WITNESS", "far")
		check("with a witness that never had a group", "east", "west")
		c.ChangeRegions(admin, "REMOVE", "far")

		c.ChangeRegions(admin, "ADD", "north")
		c.Wait("a leader of the new group", func() bool { return c.Leader("north") != "" })
		admin.MustRun("SET north:1 x")
		c.Place(admin, "PREFIX", "north:", "north")
		check("with an added region", "east", "west", "north")

		c.ChangeRegions(admin, "REMOVE", "north")
		check("with a removed region whose group has keys", "east", "west", "north")

		c.ChangeRegions(admin, "WITNESS", "west", "FORCE")
		check("with a witness whose group has keys", "east", "west", "north")
	}, clustertest.Region{Name: "east", Nodes: 3}, clustertest.Region{Name: "west", Nodes: 1})
}

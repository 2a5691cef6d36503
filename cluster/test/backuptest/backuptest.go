// Package backuptest takes backups of a cluster of package clustertest, with the code of phononctl. It is a package of
// its own so that other users of clustertest do not depend on that code. Only tests use it.
package backuptest

import (
	"bytes"
	"context"
	"io"
	"testing"

	"phonond/cluster/test/clustertest"
	"phonond/cmd/phononctl/backup"
	"phonond/fsm"
	"phonond/scripts/harness/backupdiff"
)

// Job returns a backup job that is connected to a node, as phononctl creates it.
func Job(c *clustertest.Cluster, to string) (j *backup.Job, done func()) {
	c.T().Helper()
	cl, err := c.Operator(to, 0)
	if err != nil {
		c.T().Fatal(err)
	}
	return &backup.Job{Client: backup.ClientOf(cl)}, func() { cl.Close() }
}

// Save writes a backup to w through a node.
func Save(c *clustertest.Cluster, via string, w io.Writer) (backup.Summary, error) {
	j, done := Job(c, via)
	defer done()
	s, err := j.Create(context.Background(), w)
	if err == nil {
		err = j.Done(context.Background(), s)
	}
	return s, err
}

// Take creates a backup through a node, and returns the file and its parsed content.
func Take(c *clustertest.Cluster, via string) (file []byte, has *backupdiff.Content) {
	c.T().Helper()
	var b bytes.Buffer
	if _, err := Save(c, via, &b); err != nil {
		c.T().Fatal(err)
	}
	has, err := backupdiff.Read(bytes.NewReader(b.Bytes()))
	if err != nil {
		c.T().Fatal(err)
	}
	return b.Bytes(), has
}

// Keys counts how often each key occurs in a backup.
func Keys(t *testing.T, file []byte) map[string]int {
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

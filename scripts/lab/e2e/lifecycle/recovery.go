//go:build unix

package lifecycle

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"phonond/scripts/harness/backupdiff"
	"phonond/scripts/harness/proctest"
)

// topologies are the shapes of the clusters into which backups are restored, in rotation.
var topologies = [][]proctest.Region{{{Name: "b", Nodes: 1}}, {{Name: "x", Nodes: 1}, {Name: "y", Nodes: 1}}}

// backup takes a backup of the cluster, and reads it.
func (l *scenario) backup(ctx context.Context, file string, addrs ...string) (*backupdiff.Content, error) {
	// Retry: a backup fails while a node is leaving.
	if err := proctest.Until(ctx, func() error { return l.ctlTo(ctx, addrs, "backup", file) }); err != nil {
		return nil, err
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return backupdiff.Read(f)
}

// verifyRestore restores a backup of the cluster into a new one, and compares the two.
func (l *scenario) verifyRestore(ctx context.Context) error {
	has, err := l.backup(ctx, filepath.Join(l.dir, "proof"), l.addrs()...)
	if err != nil {
		return err
	}
	if has.Token < l.token {
		return fmt.Errorf("the highest fencing token decreased to %d from %d", has.Token, l.token)
	}
	l.token = has.Token
	l.restores++
	o := proctest.Options{Program: l.c.Nodes()[0].Program, Regions: topologies[l.restores%len(topologies)]}
	return proctest.With(ctx, o, func(to *proctest.Cluster) error {
		addr := to.Nodes()[0].RESP
		if err := proctest.Until(ctx, func() error {
			err := l.ctlTo(ctx, []string{addr}, "restore", filepath.Join(l.dir, "proof"))
			if proctest.DidPart(err) { // it skips the rules for regions that this cluster lacks
				return nil
			}
			return err
		}); err != nil {
			return err
		}
		restored, err := l.backup(ctx, filepath.Join(l.dir, "restored"), addr)
		if err != nil {
			return err
		}
		return has.Check(restored)
	})
}

// addrs returns the client addresses of the running nodes.
func (l *scenario) addrs() (list []string) {
	for _, n := range l.c.Nodes() {
		if n.Running() {
			list = append(list, n.RESP)
		}
	}
	return list
}

// ctl runs phononctl against the running nodes.
func (l *scenario) ctl(ctx context.Context, args ...string) error {
	return l.ctlTo(ctx, l.addrs(), args...)
}

func (l *scenario) ctlTo(ctx context.Context, addrs []string, args ...string) error {
	cmd := exec.CommandContext(ctx, l.phononctl, append([]string{"--addr", strings.Join(addrs, ",")}, args...)...)
	cmd.Dir = l.dir
	return proctest.Run(cmd)
}

// placeKeys changes a placement rule, and waits for the migration to finish.
func (l *scenario) placeKeys(ctx context.Context, args ...string) error {
	if err := l.ctl(ctx, append([]string{"place"}, args...)...); err != nil {
		return err
	}
	return proctest.Until(ctx, func() error {
		v, err := l.c.Nodes()[0].Call("PHONON.PLACE", "LIST")
		if moved := v.Field("moved_percent").Int; err == nil && moved < 100 {
			err = fmt.Errorf("%d %% of the keys have moved", moved)
		}
		return err
	})
}

// disasterSteps are the steps that may lose acknowledged writes, and so run without clients.
func (l *scenario) disasterSteps() []step {
	return []step{
		{"two of three nodes are lost for good", l.loseQuorum}, {"the lost nodes are back", l.c.Start},
		{"two of three nodes are lost again", l.loseQuorum}, {"the lost nodes are back again", l.c.Start},
		{"FLUSHALL is undone by a restore", l.flushAndRestore},
	}
}

// loseQuorum kills all nodes but one, and recovers every group from the survivor.
func (l *scenario) loseQuorum(ctx context.Context) error {
	nodes := l.c.Nodes()
	groups, err := nodes[0].Groups()
	if err != nil {
		return err
	}
	if err := l.c.Kill(nodes[1:]...); err != nil {
		return err
	}
	if err := proctest.Until(ctx, func() error { // if the survivor was a leader, wait until it steps down
		now, err := nodes[0].Groups()
		for _, g := range now {
			if g.Leader != "" {
				return fmt.Errorf("group %s still has a leader", g.Name)
			}
		}
		return err
	}); err != nil {
		return err
	}
	for _, g := range groups { // the system group is listed first, and so recovered first
		if err := proctest.Until(ctx, func() error {
			err := l.ctl(ctx, "recover", g.Name, "--yes")
			if err != nil && strings.Contains(err.Error(), "has a leader") { // an earlier attempt succeeded after it had reported an error
				return nil
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// flushAndRestore deletes all keys, and restores them in place.
func (l *scenario) flushAndRestore(ctx context.Context) error {
	file := filepath.Join(l.dir, "before")
	has, err := l.backup(ctx, file, l.addrs()...)
	if err != nil {
		return err
	}
	for _, command := range [][]string{{"FLUSHALL"}, {"SET", "key:1", "a new value"}, {"SET", "other", "a new key"}} {
		if _, err := l.c.Nodes()[0].Call(command...); err != nil {
			return err
		}
	}
	if err := l.ctl(ctx, "restore", "--replace", file); err != nil {
		return err
	}
	now, err := l.backup(ctx, filepath.Join(l.dir, "after"), l.addrs()...)
	if err != nil {
		return err
	}
	return has.Check(now)
}

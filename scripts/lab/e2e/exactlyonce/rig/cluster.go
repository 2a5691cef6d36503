//go:build unix

package rig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// Region is the only region, and the name of the group that has the data.
const Region = "lab"

// startCluster starts three nodes, and waits until they use their latest features.
func (r *Rig) startCluster(ctx context.Context) (*proctest.Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, proctest.Timeout)
	defer cancel()
	dir, err := os.MkdirTemp(r.Dir, "cluster-")
	if err != nil {
		return nil, err
	}
	c, err := proctest.Start(ctx, proctest.Options{
		Program: r.Server,
		Dir:     dir,
		Regions: []proctest.Region{{Name: Region, Nodes: 3}},
	})
	if err != nil {
		return nil, err
	}
	if err := proctest.Parallel(3, func(i int) error { return c.Nodes()[i].AwaitLatestFeatures(ctx) }); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// Call sends a command to a running node.
func (t *Trial) Call(args ...string) (resp.Value, error) {
	nodes := t.Cluster.Nodes()
	return nodes[max(0, slices.IndexFunc(nodes, (*proctest.Node).Running))].Call(args...)
}

// Phononctl runs a command against the first node, and returns its output.
func (t *Trial) Phononctl(ctx context.Context, args ...string) (string, error) {
	return Phononctl(ctx, t.Ctl, t.Cluster.Nodes()[0], args...)
}

// Phononctl runs a command of the given program against a node, and returns its output.
func Phononctl(ctx context.Context, program string, n *proctest.Node, args ...string) (string, error) {
	common := []string{"--config", "none", "--addr", n.Addr()}
	out, err := exec.CommandContext(ctx, program, append(common, args...)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("phononctl %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), err
}

// RebuildCluster replaces the trial's own cluster with an empty one at the same addresses.
func (t *Trial) RebuildCluster(ctx context.Context) error {
	err := t.Cluster.Close()
	for _, n := range t.Cluster.Nodes() {
		err = errors.Join(err, os.RemoveAll(n.DataDir))
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, proctest.Timeout)
	defer cancel()
	return t.Cluster.Start(ctx)
}

// RecoverCluster recovers the trial's own cluster from its only running node. It returns the time after which the
// group with the data may have lost writes.
func (t *Trial) RecoverCluster(ctx context.Context, survivor *proctest.Node) (since time.Time, _ error) {
	for _, group := range []string{"system", Region} {
		if err := t.Await(ctx, func() error {
			at, err := survivor.Recover(group)
			if !at.IsZero() {
				since = at
			}
			return err
		}); err != nil {
			return since, err
		}
	}
	return since, nil
}

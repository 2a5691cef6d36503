//go:build unix

// Package lifecycle takes a cluster of real processes through an operator's membership changes while clients
// hold locks and references: a lost disk, growth from three nodes to five, replacement of the original nodes,
// shrinking to three, and a move to another region. Without clients, it then recovers twice from quorum loss
// and once from FLUSHALL. After each step it restores a backup into a new cluster, and compares the two.
//
// It fails if a key differs, an acknowledged write is lost, two clients hold a lock at the same time, a fencing
// token does not increase, or a plain Redis client gets an error. "make life" runs it.
package lifecycle

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"time"

	"phonond/scripts/harness/proctest"
)

// stepTime is how long one step may take.
const stepTime = 3 * time.Minute

// joiners are the nodes that join during the scenario, in order.
var joiners = []struct{ id, region string }{
	{"a-4", "a"}, {"a-5", "a"}, {"a-6", "a"}, {"a-7", "a"}, {"a-8", "a"}, {"b-1", "b"}, {"b-2", "b"}, {"b-3", "b"},
}

// Run runs the subcommand "life" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("life", flag.ContinueOnError)
	keys := fs.Int("keys", 100_000, "number of `keys` to preload")
	worst := fs.Bool("worst", false, "run only the disaster steps: quorum loss and FLUSHALL")
	store := fs.String("store", "bolt", "the log `store`: bolt or wal")
	if err := fs.Parse(args); err != nil {
		return err
	}
	o := proctest.Options{Regions: []proctest.Region{{Name: "a", Nodes: 3}}, Config: "log_store: " + *store + "\n"}
	return proctest.With(ctx, o, func(c *proctest.Cluster) error {
		l := &scenario{ctx: ctx, c: c, dir: c.Dir()}
		return l.run(*keys, *worst)
	})
}

// scenario is the cluster and its clients.
type scenario struct {
	ctx       context.Context
	c         *proctest.Cluster
	dir       string
	phononctl string
	w         *workers
	spare     []*proctest.Node // nodes that have not joined yet
	token     uint64           // the highest fencing token in the last backup
	restores  int              // number of backups that were restored and compared
}

// step is one operation of the scenario.
type step struct {
	what string
	do   func(context.Context) error
}

func (l *scenario) run(keys int, worst bool) (err error) {
	l.phononctl, err = proctest.BuildPhononctl(l.ctx, l.dir)
	if err != nil {
		return err
	}
	first := slices.Clone(l.c.Nodes())
	for _, n := range joiners {
		n, err := l.c.Add(n.id, n.region)
		if err != nil {
			return err
		}
		l.spare = append(l.spare, n)
		l.c.Forget(n)
	}
	addrs := proctest.Addrs(slices.Concat(first, l.spare))
	if err := first[0].Fill(keys, func(i int) (name, value string) {
		return fmt.Sprint("key:", i), "some value"
	}); err != nil {
		return err
	}
	if err := l.runStep(step{what: "all nodes support the newest features", do: first[0].AwaitLatestFeatures}); err != nil {
		return err
	}
	if !worst {
		if err := l.runWithClients(append(l.nodeSteps(first), l.regionSteps()...), addrs); err != nil {
			return err
		}
	}
	for _, s := range l.disasterSteps() {
		if err := l.runStep(s); err != nil {
			return err
		}
	}
	fmt.Printf("%d backups were restored into new clusters, without a difference; the last fencing token was %d\n", l.restores, l.token)
	return nil
}

// runWithClients runs steps under load. addrs lists all present and future nodes.
func (l *scenario) runWithClients(steps []step, addrs []string) (err error) {
	l.w, err = start(l.ctx, addrs)
	if err != nil {
		return err
	}
	for _, s := range steps {
		if err := l.runStep(s); err != nil {
			return errors.Join(err, l.w.end())
		}
	}
	if err := l.w.end(); err != nil {
		return err
	}
	fmt.Println(l.w.summary())
	for _, n := range l.c.Nodes() {
		if err := l.w.check(l.ctx, n.RESP); err != nil {
			return fmt.Errorf("node %s: %w", n.ID, err)
		}
	}
	l.w = nil
	return nil
}

// nodeSteps are the steps that change the nodes of a region.
func (l *scenario) nodeSteps(first []*proctest.Node) []step {
	steps := []step{
		{"a disk is lost and replaced", func(ctx context.Context) error { return l.loseDisk(ctx, first[1]) }},
		{"a fourth node joins", l.join}, {"a fifth node joins", l.join},
	}
	for _, old := range first {
		steps = append(steps, step{
			what: "node " + old.ID + " is replaced",
			do: func(ctx context.Context) error {
				if err := l.join(ctx); err != nil {
					return err
				}
				return l.leave(ctx, old)
			},
		})
	}
	for range 2 {
		steps = append(steps, step{
			what: "a node is removed",
			do:   func(ctx context.Context) error { return l.leave(ctx, l.c.Nodes()[0]) },
		})
	}
	return steps
}

// runStep runs a step, prints its duration and the longest client stall, and verifies that a backup can be
// restored.
func (l *scenario) runStep(s step) error {
	ctx, cancel := context.WithTimeout(l.ctx, stepTime)
	defer cancel()
	if l.w != nil {
		l.w.pause()
	}
	began := time.Now()
	err := s.do(ctx)
	took := time.Since(began)
	if err == nil && l.w != nil {
		err = l.w.awaitProgress(ctx)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.what, err)
	}
	line := fmt.Sprintf("%-40s %6.1f s", s.what, took.Seconds())
	if l.w != nil {
		line += fmt.Sprintf("   longest pause of a client %v", l.w.pause())
	}
	fmt.Println(line)
	proof, done := context.WithTimeout(l.ctx, stepTime)
	defer done()
	if err := l.verifyRestore(proof); err != nil {
		return fmt.Errorf("restore a backup after step %q: %w", s.what, err)
	}
	return nil
}

func (l *scenario) loseDisk(ctx context.Context, n *proctest.Node) error {
	l.w.killing.Store(true)
	defer l.w.killing.Store(false)
	if err := n.Kill(); err != nil {
		return err
	}
	if err := os.RemoveAll(n.DataDir); err != nil {
		return err
	}
	return n.StartAndWait(ctx)
}

func (l *scenario) join(ctx context.Context) error {
	n, err := l.c.Add(l.spare[0].ID, l.spare[0].Region)
	if err != nil {
		return err
	}
	n.RESP = l.spare[0].RESP // reuse a spare client address, which the clients already have in their configuration
	l.spare = l.spare[1:]
	if err := n.Configure(n.ID, n.Region, ""); err != nil {
		return err
	}
	return n.StartAndWait(ctx)
}

// leave removes a node from the cluster.
func (l *scenario) leave(ctx context.Context, n *proctest.Node) error {
	if err := l.ctl(ctx, "node", "leave", n.ID); err != nil {
		return err
	}
	return l.awaitExit(ctx, n)
}

// awaitExit waits for a removed node to exit.
func (l *scenario) awaitExit(ctx context.Context, n *proctest.Node) error {
	if code, err := n.Exit(ctx); err != nil || code == 0 {
		return fmt.Errorf("node %s exited with code %d (%v)\n%s", n.ID, code, err, n.Log())
	}
	l.c.Forget(n)
	return nil
}

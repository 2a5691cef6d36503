// Package upgrade runs a rolling upgrade to the current version, under load, from each release that runs beside it.
// Nodes of both versions lead each group in turn, and execute commands of all kinds. One upgrade is held open, so that
// a node can be downgraded after all are upgraded. The clusters have 3, 2+2 and 2+2+1 nodes, the last with a witness.
//
// In the end all replicas must have equal digests, no acknowledged write may be missing, and Go caches must
// have stored each event exactly once. Reads must be strictly serializable, including those of everywhere keys.
// The current phononctl takes backups before, during and after the upgrade, and each is restored into a new cluster
// and checked there.
//
// After each restart, the current phononctl must tell the truth about the upgrade through every node. The cluster
// has a mirror in a Redis that also holds another program's keys. It must need no confirmation, never lack a copy, and
// leave those keys alone.
//
// Finally, nodes of the current version and of a release that is too old must refuse each other, and do no harm.
//
// The releases are built from git history. "make upgrade" runs it.
package upgrade

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"phonond/scripts/harness/collections"
	"phonond/scripts/harness/proctest"
)

// Run runs the subcommand "upgrade" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("upgrade", flag.ContinueOnError)
	from := fs.String("from", strings.Join(proctest.Peers(), ","),
		"comma-separated `releases` or commits to upgrade from")
	program := fs.String("program", "", "prebuilt `binary` of the old release; default: build it from git")
	only := fs.String("topology", "", "upgrade only the cluster with these `nodes`: 3, 2+2 or 2+2+1")
	short := fs.Bool("short", false, "upgrade only three nodes, and only from the last release; overrides -from and -topology")
	tooOld := fs.String("too-old", "", "prebuilt `binary` of release "+refusedRelease+"; default: build it from git")
	timeout := fs.Duration("patience", 15*time.Minute, "timeout for the upgrades from one release, excluding builds")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if releases := proctest.Peers(); *short {
		*from, *only = releases[len(releases)-1], "3"
	}
	selected, err := selectTopologies(*only)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "phonond-upgrade-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	build := func(commit string) (string, error) {
		if *program != "" {
			return *program, nil
		}
		return buildCommit(ctx, commit, filepath.Join(dir, "from", commit))
	}
	commits := strings.Split(*from, ",")
	if *program != "" {
		commits = []string{*program}
	}
	current, err := proctest.Build(ctx, dir)
	if err != nil {
		return err
	}
	ctl, err := proctest.BuildPhononctl(ctx, dir)
	if err != nil {
		return err
	}
	for _, commit := range commits {
		old, err := build(commit)
		if err != nil {
			return err
		}
		began := time.Now()
		b := binaries{from: old, to: current, ctl: ctl}
		if err := upgradeFrom(ctx, b, selected, *timeout); err != nil {
			return fmt.Errorf("from %s: %w", commit, err)
		}
		fmt.Printf("from %s: passed in %v\n", commit, time.Since(began).Round(time.Second))
	}
	if *short {
		return nil
	}
	if *tooOld == "" {
		if *tooOld, err = buildCommit(ctx, refusedRelease, filepath.Join(dir, "too-old")); err != nil {
			return err
		}
	}
	if err := checkRefusals(ctx, *tooOld, current); err != nil {
		return fmt.Errorf("beside %s: %w", refusedRelease, err)
	}
	return nil
}

// upgradeFrom upgrades one cluster of each topology.
func upgradeFrom(ctx context.Context, b binaries, topologies []topology, timeout time.Duration) error {
	commands, err := transcripts()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for i, t := range topologies {
		r := &rolling{
			binaries:    b,
			topology:    t,
			commands:    commands,
			collections: collections.New("{resized}:", uint64(i)),
		}
		if err := r.run(ctx); err != nil {
			return fmt.Errorf("%s nodes: %w", t.name, err)
		}
	}
	return nil
}

// run starts a cluster of the old release with a mirror, and upgrades it.
func (r *rolling) run(ctx context.Context) (err error) {
	if r.mirror, err = startMirror(ctx, r.topology); err != nil {
		return err
	}
	defer r.mirror.close()
	o := proctest.Options{Program: r.from, Regions: r.topology.regions, Config: r.topology.config() + r.mirror.config()}
	return proctest.With(ctx, o, func(c *proctest.Cluster) error {
		r.cluster = c
		return r.upgradeWithMirror(ctx)
	})
}

// buildCommit builds phonond from a release or a commit.
func buildCommit(ctx context.Context, commit, dir string) (string, error) {
	if err := proctest.Export(ctx, commit, dir); err != nil {
		return "", fmt.Errorf("%w; use -program and -too-old to pass existing builds", err)
	}
	program := filepath.Join(dir, "phonond")
	return program, proctest.BuildFrom(ctx, dir, "./cmd/phonond", program)
}

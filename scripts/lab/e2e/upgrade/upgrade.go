// Package upgrade runs a rolling upgrade from each release to the current version, under load. Nodes of both
// versions lead each group in turn, and execute commands of all kinds. One upgrade is held open, so that a node
// can be downgraded after all are upgraded.
//
// In the end all replicas must have equal digests, no acknowledged write may be missing, and Go caches must
// have stored each event exactly once. Reads through upgraded nodes must be strictly serializable, including
// those of everywhere keys. The releases are built from git history. "make upgrade" runs it.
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
	from := fs.String("from", strings.Join(proctest.Releases(), ","), "comma-separated `releases` or commits to upgrade from; -program and -golden use only the first")
	program := fs.String("program", "", "prebuilt `binary` of the old release; default: build it from git")
	golden := fs.String("golden", "", "only write the old release's golden data to `NAME`.tar.gz and NAME.txt")
	timeout := fs.Duration("patience", 15*time.Minute, "timeout for the upgrades from one release, excluding builds")
	if err := fs.Parse(args); err != nil {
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
	if *golden != "" {
		old, err := build(commits[0])
		if err != nil {
			return err
		}
		return makeGolden(ctx, old, dir, *golden)
	}
	if *program != "" {
		commits = []string{*program}
	}
	current, err := proctest.Build(ctx, dir)
	if err != nil {
		return err
	}
	for _, commit := range commits {
		old, err := build(commit)
		if err != nil {
			return err
		}
		began := time.Now()
		if err := upgradeFrom(ctx, old, current, *timeout); err != nil {
			return fmt.Errorf("from %s: %w", commit, err)
		}
		fmt.Printf("from %s: passed in %v\n", commit, time.Since(began).Round(time.Second))
	}
	return nil
}

// upgradeFrom upgrades two clusters: one with PHONON.UPGRADE HOLD, and one that finishes automatically.
func upgradeFrom(ctx context.Context, old, current string, timeout time.Duration) error {
	commands, err := transcripts()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	// With a single region all keys are in one group, so that commands on several keys can be
	// executed.
	for i, regions := range [][]proctest.Region{{{Name: "east", Nodes: 3}}, {{Name: "east", Nodes: 2}, {Name: "west", Nodes: 2}}} {
		r := &rolling{from: old, to: current, commands: commands, collections: collections.New("{resized}:", uint64(i)), hold: i == 0}
		o := proctest.Options{Program: old, Regions: regions, Config: settings}
		if err := proctest.With(ctx, o, func(c *proctest.Cluster) error { r.cluster = c; return r.upgrade(ctx) }); err != nil {
			return fmt.Errorf("%v: %w", regions, err)
		}
	}
	return nil
}

// buildCommit builds phonond from a release or a commit.
func buildCommit(ctx context.Context, commit, dir string) (string, error) {
	if err := proctest.Export(ctx, commit, dir); err != nil {
		return "", fmt.Errorf("%w; use -program to pass an existing build", err)
	}
	program := filepath.Join(dir, "phonond")
	return program, proctest.BuildFrom(ctx, dir, "./cmd/phonond", program)
}

// Package upgrade runs clusters of the released version and upgrades them to the current one, as an
// operator does: one node after the other, while clients write. Nodes of both versions lead each
// group in turn, and execute commands of all kinds. One upgrade is held open, so that a node can still go back to the released
// version when all are upgraded. In the end the digests of all replicas must be
// equal, and no acknowledged write may be missing. The released version is built from the history
// of the repository. "make upgrade" runs it.
package upgrade

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"phonond/scripts/lab/proctest"
)

// release is the commit of the released version.
const release = "64484a1"

// Run runs the program with the arguments of the command line.
func Run(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("upgrade", flag.ContinueOnError)
	commit := fs.String("from", release, "the `commit` that nodes are upgraded from")
	program := fs.String("program", "", "the `file` built from it; default: it is built")
	golden := fs.String("golden", "", "make the released version's data for the tests, as `NAME`.tar.gz and NAME.txt, and do nothing else")
	patience := fs.Duration("patience", 15*time.Minute, "how long all of it may take when the programs are built")
	if err := fs.Parse(args); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "phonond-upgrade-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if *program == "" {
		if *program, err = buildCommit(ctx, *commit, filepath.Join(dir, "from")); err != nil {
			return err
		}
	}
	if *golden != "" {
		return makeGolden(ctx, *program, dir, *golden)
	}
	present, err := proctest.Build(ctx, dir)
	if err != nil {
		return err
	}
	commands, err := transcripts()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, *patience)
	defer cancel()
	// With a single region all keys are in one group, so that commands on several keys can be
	// executed.
	// The upgrade of the first cluster is held open, that of the second one ends by itself.
	for i, regions := range [][]proctest.Region{{{Name: "east", Nodes: 3}}, {{Name: "east", Nodes: 2}, {Name: "west", Nodes: 2}}} {
		r := &rolling{from: *program, to: present, commands: commands, hold: i == 0}
		if err := r.run(ctx, filepath.Join(dir, fmt.Sprint(i)), regions); err != nil {
			return fmt.Errorf("%v: %w", regions, err)
		}
	}
	return nil
}

// buildCommit builds phonond from a commit.
func buildCommit(ctx context.Context, commit, dir string) (string, error) {
	if err := proctest.Export(ctx, commit, dir); err != nil {
		return "", fmt.Errorf("%w; -program names an existing build", err)
	}
	program := filepath.Join(dir, "phonond")
	return program, proctest.BuildFrom(ctx, dir, "./cmd/phonond", program)
}

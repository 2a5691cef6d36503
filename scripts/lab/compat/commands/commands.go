// Package commands is a differential test against a real redis-server 7.0: it compares replies, including their
// types and order, in RESP2 and RESP3. It sends the same commands to the redis-server, to a one-node phonond,
// and to two-region clusters through a node of the second region. The commands come from recordings of phonon
// clients, fsm's transcripts, a third-party table of cases, and a seeded random generator, with several
// connections where that matters.
//
// Package knowndiffs lists the accepted differences. Any other one fails the run, and is printed with a shrunk
// sequence of commands that reproduces it. "make compat" runs it.
package commands

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"phonond/scripts/harness/proctest"
)

// options holds the command-line flags.
type options struct {
	n       int    // the number of random commands
	seed    uint64 // seed from which all random command sequences (sessions) are generated
	session int    // number of the only random command sequence to run; -1 runs all
	only    string // run only this kind of random session, or "cts", "recorded" or "transcripts"
	addrs   []string
	vectors string
	cts     string
	script  string // directory of the state machine's test transcripts
	self    bool
	most    int            // maximum number of differences to print
	without *regexp.Regexp // the names of commands that are left out
}

var errDiffers = errors.New("replies differ")

func parseFlags(args []string) (o options, err error) {
	fs := flag.NewFlagSet("compat", flag.ContinueOnError)
	fs.IntVar(&o.n, "n", 500_000, "number of random commands")
	fs.Uint64Var(&o.seed, "seed", 1, "seed of the random commands")
	fs.IntVar(&o.session, "session", -1, "run only this `session` of the seed")
	fs.StringVar(&o.only, "only", "", "run only this `kind`: cts, recorded, transcripts, crossslot, commands, "+kindNames())
	fs.StringVar(&o.vectors, "vectors", os.Getenv("PHONOND_VECTORS"), "`directory` with phonon-*.jsonl and cts.json")
	fs.StringVar(&o.cts, "cts", "", "`file` with the table of cases; default cts.json in -vectors")
	fs.StringVar(&o.script, "transcripts", "fsm/testdata", "`directory` with transcripts")
	fs.BoolVar(&o.self, "self", false, "compare two redis-servers, to validate the comparison itself")
	fs.IntVar(&o.most, "most", 20, "how many kinds of differences are shown")
	without := fs.String("without", "^$", "omit generated commands whose name matches this `pattern`")
	addrs := fs.String("addr", "",
		"compare the servers at these comma-separated `addresses` instead of starting phonond; deletes all their data")
	if err := fs.Parse(args); err != nil {
		return o, err
	}
	o.without, err = regexp.Compile(*without)
	if err != nil {
		return o, fmt.Errorf("%w: -without: %w", proctest.ErrUsage, err)
	}
	if *addrs != "" {
		o.addrs = strings.Split(*addrs, ",")
	}
	if o.cts == "" && o.vectors != "" {
		o.cts = filepath.Join(o.vectors, "cts.json")
	}
	if fs.NArg() > 0 || o.n < 0 || o.most < 1 {
		return o, proctest.ErrUsage
	}
	return o, nil
}

func kindNames() string {
	var names []string
	for _, k := range kinds {
		names = append(names, k.name)
	}
	return strings.Join(names, ", ")
}

// Run runs the subcommand "compat" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	o, err := parseFlags(args)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "phonond-compat-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	l, err := open(ctx, o, dir)
	if l != nil {
		defer l.close()
	}
	if err != nil {
		return err
	}
	r := &report{most: o.most, seen: map[string]int{}, allowed: map[string]int{}}
	for _, part := range []struct {
		name string
		run  func(ctx context.Context, l *harness, o options, r *report) error
	}{
		{"cts", runCases},
		{"recorded", runRecorded},
		{"transcripts", runTranscripts},
		{"crossslot", runCrossSlot},
		{"commands", runCommandInfo},
		{"", runRandom},
	} {
		if o.session >= 0 && part.name != "" || o.only != "" && o.only != part.name && (part.name != "" || !isKind(o.only)) {
			continue
		}
		if err := part.run(ctx, l, o, r); err != nil {
			return err
		}
	}
	return r.finish()
}

func isKind(name string) bool {
	return slices.ContainsFunc(kinds, func(k kind) bool { return k.name == name })
}

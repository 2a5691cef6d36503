package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/pflag"

	"phonond/cluster/shared/bulk"
	"phonond/cmd/internal/infile"
	"phonond/cmd/internal/transfer"
	"phonond/redisproto/errprefix"
)

// redisPassword is the environment variable that holds the Redis password for import and export.
const redisPassword = "PHONONCTL_REDIS_PASSWORD"

// errRedisPassword is returned when the Redis password is missing or wrong.
var errRedisPassword = errors.New("authentication to Redis failed")

// errRedisDenied is returned when the Redis denies a command that the copy needs.
var errRedisDenied = errors.New("the Redis denied a command")

// copyFlags holds the flags of import and export.
type copyFlags struct {
	url, match, state string
	exclude, dbs      []string
	replace, skip     bool
	dryRun, noVerify  bool
	force, partial    bool // --force and --allow-partial, which only import has
	parallel          int
}

const defaultParallel = 8

func (m *copyFlags) flags(fs *pflag.FlagSet) {
	fs.StringVar(&m.match, "match", "", "copy only keys that match a `PATTERN`")
	fs.StringArrayVar(&m.exclude, "exclude", nil, "skip keys that match a `PATTERN`; may be repeated")
	fs.StringArrayVar(&m.dbs, "db", nil,
		"`DATABASE` to copy, or 1:0 to copy database 1 into 0; may be repeated (default: all)")
	fs.BoolVar(&m.replace, "replace", false,
		"overwrite conflicting keys and function libraries, instead of stopping at the first")
	fs.BoolVar(&m.skip, "skip", false, "keep conflicting keys and function libraries in the target")
	fs.BoolVar(&m.dryRun, "dry-run", false, "write nothing; only report what would and would not be copied")
	fs.BoolVar(&m.noVerify, "no-verify", false, "skip the comparison after the copy")
	fs.IntVar(&m.parallel, "parallel", defaultParallel,
		"`NUMBER` of concurrent batches; lower it to reduce the impact on other clients")
	fs.StringVar(&m.state, "state", "",
		"checkpoint `FILE` from which an interrupted copy resumes (default: a file in the current directory, named "+
			"after the Redis or the RDB file)")
}

// copyKeys runs an import or export, as selected by verb.
func (a *app) copyKeys(ctx context.Context, verb string, m *copyFlags) error {
	ctx, stop := interruptible(ctx)
	defer stop()
	o, err := m.options()
	if err != nil {
		return exitCode{code: exitUsage, text: err.Error()}
	}

	// other is the side that is not this cluster: the RDB file or Redis of an import, or the Redis of an export. At
	// first only its name is set. A Redis is contacted further down, once all arguments have been checked.
	var other transfer.Server
	var address redisAddress
	var db string
	if verb == "import" && isFile(m.url) {
		o.File, err = openRDB(ctx, m.url, a.stdin)
		if err == nil {
			defer o.File.Close()
			other.Name = o.File.Name()
			m.url = o.File.Name()
			if o.File.IsPipe() { // a name such as /dev/fd/63 means nothing to the next run
				other.Name = "stdin"
				m.url = infile.Stdin
			}
		}
	} else {
		address, db, err = redisServer(m.url, o.Workers, a.dial)
		other.Name = address.name()
	}
	if err != nil {
		return exitCode{
			code: exitUsage,
			text: map[string]string{"import": "--from: ", "export": "--to: "}[verb] + err.Error(),
		}
	}

	if db != "" && (verb == "export" || o.Databases != nil) {
		return exitCode{code: exitUsage, text: "name databases with --db, not in the URL"}
	}
	if db != "" {
		o.Databases, err = databases([]string{db})
		if err != nil {
			return exitCode{code: exitUsage, text: err.Error()}
		}
	}
	if err := a.checkCopiedDatabases(verb, o.Databases); err != nil {
		return exitCode{code: exitUsage, text: err.Error()}
	}
	if o.State == "" {
		name := strings.NewReplacer(":", "-", "[", "", "]", "").Replace(filepath.Base(other.Name))
		o.State = "phononctl-" + verb + "-" + name + ".json"
	}

	cluster, err := clusterServer(ctx, a, o.Workers)
	if err != nil {
		return err
	}
	show := newProgress(a.stderr)
	o.Log = show.println
	record := &importRecord{a: a, flags: *m, source: other.Name, say: show.println}
	if o.File == nil {
		other, err = address.resolve(ctx, o.Log)
		if err != nil {
			return copyError(err, o, transfer.Report{})
		}
	}

	o.From = cluster
	o.To = other
	if verb == "import" {
		o.From = other
		o.To = cluster
		o.Prepare = record.prepare
		o.CheckCapacity = record.checkEarly
		o.Pacer = bulk.NewPacer(bulk.Loads, bulk.RemoteRate(a.client.Do, "PHONON.IMPORT"))
	}

	c := transfer.New(o)
	done := show.follow(c.Progress)
	r, err := c.Run(ctx)
	done()
	if verb == "import" {
		record.finish(ctx, err)
	}
	// The Redis of an export has answered again by now. In a cluster, another node may have taken the retry.
	delayed := verb == "import" && len(r.Unanswered) > 0
	if delayed {
		a.notify("phononctl: a node has not answered a write, and may still apply it: %s", strings.Join(r.Unanswered, "; "))
	}
	if err != nil {
		return copyError(err, o, r)
	}

	if err := a.out.view(r, nil, func() [][]string { return reportRows(r) }); err != nil {
		return err
	}
	accept := map[string]string{"import": "; --allow-partial accepts that"}[verb]
	switch err := reportError(r, o); {
	case delayed:
		if err != nil {
			a.notify("phononctl: %v", err)
		}
		return partly("a delayed write could overwrite a later one: before you start the programs, stop that node, " +
			"or wait until \"phononctl status\" shows that it is up")
	case err != nil || m.partial:
		return err
	case verb == "import" && foundNoKeys(r, o):
		return partly("no key was imported, because the source has none, or none that --db and --match select: "+
			"check its address, and that it has loaded its data%s", accept)
	case len(r.Gaps) > 0:
		return partly("the %s is incomplete: see above%s", verb, accept)
	case m.replace && r.Extra.Keys > 0:
		return partly("the target has %s that the source lacks, and may have deleted since an earlier %s%s\n"+
			"Nothing was deleted. Delete those that are outdated, which -o json lists, or --exclude the target's own",
			plural(r.Extra.Keys, "key"), verb, accept)
	}
	return nil
}

// foundNoKeys reports whether a copy has found nothing to select. Excluding every key is a way to copy only functions.
func foundNoKeys(r transfer.Report, o transfer.Options) bool {
	return r.Keys == r.Excluded && (r.Keys == 0 || o.Match != "")
}

// copyError adds advice to the error that has ended a copy.
func copyError(err error, o transfer.Options, r transfer.Report) error {
	switch {
	case errors.Is(err, context.Canceled):
		return errors.New("interrupted" + resume(o, r))
	case errors.Is(err, transfer.ErrTaken):
		return fmt.Errorf("%w, and this process has stopped: let the other process finish, or give this copy its own state file with --state",
			err)
	case errors.Is(err, transfer.ErrExists):
		return fmt.Errorf("%w; --replace overwrites such keys, and --skip leaves them as they are; use --replace if clients write to the source during the copy%s",
			err, resume(o, r))
	case errors.Is(err, transfer.ErrLibrary):
		return fmt.Errorf("%w; --replace overwrites such libraries, and --skip leaves them as they are", err)
	case isAuthError(err): // the error is from the Redis: the cluster has already accepted our credentials
		return fmt.Errorf("%w: %w", errRedisPassword, err)
	case redis.HasErrorPrefix(err, "NOPERM") || errprefix.UnknownCommand.Matches(err):
		return fmt.Errorf("%w: %w", errRedisDenied, err)
	case errors.Is(err, transfer.ErrTimeout):
		return fmt.Errorf(
			"%w: check that it is running; the URL of a Redis begins with rediss:// if its port uses TLS, else with redis://",
			err)
	case errors.Is(err, transfer.ErrRestarted):
		return fmt.Errorf("%w: run the same command again to start over", err)
	}
	return fmt.Errorf("%w%s", err, resume(o, r))
}

// resume returns a hint on how to resume an interrupted copy.
func resume(o transfer.Options, r transfer.Report) string {
	if o.DryRun || r.Keys == 0 {
		return ""
	}
	return fmt.Sprintf(" (%d of %d keys are done; rerun the same command to resume from the state file %s)",
		r.Keys, r.Total, o.State)
}

// options converts the flags to transfer options.
func (m *copyFlags) options() (o transfer.Options, err error) {
	o = transfer.Options{
		Match:      m.match,
		Exclude:    m.exclude,
		AllowStale: m.partial,
		DryRun:     m.dryRun,
		NoVerify:   m.noVerify,
		State:      m.state,
		Workers:    m.parallel,
	}
	switch {
	case m.parallel < 1 || m.parallel > 100:
		return o, errors.New("--parallel must be from 1 to 100")
	case m.replace && m.skip:
		return o, errors.New("use --replace or --skip, not both")
	case m.replace:
		o.Existing = transfer.Replace
	case m.skip:
		o.Existing = transfer.Skip
	}
	o.Databases, err = databases(m.dbs)
	return o, err
}

// databases parses the values of --db, FROM or FROM:TO. It returns nil, for all databases, if there are none.
func databases(list []string) (map[int]int, error) {
	if len(list) == 0 {
		return nil, nil
	}
	dbs := map[int]int{}
	for _, s := range list {
		from, to, pair := strings.Cut(s, ":")
		if !pair {
			to = from
		}
		n, err := strconv.ParseUint(from, 10, 31)
		m, err2 := strconv.ParseUint(to, 10, 31)
		if err != nil || err2 != nil {
			return nil, fmt.Errorf("--db %s: want a database number, or FROM:TO as in 1:0", s)
		}
		if earlier, twice := dbs[int(n)]; twice && earlier != int(m) {
			return nil, fmt.Errorf("--db %s: database %d is already copied to %d", s, n, earlier)
		}
		dbs[int(n)] = int(m)
	}
	return dbs, nil
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/redis/go-redis/v9/maintnotifications"
	"phonond/client"
	"phonond/cluster/config/input"
	"phonond/cmd/phononctl/transfer"
	"phonond/redisproto/externalredis"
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
	dryRun, trust     bool
	force             bool // --force, which only import has
	parallel          int
}

const defaultParallel = 8

func (m *copyFlags) flags(fs *pflag.FlagSet) {
	fs.StringVar(&m.match, "match", "", "copy only keys that match a `PATTERN`")
	fs.StringArrayVar(&m.exclude, "exclude", nil, "skip keys that match a `PATTERN`; may be repeated")
	fs.StringArrayVar(&m.dbs, "db", nil, "`DATABASE` to copy, or 1:0 to copy database 1 into 0; may be repeated (default: all)")
	fs.BoolVar(&m.replace, "replace", false, "overwrite conflicting keys and function libraries, instead of stopping at the first")
	fs.BoolVar(&m.skip, "skip", false, "keep conflicting keys and function libraries in the target")
	fs.BoolVar(&m.dryRun, "dry-run", false, "write nothing; only report what would and would not be copied")
	fs.BoolVar(&m.trust, "no-verify", false, "skip the comparison after the copy")
	fs.IntVar(&m.parallel, "parallel", defaultParallel, "`NUMBER` of concurrent batches; lower it to reduce the impact on other clients")
	fs.StringVar(&m.state, "state", "", "checkpoint `FILE` from which an interrupted copy resumes (default: a file in the current directory, named after the Redis or the RDB file)")
}

func (a *app) importKeys() *cobra.Command {
	var m copyFlags
	c := &cobra.Command{Use: "import --from URL|FILE", Args: argCount(0, 0), Annotations: mutating}
	c.Flags().StringVar(&m.url, "from", "", "an RDB file, or a Redis `URL`: redis://[USER:PASSWORD@]HOST:PORT[/DB], or rediss:// for TLS; the password may also be given in "+redisPassword)
	m.flags(c.Flags())
	c.Flags().BoolVar(&m.force, "force", false, "import even if the nodes appear to lack memory or disk space")
	cancel := c.Flags().Bool("cancel", false, "abandon the interrupted imports listed by status; keys already copied stay")
	c.RunE = a.untimed(func(ctx context.Context, _ []string) error {
		switch {
		case !*cancel:
			return a.copyKeys(ctx, "import", &m)
		case m.url != "" || m.dryRun:
			return usageError{errors.New("--cancel abandons all interrupted imports: use it without --from and --dry-run")}
		}
		return a.cancelImports(ctx)
	})
	return c
}

func (a *app) exportKeys() *cobra.Command {
	var m copyFlags
	c := &cobra.Command{Use: "export --to URL", Args: argCount(0, 0), Annotations: mutating}
	c.Flags().StringVar(&m.url, "to", "", "Redis `URL`: redis://[USER:PASSWORD@]HOST:PORT, or rediss:// for TLS; the password may also be given in "+redisPassword)
	m.flags(c.Flags())
	c.RunE = a.untimed(func(ctx context.Context, _ []string) error { return a.copyKeys(ctx, "export", &m) })
	return c
}

// copyKeys runs an import or export, as selected by verb.
func (a *app) copyKeys(ctx context.Context, verb string, m *copyFlags) error {
	ctx, stop := interruptible(ctx)
	defer stop()
	o, err := m.options()
	if err != nil {
		return exitCode{exitUsage, err.Error()}
	}
	var other transfer.Server
	var db string
	if verb == "import" && isFile(m.url) {
		if o.File, err = openRDB(m.url); err == nil {
			defer o.File.Close()
			other.Name, m.url = o.File.Name(), o.File.Name()
		}
	} else {
		other, db, err = redisServer(m.url, o.Workers, a.dial)
	}
	if err != nil {
		return exitCode{exitUsage, map[string]string{"import": "--from: ", "export": "--to: "}[verb] + err.Error()}
	}
	if db != "" && (verb == "export" || o.Databases != nil) {
		return exitCode{exitUsage, "name databases with --db, not in the URL"}
	}
	if db != "" {
		if o.Databases, err = databases([]string{db}); err != nil {
			return exitCode{exitUsage, err.Error()}
		}
	}
	if o.State == "" {
		o.State = "phononctl-" + verb + "-" + strings.NewReplacer(":", "-", "[", "", "]", "").Replace(filepath.Base(other.Name)) + ".json"
	}
	cluster, err := clusterServer(ctx, a, o.Workers)
	if err != nil {
		return err
	}
	o.Match = m.match
	o.From, o.To = other, cluster
	if verb == "export" {
		o.From, o.To = cluster, other
	}
	show := newProgress(a.stderr)
	o.Log = show.println
	record := &importRecord{a: a, flags: *m, source: other.Name, say: show.println}
	if verb == "import" {
		o.Prepare = record.prepare
	}
	c := transfer.New(o)
	done := show.follow(c.Progress)
	r, err := c.Run(ctx)
	done()
	if verb == "import" {
		record.finish(ctx, err)
	}
	switch {
	case errors.Is(err, context.Canceled):
		return errors.New("interrupted" + resume(o, r))
	case errors.Is(err, transfer.ErrTaken):
		return fmt.Errorf("%w, and this process has stopped: let the other process finish, or give this copy its own state file with --state", err)
	case errors.Is(err, transfer.ErrExists):
		return fmt.Errorf("%w; --replace overwrites such keys, and --skip leaves them as they are; use --replace if clients write to the source during the copy%s", err, resume(o, r))
	case errors.Is(err, transfer.ErrLibrary):
		return fmt.Errorf("%w; --replace overwrites such libraries, and --skip leaves them as they are", err)
	case redis.HasErrorPrefix(err, "NOAUTH") || redis.HasErrorPrefix(err, "WRONGPASS"): // the error is from the Redis: the cluster has already accepted our credentials
		return fmt.Errorf("%w: %w", errRedisPassword, err)
	case redis.HasErrorPrefix(err, "NOPERM") || redis.HasErrorPrefix(err, "unknown command"):
		return fmt.Errorf("%w: %w", errRedisDenied, err)
	case errors.Is(err, transfer.ErrTimeout):
		return fmt.Errorf("%w: check that it is running; the URL of a Redis begins with rediss:// if its port uses TLS, else with redis://", err)
	case errors.Is(err, transfer.ErrRestarted):
		return fmt.Errorf("%w: run the same command again to start over", err)
	case err != nil:
		return fmt.Errorf("%w%s", err, resume(o, r))
	}
	if err := a.out.view(r, nil, func() [][]string { return reportRows(r) }); err != nil {
		return err
	}
	return reportError(r, o)
}

// resume returns a hint on how to resume an interrupted copy.
func resume(o transfer.Options, r transfer.Report) string {
	if o.DryRun || r.Keys == 0 {
		return ""
	}
	return fmt.Sprintf(" (%d of %d keys are done; rerun the same command to resume from the state file %s)", r.Keys, r.Total, o.State)
}

// options converts the flags to transfer options.
func (m *copyFlags) options() (o transfer.Options, err error) {
	o = transfer.Options{Exclude: m.exclude, DryRun: m.dryRun, NoVerify: m.trust, State: m.state, Workers: m.parallel}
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

// clusterServer returns the cluster as a transfer endpoint.
func clusterServer(ctx context.Context, a *app, workers int) (s transfer.Server, err error) {
	asked, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	status, err := a.client.Admin().Status(asked)
	if err != nil {
		return s, err
	}
	cfg, err := a.config()
	if err != nil {
		return s, err
	}
	cfg.PoolSize, cfg.Protocol = workers+1, 2 // the extra connection is for scanning the keys
	open := func(db int) *client.Client {
		cfg := cfg
		cfg.DB = db
		c, err := client.New(cfg)
		if err != nil {
			panic(err) // impossible: a client with this configuration exists already
		}
		return c
	}
	return transfer.Server{
		Name: "cluster " + status.Cluster, ID: status.ClusterID,
		Open: func(db int, _ transfer.ConnectHook) *redis.Client { return open(db).Redis() },
	}, nil
}

// isFile reports whether the value of --from names a file rather than a server.
func isFile(from string) bool { return from != "" && !strings.Contains(from, "://") }

// openRDB opens a file by its absolute path, with which the import can be resumed from any directory.
func openRDB(path string) (*os.File, error) {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist): // omit the path, which may be a mistyped URL with a password
		return nil, errors.New("there is no such file; name an RDB file, or a Redis as redis://HOST:PORT")
	case err != nil:
		return nil, errors.Unwrap(err)
	case info.IsDir():
		return nil, fmt.Errorf("%s is a directory: name the RDB file, usually dump.rdb", path)
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a regular file: save it to one, because it is checked before it is copied", path)
	}
	if path, err = filepath.Abs(path); err != nil {
		return nil, err
	}
	return os.Open(path)
}

// redisDial is the dial timeout for a Redis.
const redisDial = 5 * time.Second

// redisServer returns the transfer endpoint and the database named by a Redis URL. Errors omit the URL, which
// may contain a password.
func redisServer(address string, workers int, dial dialFunc) (s transfer.Server, db string, err error) {
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "" || u.Scheme != "redis" && u.Scheme != "rediss" || u.Fragment != "" {
		return s, "", errors.New("name the Redis as redis://HOST:PORT, or rediss://HOST:PORT for TLS; percent-encode special characters in a password, such as / (%2F) and # (%23)")
	}
	parameters, err := url.ParseQuery(u.RawQuery) // u.Query() would silently drop malformed parameters
	db = cmp.Or(strings.Trim(u.Path, "/"), parameters.Get("db"))
	for name, values := range parameters {
		if !slices.Contains([]string{"db", "client_name", "skip_verify"}, name) || len(values) > 1 || values[0] == "" || name == "db" && values[0] != db {
			err = errors.New(name)
		}
	}
	if err != nil {
		return s, "", errors.New("the URL of the Redis may have one database, and the parameters db, client_name and skip_verify, each once and with a value")
	}
	parameters.Del("db")
	u.Path, u.RawQuery = "", parameters.Encode()
	o, err := redis.ParseURL(u.String())
	if err != nil {
		return s, "", errors.New("the Redis URL has a parameter with an invalid value")
	}
	if o.Password == "" {
		o.Password = input.Getenv(redisPassword)
	}
	o.Protocol, o.MaxRetries, o.PoolSize = 2, -1, workers+1
	o.ReadTimeout, o.ContextTimeoutEnabled = client.DefaultTimeout, true
	o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	host, port, _ := net.SplitHostPort(o.Addr)
	return transfer.Server{Name: net.JoinHostPort(host, port), Open: func(db int, greet transfer.ConnectHook) *redis.Client {
		o := *o
		o.DB, o.OnConnect, o.DialTimeout = db, greet, redisDial
		if o.Dialer = dial; dial == nil {
			o.Dialer = redis.NewDialer(&o)
		}
		o.Dialer = externalredis.WithCloseReason(o.Dialer)
		return redis.NewClient(&o)
	}}, db, nil
}

package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"phonond/client"
	"phonond/client/endpoint"
	"phonond/cluster/shared/input"
	"phonond/cmd/internal/infile"
	"phonond/cmd/internal/transfer"
	"phonond/cmd/internal/transfer/rdbfile"
	rediscommand "phonond/redisproto/command"
	"phonond/redisproto/externalredis"
)

// isFile reports whether the value of --from names a file rather than a server.
func isFile(from string) bool { return from != "" && !strings.Contains(from, "://") }

// openRDB opens a file by its absolute path, with which the import can be resumed from any directory.
func openRDB(ctx context.Context, path string, stdin io.Reader) (*infile.File, error) {
	if path == infile.Stdin {
		return infile.Open(ctx, path, stdin)
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist): // omit the path, which may be a mistyped URL with a password
		return nil, errors.New("there is no such file; name an RDB file, or a Redis as redis://HOST:PORT")
	case err != nil:
		return nil, errors.Unwrap(err)
	case info.IsDir():
		if manifests, _ := fs.Glob(os.DirFS(path), "*.manifest"); len(manifests) > 0 {
			return nil, fmt.Errorf("%s is the directory of an append-only file: %s", path, rdbfile.AOFAdvice)
		}
		return nil, fmt.Errorf("%s is a directory: name the RDB file, usually dump.rdb", path)
	}
	path, err = filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	return infile.Open(ctx, path, stdin)
}

// redisDial is the dial timeout for a Redis.
const redisDial = 5 * time.Second

// redisAddress is a Redis or a Sentinel, and how to connect to it.
type redisAddress struct {
	redis.Options
	master, sentinelUser string
}

// name identifies the source of an import. For a Sentinel, it stays the same after a failover.
func (r redisAddress) name() string {
	if r.master != "" {
		return r.Addr + "-" + url.PathEscape(r.master)
	}
	return r.Addr
}

// Open is a [transfer.Server.Open].
func (r redisAddress) Open(db int, greet transfer.ConnectHook) *redis.Client {
	o := r.Options
	o.DB = db
	o.OnConnect = greet
	if o.Dialer == nil {
		o.Dialer = redis.NewDialer(&o)
	}
	o.Dialer = externalredis.WithCloseReason(o.Dialer)
	return redis.NewClient(&o)
}

// redisServer returns the server and the database named by a Redis URL. Errors omit the URL, which
// may contain a password.
func redisServer(address string, workers int, dial dialFunc) (s redisAddress, db string, err error) {
	u, err := url.Parse(address)
	isRedisURL := err == nil && (u.Scheme == "redis" || u.Scheme == "rediss")
	if !isRedisURL || u.Hostname() == "" || u.Fragment != "" {
		return s, "", errors.New("name the Redis as redis://HOST:PORT, or rediss://HOST:PORT for TLS; percent-encode special characters in a password, such as / (%2F) and # (%23)")
	}

	parameters, err := url.ParseQuery(u.RawQuery) // u.Query() would silently drop malformed parameters
	db = cmp.Or(strings.Trim(u.Path, "/"), parameters.Get("db"))
	for name, values := range parameters {
		known := slices.Contains([]string{"db", "client_name", "skip_verify", "master_name", "sentinel_username"}, name) ||
			isTLSParameter(name)
		oneValue := len(values) == 1 && values[0] != ""
		secondDatabase := name == "db" && values[0] != db
		if !known || !oneValue || secondDatabase {
			err = errors.New(name)
		}
	}
	if err != nil {
		return s, "", errors.New("the URL of the Redis may have one database, and the parameters db, client_name and skip_verify " +
			"(for TLS also ssl_ca_certs, ssl_certfile and ssl_keyfile; for a Sentinel also master_name and sentinel_username), " +
			"each once and with a value")
	}

	s.master = parameters.Get("master_name")
	s.sentinelUser = parameters.Get("sentinel_username")
	for _, name := range []string{"db", "master_name", "sentinel_username"} {
		parameters.Del(name)
	}
	files, err := takeTLSFiles(u.Scheme, parameters)
	if err != nil {
		return s, "", err
	}
	if hasOnlyPassword(u) {
		u.User = url.UserPassword("", u.User.Username())
	}
	u.Path = ""
	u.RawQuery = parameters.Encode()
	o, err := redis.ParseURL(u.String())
	if err != nil {
		return s, "", errors.New("the Redis URL has a parameter with an invalid value")
	}

	if o.TLSConfig != nil {
		o.TLSConfig.RootCAs, o.TLSConfig.Certificates = files.RootCAs, files.Certificates
		if o.TLSConfig.InsecureSkipVerify && files.RootCAs != nil {
			return s, "", errors.New("the URL has both skip_verify and ssl_ca_certs: remove one")
		}
	}
	if o.Password == "" {
		o.Password = input.Getenv(redisPassword)
	}
	o.Protocol = 2
	o.MaxRetries = -1
	o.PoolSize = workers + 1
	o.ReadTimeout = client.DefaultTimeout
	o.ContextTimeoutEnabled = true
	o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	o.Dialer = dial
	o.DialTimeout = redisDial
	s.Options = *o
	return s, db, nil
}

func isTLSParameter(name string) bool { return strings.HasPrefix(name, "ssl_") }

// takeTLSFiles removes the parameters for TLS, and loads the files that they name, by the rules for a cluster's URL.
func takeTLSFiles(scheme string, parameters url.Values) (*tls.Config, error) {
	taken := url.Values{}
	for name, values := range parameters {
		if isTLSParameter(name) {
			taken[name] = values
			delete(parameters, name)
		}
	}
	u, err := endpoint.ParseURL(scheme + "://host?" + taken.Encode())
	if err != nil {
		return nil, err
	}
	return u.Files.Load(endpoint.Parameters)
}

// hasOnlyPassword reports whether a URL is redis://PASSWORD@HOST, as redis-cli reads it. The word is a user if the
// environment has the password.
func hasOnlyPassword(u *url.URL) bool {
	_, colon := u.User.Password()
	return u.User != nil && !colon && input.Getenv(redisPassword) == ""
}

// sentinelPassword is the environment variable for a Sentinel whose password is not that of its master.
const sentinelPassword = "PHONONCTL_SENTINEL_PASSWORD"

func isAuthError(err error) bool {
	return redis.HasErrorPrefix(err, "NOAUTH") || redis.HasErrorPrefix(err, "WRONGPASS")
}

// resolve returns the server that has the keys: r itself, or its master if r is a Sentinel.
func (r redisAddress) resolve(ctx context.Context, say func(string)) (transfer.Server, error) {
	sentinel, err := r.dialSentinel(ctx)
	late, ok := errors.AsType[net.Error](err)
	switch {
	case ok && late.Timeout():
		return transfer.Server{}, fmt.Errorf("%s %w", r.Addr, transfer.ErrTimeout)
	case isAuthError(err):
		return transfer.Server{}, fmt.Errorf("%s: %w (if it is a Sentinel with its own password, set %s)",
			r.Addr, err, sentinelPassword)
	case err != nil:
		return transfer.Server{}, fmt.Errorf("%s: %w", r.Addr, err)
	case sentinel != nil:
		defer sentinel.Close()
		name, addr, err := findMaster(ctx, sentinel, r.master)
		if err != nil {
			return transfer.Server{}, fmt.Errorf("the Sentinel %s: %w", r.Addr, err)
		}
		say(fmt.Sprintf("%s is a Sentinel. Its master %q is %s.", r.Addr, name, addr))
		r.Addr = addr
		if r.TLSConfig != nil {
			r.TLSConfig = r.TLSConfig.Clone()
			r.TLSConfig.ServerName, _, _ = net.SplitHostPort(addr)
		}
	case r.master != "":
		return transfer.Server{}, fmt.Errorf("%s is not a Sentinel: remove master_name from the URL", r.Addr)
	}
	return transfer.Server{Name: r.Addr, Open: r.Open}, nil
}

// dialSentinel returns a client if the server is a Sentinel, and nil if not. It tries the Sentinel's own credentials,
// then the master's, then none, which is how most Sentinels run.
func (r redisAddress) dialSentinel(ctx context.Context) (_ *redis.Client, first error) {
	type login struct{ user, password string }
	logins := []login{{user: r.Username, password: r.Password}, {}}
	if password := input.Getenv(sentinelPassword); password != "" {
		logins = slices.Insert(logins, 0, login{user: r.sentinelUser, password: password})
	}

	for _, l := range slices.Compact(logins) {
		r.Username = l.user
		r.Password = l.password
		c := r.Open(0, nil)
		text, err := c.Info(ctx, "server").Result()
		if externalredis.Mode(externalredis.Info(text)) == "sentinel" {
			return c, nil
		}
		c.Close()
		if !externalredis.IsReply(err) {
			return nil, err
		}
		if first == nil {
			first = err
		}
	}
	return nil, first
}

// findMaster returns the master with the wanted name, or the only master if wanted is empty.
func findMaster(ctx context.Context, sentinel *redis.Client, wanted string) (name, addr string, err error) {
	masters := redis.NewMapStringStringSliceCmd(ctx, "sentinel", "masters")
	if err := sentinel.Process(ctx, masters); err != nil {
		return "", "", err
	}
	var names []string
	for _, m := range masters.Val() {
		switch {
		case m["name"] != wanted && (wanted != "" || len(masters.Val()) > 1):
			names = append(names, m["name"])
		case strings.Contains(m["flags"], "failover_in_progress"): // the address is still that of the old master
			return "", "", fmt.Errorf("a failover of %q is in progress: try again when it has finished", m["name"])
		default:
			return m["name"], net.JoinHostPort(m["ip"], m["port"]), nil
		}
	}
	slices.Sort(names)
	if len(names) == 0 {
		return "", "", errors.New("it monitors no master")
	}
	return "", "", fmt.Errorf("it monitors %q: choose one with ?master_name=NAME in the URL", names)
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
	cfg.PoolSize = workers + 1 // the extra connection is for scanning the keys
	cfg.Protocol = 2
	open := func(db int, greet transfer.ConnectHook) *redis.Client {
		cfg := cfg
		cfg.DB = db
		c, err := client.New(cfg)
		if err != nil {
			panic(err) // impossible: a client with this configuration exists already
		}
		c.Redis().Options().OnConnect = func(ctx context.Context, conn *redis.Conn) error {
			if err := markAsBulk(ctx, conn); err != nil {
				return err
			}
			return greet(ctx, conn)
		}
		return c.Redis()
	}
	return transfer.Server{Name: "cluster " + status.Cluster, ID: status.ClusterID, Open: open}, nil
}

// markAsBulk names a connection, so that bulk work does not mistake it for a client. Unlike CLIENT SETNAME, HELLO needs
// no permission.
func markAsBulk(ctx context.Context, c *redis.Conn) error {
	return c.Hello(ctx, 2, "", "", rediscommand.BulkClientName).Err()
}

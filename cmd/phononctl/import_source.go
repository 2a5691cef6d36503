package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"phonond/client"
	"phonond/cluster/config/input"
	"phonond/cmd/phononctl/infile"
	"phonond/cmd/phononctl/transfer"
	"phonond/cmd/phononctl/transfer/rdbfile"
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
	if path, err = filepath.Abs(path); err != nil {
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
	o.DB, o.OnConnect = db, greet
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
	if err != nil || u.Hostname() == "" || u.Scheme != "redis" && u.Scheme != "rediss" || u.Fragment != "" {
		return s, "", errors.New("name the Redis as redis://HOST:PORT, or rediss://HOST:PORT for TLS; percent-encode special characters in a password, such as / (%2F) and # (%23)")
	}
	parameters, err := url.ParseQuery(u.RawQuery) // u.Query() would silently drop malformed parameters
	db = cmp.Or(strings.Trim(u.Path, "/"), parameters.Get("db"))
	for name, values := range parameters {
		if !slices.Contains([]string{"db", "client_name", "skip_verify", "master_name", "sentinel_username"}, name) || len(values) > 1 || values[0] == "" || name == "db" && values[0] != db {
			err = errors.New(name)
		}
	}
	if err != nil {
		return s, "", errors.New("the URL of the Redis may have one database, and the parameters db, client_name and skip_verify (for a Sentinel also master_name and sentinel_username), each once and with a value")
	}
	s.master, s.sentinelUser = parameters.Get("master_name"), parameters.Get("sentinel_username")
	for _, name := range []string{"db", "master_name", "sentinel_username"} {
		parameters.Del(name)
	}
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
	o.Dialer, o.DialTimeout = dial, redisDial
	s.Options = *o
	return s, db, nil
}

//go:build unix

package examples

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"
	_ "unsafe" // for go:linkname

	_ "github.com/go-sql-driver/mysql"

	"phonond/client"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/testtool"
)

type (
	row       = client.Row[string, count]
	storeFunc = func(context.Context, *sql.Tx, []row) error
)

// probeDelay is how long the client lets a generation fail before it probes. A new aggregator takes the current value.
//
//go:linkname probeDelay phonond/client.probeDelay
var probeDelay time.Duration

// usualProbeDelay is the client's own value. Only a test of the delay waits that long.
var usualProbeDelay time.Duration

func init() { usualProbeDelay, probeDelay = probeDelay, 0 }

// database has the table views, and is written by an aggregator of its own.
type database struct {
	*sql.DB
	kind, source, upsert string
	name                 string // of the aggregator
	storeTimeout         time.Duration
	// These say where its workers connect. By default, that is the first database of the shared node.
	addr   string
	number int
}

const upsert = "INSERT INTO views VALUES ($1, $2) ON CONFLICT (page) DO UPDATE SET n = views.n + excluded.n"

func newPostgres(t *testing.T) *database {
	url, db := newDatabase(t)
	return &database{DB: db, kind: "postgres", source: url, upsert: upsert, name: rand.Text()}
}

func newSQLite(t *testing.T) *database {
	if !slices.Contains(sql.Drivers(), "sqlite3") {
		testtool.Missing(t, "the build tag libsqlite3")
	}
	source := filepath.Join(t.TempDir(), "views.db") + "?_busy_timeout=60000&_foreign_keys=1&_sync=0"
	return &database{DB: open(t, "sqlite3", source, schema(t)), kind: "sqlite", source: source, upsert: upsert, name: rand.Text()}
}

// mariaDB is started by the first test that needs it.
var mariaDB mariaDBServer

type mariaDBServer struct {
	once sync.Once
	dir  string
	kill func()
	err  error
}

func (m *mariaDBServer) start() (err error) {
	if m.dir, err = os.MkdirTemp("", "phonond-mariadb-"); err != nil {
		return err
	}
	cmd := exec.Command("/usr/sbin/mariadbd", "--no-defaults", "--datadir="+m.dir, "--tmpdir="+m.dir, "--socket="+m.dir+"/s",
		"--skip-networking", "--skip-grant-tables", "--innodb-log-file-size=4M", "--character-set-server=utf8mb4")
	if os.Geteuid() == 0 {
		cmd.Args = append(cmd.Args, "--user=root")
	}
	server, err := proctest.StartProcess(cmd)
	if err != nil {
		return err
	}
	m.kill = func() { server.Kill() }
	return proctest.Within(context.Background(), proctest.Timeout, func() error {
		conn, err := net.Dial("unix", m.dir+"/s") // the socket exists before the server listens
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

func (m *mariaDBServer) close() {
	if m.kill != nil {
		m.kill()
	}
	os.RemoveAll(m.dir)
}

func newMariaDB(t *testing.T) *database {
	mariaDB.once.Do(func() { mariaDB.err = mariaDB.start() })
	check(t, mariaDB.err)
	server, name := "unix("+mariaDB.dir+"/s)/", fmt.Sprint("test", databases.Add(1))
	open(t, "mysql", server, "CREATE DATABASE "+name)
	return &database{
		DB:     open(t, "mysql", server+name, "CREATE TABLE views (page VARCHAR(64) PRIMARY KEY, n BIGINT)"),
		kind:   "mariadb",
		source: server + name,
		upsert: "INSERT INTO views VALUES (?, ?) ON DUPLICATE KEY UPDATE n = n + VALUES(n)",
		name:   rand.Text(),
	}
}

var newDatabaseOf = map[string]func(*testing.T) *database{"postgres": newPostgres, "sqlite": newSQLite, "mariadb": newMariaDB}

func inEachDatabase(t *testing.T, test func(*testing.T, *database)) {
	for kind, create := range newDatabaseOf {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			test(t, create(t))
		})
	}
}

func (d *database) exec(t *testing.T, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		_, err := d.Exec(statement)
		check(t, err)
	}
}

// executor is a transaction or a pool.
type executor interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
}

func (d *database) write(ctx context.Context, to executor, rows []row) error {
	for _, r := range rows {
		if _, err := to.ExecContext(ctx, d.upsert, r.Key, r.Values.N); err != nil {
			return err
		}
	}
	return nil
}

// store is a correct Store.
func (d *database) store(ctx context.Context, tx *sql.Tx, rows []row) error {
	return d.write(ctx, tx, rows)
}

func (d *database) config() client.Config {
	return client.Config{Addrs: []string{cmp.Or(d.addr, node.Addr())}, DB: d.number}
}

func (d *database) connect(t *testing.T) *client.Client { return connectWith(t, d.config()) }

func connectWith(t *testing.T, config client.Config) *client.Client {
	c, err := client.New(config)
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// worker is an aggregator that stores in a database, and keeps the errors that it reports.
type worker struct {
	*client.Aggregator[string, count]
	t       *testing.T
	mu      sync.Mutex
	reports []error
}

func (d *database) start(t *testing.T, every time.Duration, store storeFunc) *worker {
	w := &worker{t: t}
	var err error
	w.Aggregator, err = client.NewAggregator(t.Context(), d.connect(t), d.name, client.AggregatorOptions[string, count]{
		DB: d.DB, Store: store, Every: every, TTL: time.Second, StoreTimeout: d.storeTimeout,
		OnError: func(err error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.reports = append(w.reports, err)
		},
	})
	check(t, err)
	return w
}

// add counts each page once, in one batch, and flushes.
func (w *worker) add(pages ...string) {
	w.t.Helper()
	for _, page := range pages {
		check(w.t, w.Add(w.t.Context(), page, count{1}))
	}
	check(w.t, w.Flush(w.t.Context()))
}

// reported returns the reported errors of a kind, or all for nil.
func (w *worker) reported(kind error) (texts []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, err := range w.reports {
		if kind == nil || errors.Is(err, kind) {
			texts = append(texts, err.Error())
		}
	}
	return texts
}

// read runs a worker that counts the first events of a source under the page "/", and returns the error of Close.
func (d *database) read(t *testing.T, events int64) error {
	t.Helper()
	w := d.start(t, time.Hour, d.store)
	for i := range events {
		check(t, w.AddFrom(t.Context(), "log", client.Offset(i), "/", count{1}))
	}
	return w.Close(t.Context())
}

// wantWaiting checks what the cluster holds.
func (d *database) wantWaiting(t *testing.T, rows, deadLetters int64) {
	t.Helper()
	info, err := d.connect(t).Admin().Aggregator(t.Context(), d.name)
	if err != nil || info.Rows != rows || info.DeadLetters != deadLetters {
		t.Fatalf("%+v, %v; want %d rows and %d dead letters", info, err, rows, deadLetters)
	}
}

func wantError(t *testing.T, err, kind error, pattern string) {
	t.Helper()
	if !errors.Is(err, kind) || !regexp.MustCompile(pattern).MatchString(err.Error()) {
		t.Fatalf("got %v, want %q with %q", err, kind, pattern)
	}
}

func equal[T comparable](got, want T) error {
	if got != want {
		return fmt.Errorf("got %v, want %v", got, want)
	}
	return nil
}

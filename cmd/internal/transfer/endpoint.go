package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/redisproto/externalredis"
)

// Server is the source or the target.
type Server struct {
	Name string // for messages and the state file, so without a password
	ID   string // identifies the data of the server; empty: the run_id of INFO is used
	// Open returns a client for one database. The client must use RESP2 and must not retry commands. It must
	// call greet for each new connection.
	Open func(db int, greet ConnectHook) *redis.Client
}

// ConnectHook is a go-redis OnConnect hook.
type ConnectHook = func(context.Context, *redis.Conn) error

// longestInPhonond is the longest string that phonond accepts, whatever its settings: see docs/reference/limits.md.
const longestInPhonond = 16 << 20

// endpoint is a connected source or target server, with its capabilities.
type endpoint struct {
	Server
	id        string
	run       atomic.Pointer[string] // the server's run_id or cluster_id, as read by the first connection
	version   int                    // the server's Redis version: 7.0.15 is 70015
	phonond   bool
	cluster   bool              // the server is part of a Redis Cluster
	sizes     bool              // the server has MEMORY USAGE
	expiring  []string          // the types whose members can have TTLs; set only for a source
	maxArg    int64             // the longest argument of a command
	databases map[int]int64     // number of keys by database; nil if the server does not tell
	info      map[string]string // the fields of INFO

	mu      sync.Mutex
	clients map[int]*redis.Client
	clock   time.Time // the server's time, sampled at the local time in the field asked
	asked   time.Time // local time at which clock was requested
}

// connect connects to a server and reads its properties.
func connect(ctx context.Context, s Server) (*endpoint, error) {
	m := &endpoint{Server: s, clients: map[int]*redis.Client{}}
	err := m.readInfo(ctx)
	if netErr, ok := errors.AsType[net.Error](err); ok && netErr.Timeout() {
		return m, fmt.Errorf("%s %w", s.Name, ErrTimeout)
	}
	if err != nil {
		return m, fmt.Errorf("%s: %w", s.Name, err)
	}

	info := m.info
	m.id = cmp.Or(s.ID, info["run_id"])
	_, m.phonond = info["phonond_version"]
	m.cluster = info["cluster_enabled"] == "1" && !m.phonond // any phonond node serves all keys
	for part := range strings.SplitSeq(cmp.Or(info["redis_version"], "0.0.0"), ".") {
		n, _ := strconv.Atoi(part)
		m.version = m.version*100 + n
	}

	first := m.db(0)
	err = first.MemoryUsage(ctx, "phononctl").Err()
	m.sizes = err == nil || errors.Is(err, redis.Nil)
	m.maxArg = 512 << 20
	if m.phonond {
		m.maxArg = longestInPhonond
	}
	// Hosted servers may have no CONFIG.
	if got, err := first.ConfigGet(ctx, "proto-max-bulk-len").Result(); err == nil {
		if n, err := strconv.ParseInt(got["proto-max-bulk-len"], 10, 64); err == nil && n > 0 {
			m.maxArg = n
		}
	}
	return m, nil
}

// readInfo sets info and databases.
func (m *endpoint) readInfo(ctx context.Context) error {
	text, err := m.db(0).Info(ctx).Result()
	if err != nil {
		return err
	}
	m.info = externalredis.Info(text)
	m.databases = map[int]int64{}
	for name, value := range m.info { // the keyspace lines look like db0:keys=1,expires=0,avg_ttl=0
		db, err := strconv.Atoi(strings.TrimPrefix(name, "db"))
		keys, ok := strings.CutPrefix(value, "keys=")
		if err != nil || !ok {
			continue
		}
		keys, _, _ = strings.Cut(keys, ",")
		m.databases[db], _ = strconv.ParseInt(keys, 10, 64)
	}
	if len(m.databases) == 0 && !strings.Contains(text, "# Keyspace") {
		m.databases = nil
	}
	return nil
}

// restarted is an ErrRestarted with the server's name. It does not wrap ErrRestarted, because go-redis would return
// only the wrapped error, without the name.
type restarted struct{ name string }

func (e restarted) Error() string      { return e.name + " " + ErrRestarted.Error() }
func (restarted) Is(target error) bool { return target == ErrRestarted }

// checkNotRestarted returns an error if the server was restarted or replaced since the first connection. A server
// with an ID is a cluster, whose nodes are interchangeable.
func (m *endpoint) checkNotRestarted(ctx context.Context, c *redis.Conn) error {
	section, field := "server", "run_id"
	if m.ID != "" {
		section, field = "phonond", "cluster_id"
	}
	info, err := c.Info(ctx, section).Result()
	if err != nil {
		return err
	}
	run := externalredis.Info(info)[field]
	if run == "" && m.ID != "" {
		return nil // the node is starting, and serves no keys yet
	}
	if !m.run.CompareAndSwap(nil, &run) && *m.run.Load() != run {
		return restarted{m.Name}
	}
	return nil
}

// checkNotMoved returns an error if a new connection reaches another server than the open ones, as after a change of
// DNS. A failure to connect proves nothing.
func (m *endpoint) checkNotMoved(ctx context.Context) error {
	fresh := m.Open(0, m.checkNotRestarted)
	defer fresh.Close()
	if err := fresh.Ping(ctx).Err(); errors.Is(err, ErrRestarted) {
		return err
	}
	return nil
}

// db returns the client for a database.
func (m *endpoint) db(n int) *redis.Client {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.clients[n] == nil {
		m.clients[n] = m.Open(n, m.checkNotRestarted)
	}
	return m.clients[n]
}

func (m *endpoint) close() {
	for _, c := range m.clients {
		c.Close()
	}
}

// maxString is the length of the longest string that the server can hold.
func (m *endpoint) maxString() int64 {
	if m.phonond {
		return longestInPhonond
	}
	return m.maxArg
}

// The server's time is resampled after clockAge. Each sample uses the fastest of clockTries replies, because a
// single reply may be slow.
const (
	clockAge   = time.Minute
	clockTries = 3
)

// now returns the server's current time, by which its keys expire. The result is never behind the server's
// clock, so no key expires early; it may be ahead by one round trip.
func (m *endpoint) now(ctx context.Context) (time.Time, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.asked) > clockAge {
		fastest := time.Duration(math.MaxInt64)
		for range clockTries {
			asked := time.Now()
			t, err := m.clients[0].Time(ctx).Result()
			if err != nil {
				return t, err
			}
			if took := time.Since(asked); took < fastest {
				fastest = took
				m.clock = t
				m.asked = asked
			}
		}
	}
	return m.clock.Add(time.Since(m.asked)), nil
}

func (m *endpoint) identity() (name, id string) { return m.Name, m.id }

func (m *endpoint) keyCounts() map[int]int64 { return m.databases }

// send executes a pipeline. It returns only connection errors; error replies stay with their commands.
func send(ctx context.Context, p redis.Pipeliner) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if p.Len() == 0 {
		return nil
	}
	if _, err := p.Exec(ctx); err != nil && !externalredis.IsReply(err) {
		return err
	}
	return nil
}

// remaining returns the ms until a key expires, given the ttl that the server reported at the given time. For a
// key without a TTL it returns the largest value.
func remaining(ttl int64, at time.Time) int64 {
	if ttl < 0 {
		return math.MaxInt64
	}
	return ttl - time.Since(at).Milliseconds()
}

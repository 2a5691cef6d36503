package mirrortoredis

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/changefeed"
	"phonond/redisproto/command"
)

// Target specifies the Redis to write to and the keys to copy.
type Target struct {
	Region             string   // the region whose mirror this is
	Addresses          []string // host:port; only an address that responds as a master is used
	Username, Password string
	TLS                *tls.Config // TLS settings for the target; nil for plaintext
	PublicPlaintext    bool        // allows plaintext to addresses that are not private
	// Databases maps cluster databases to target databases; those not in the map are not copied. Nil maps each
	// database to the same number.
	Databases map[int]int
	// Include and Exclude select the keys to copy, with glob patterns as in KEYS.
	Include, Exclude []string
	Prefix           string // prepended to every key
	RateLimit        int    // maximum commands per second, 0 for no limit

	resolver *net.Resolver // nil for the system's
}

// database maps a cluster database to the target's. It returns false if the database is not copied.
func (t *Target) database(db int) (int, bool) {
	if t.Databases == nil {
		return db, true
	}
	to, ok := t.Databases[db]
	return to, ok
}

// selection returns a checksum of the settings that select keys and of the target's missing databases. If the
// cursor holds a different checksum, keys may be missing from a seemingly complete copy, so a full resync is
// needed.
func (t *Target) selection(missingDBs []int) string {
	return t.checksum(missingDBs, t.legacySuffix())
}

func (t *Target) checksum(missingDBs []int, suffix string) string {
	h := fnv.New64a()
	fmt.Fprintf(h, "%q %q %v %v%s", t.Include, t.Exclude, t.Databases, missingDBs, suffix) // fmt sorts maps by key
	return strconv.FormatUint(h.Sum64(), 36)
}

// resyncCommand returns the command that confirms a resync of this target, and of no other region's.
func (t *Target) resyncCommand() string {
	return strings.TrimSpace("phononctl mirror resync " + t.Region)
}

// cursorDB returns the target database that holds the mirror's progress hashes (cursors).
func (t *Target) cursorDB() int {
	cursorDB := -1
	for db := range command.Databases {
		if to, ok := t.database(db); ok && (cursorDB < 0 || to < cursorDB) {
			cursorDB = to
		}
	}
	return max(cursorDB, 0)
}

// Source is a group's replica on this node.
type Source interface {
	Name() string
	// View calls f with the group's state machine. No entry is applied until f returns, so f must
	// be quick.
	View(f func(fsm.State))
	// Now returns this node's estimate of the cluster clock, in ms.
	Now() int64
	// SinceLeader returns the time since the replica last heard from a leader, or 0 on the leader.
	SinceLeader() time.Duration
	// LeaderIndex asks the group's leader for the index of the last command that it has applied.
	LeaderIndex(ctx context.Context) (uint64, error)
	// Generation identifies the group's last disaster recovery that the replica has seen; 0 if there was none.
	Generation() uint64
	// Outdated reports whether this node knows of a disaster recovery later than the one with the given number.
	Outdated(generation uint64) bool
}

// Layout is this node's view of all groups. It may be stale.
type Layout interface {
	// Groups returns the names of the groups that can hold keys.
	Groups() []string
	// Owner returns the name of the group that owns a key.
	Owner(key []byte) string
	// Moving reports whether a key migration between groups is in progress.
	Moving() bool
	// Migrated reports whether a key migration has ever begun. It is at least as current as Owner.
	Migrated() bool
	// Restored returns the last completed restore of another cluster's backup, or the zero value.
	Restored() Restore
	// RestoredAt returns the position from which a group's replicas hold all keys of that restore.
	RestoredAt(group string) (epoch, index uint64)
}

// Config configures a [Mirror].
type Config struct {
	Cluster string // the cluster's id
	Node    string // the id of this node
	Target  Target
	Layout  Layout
	Log     *slog.Logger
}

// ErrConfig is returned by New if the configuration has no address, cluster id or layout.
var ErrConfig = errors.New("mirror: invalid configuration")

// Mirror copies the keys of the groups added to it. It is safe for concurrent use.
//
// It is an interface so that importers do not see the Redis client: see "Build time" in docs/develop/contributing.md.
type Mirror interface {
	// Wanted reports whether a key's name and database select it for copying.
	Wanted(db int, key string) bool
	// Add starts copying the keys of a group. c is the list in which the group's state machine records
	// its changes.
	Add(s Source, c *changefeed.Feed)
	// Remove stops copying a group's keys on this node, and waits until the copier has stopped reading the replica.
	Remove(group string)
	// Status returns the state of each group's copy.
	Status() (list []Status)
	// Resync requests a full resync of each group for which this node is the writer, or sees no writer.
	//
	// With confirm, the operator gives up what a refused mirror would destroy: keys that it cannot show to be its own,
	// but only in the server that it has last connected to, or else the writes that a restore or rollback has lost.
	Resync(confirm bool)
	// Verify starts a read-only, key-by-key comparison of the target with the cluster, for each group that this
	// node writes or that has no writer. A comparison that is already running continues. [Mirror.Verified] returns
	// the results.
	Verify()
	// Verified returns the last comparison of each group that this node has compared.
	Verified() (list []Comparison)
	// Renew replaces the user name, password and TLS settings for new connections with those of t.
	Renew(t *Target)
	// Close stops copying. A transaction that was sent may or may not be executed. Another node takes
	// over.
	Close()
}

type mirror struct {
	cfg         Config
	filter      filter
	ctx         context.Context
	cancel      context.CancelFunc
	tasks       sync.WaitGroup
	mu          sync.Mutex
	copiers     []*copier       // one copier per group, sorted by group name
	proven      guarded[proof]  // see claim.go
	survey      guarded[survey] // the last choice of a master
	names       map[string]*hostName
	credentials atomic.Pointer[credentials]

	predecessorTimeout time.Duration
}

// credentials holds renewed credentials, which override those in Target.
type credentials struct {
	username, password string
	tls                *tls.Config
	publicPlaintext    bool
}

func (m *mirror) Renew(t *Target) {
	m.credentials.Store(&credentials{username: t.Username, password: t.Password, tls: t.TLS, publicPlaintext: t.PublicPlaintext})
}

// target returns the target with the current credentials.
func (m *mirror) target() *Target {
	t := m.cfg.Target
	if l := m.credentials.Load(); l != nil {
		t.Username = l.username
		t.Password = l.password
		t.TLS = l.tls
		t.PublicPlaintext = l.publicPlaintext
	}
	return &t
}

// New returns a mirror that copies nothing until [Mirror.Add] is called.
func New(cfg Config) (Mirror, error) {
	if len(cfg.Target.Addresses) == 0 || len(cfg.Target.Include) == 0 || cfg.Cluster == "" || cfg.Layout == nil {
		return nil, ErrConfig
	}

	logging.Disable() // go-redis would duplicate the node's log on stderr
	m := &mirror{
		cfg:                cfg,
		filter:             newFilter(cfg.Target.Include, cfg.Target.Exclude),
		names:              hostNames(cfg.Target.Addresses),
		predecessorTimeout: predecessorTimeout,
	}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	if len(cfg.Target.Addresses) > 1 {
		m.tasks.Go(func() { m.surveyMasters(m.ctx) })
	}
	for _, name := range m.names {
		m.tasks.Go(func() { m.watchName(m.ctx, name) })
	}
	return m, nil
}

func (m *mirror) Wanted(db int, key string) bool {
	_, ok := m.cfg.Target.database(db)
	return ok && m.filter.copies(key)
}

func (m *mirror) Add(s Source, c *changefeed.Feed) {
	m.mu.Lock()
	defer m.mu.Unlock()
	k := newCopier(m, s, c)
	at, _ := slices.BinarySearchFunc(m.copiers, s.Name(), func(c *copier, name string) int {
		return strings.Compare(c.group, name)
	})
	m.copiers = slices.Insert(m.copiers, at, k)

	ctx, stop := context.WithCancel(m.ctx)
	k.stop = stop
	m.tasks.Go(func() {
		defer close(k.stopped)
		k.run(ctx)
	})
}

func (m *mirror) Remove(group string) {
	m.mu.Lock()
	i := slices.IndexFunc(m.copiers, func(c *copier) bool { return c.group == group })
	if i < 0 {
		m.mu.Unlock()
		return
	}
	c := m.copiers[i]
	m.copiers = slices.Delete(slices.Clone(m.copiers), i, i+1)
	m.mu.Unlock()
	c.stop()
	<-c.stopped
}

func (m *mirror) Close() {
	m.cancel()
	m.tasks.Wait()
}

func (m *mirror) Status() (list []Status) {
	for _, c := range m.all() {
		list = append(list, c.status())
	}
	return list
}

func (m *mirror) Resync(confirm bool) {
	for _, c := range m.all() {
		if !c.isWriterOrVacant() {
			continue
		}
		if confirm {
			n := c.published.load()
			wentBack := n.diverged || m.cfg.Layout.Restored() != Restore{}
			c.force.Store(wentBack && c.status().State == Refused)
			c.confirmed.store(n.identity)
		}
		c.resync.Store(true)
		tasks.Wake(c.woken)
	}
}

func (m *mirror) cursorKey(group string) string { return m.cfg.Target.Prefix + cursorKey + group }

func (m *mirror) all() []*copier {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.copiers)
}

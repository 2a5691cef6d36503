// Package mirror copies keys of the cluster, with their values, to an ordinary Redis, the target,
// for readers that know only Redis. Each region can have a target of its own. Package cluster owns
// the mirror of a node; cmd/phononctl shows its status.
//
// # How a copy works
//
// Copying is asynchronous: no write of a client waits for it. When the entries of a group's log
// change keys, the state machine lists the names of these keys ([fsm.Changes]). The mirror then
// reads their current values from the replica on this node, and makes the target's keys equal.
//
// The writer: one node of the region copies the keys of a group. The other nodes stand by.
//
// The cursor: the target has one for each group. It is a hash that names the writer, and the
// version of the group's state up to which all changes are in the target. Every transaction of
// the mirror updates the cursor, and has no effect if the cursor has changed since the sender
// read it last. So a writer that was paused for a while, and packets that arrive late, change
// nothing.
//
// Takeover: the writer updates the cursor every second, even if there is nothing to copy. If the
// cursor stands still for three seconds, a standby node makes itself the writer. Its replica must be
// at least as new as the one that the target was last written from, or readers would see old values
// again.
//
// Sweep: the list of changes may be incomplete, for example after a restart or after the target
// was emptied. Then the writer goes through whole databases: it deletes the keys that only the
// target has, and sends the keys that may be missing or outdated there. Until a sweep is done, the
// cursor keeps the version from before the missing changes, so that the next writer sweeps again if
// this one fails. A full resync sweeps every database and sends all keys.
//
// Moves and recoveries change which group has which keys. Each writer then does a full resync: see
// ownership.go.
//
// The reasons are in docs/adr/0019-the-mirror-is-fenced-by-its-cursor.md, the fields of the cursor
// in docs/formats.md.
//
// # Where to read on
//
// Each group has a copier. copier.go decides whether this node is the writer. The writer takes
// changes from the list (step.go), drafts the commands that make the target's keys equal
// (draft.go), and commits them together with the cursor (commit.go) over its connection
// (connection.go). sweep.go has the sweeps; verify.go compares the target with the cluster for an
// operator, and changes nothing; coverage.go finds the payloads that the settings leave out.
package mirror

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"phonond/fsm"
)

// Target says which Redis is written to, and what is copied there.
type Target struct {
	Addresses          []string // host:port; only an address that answers as a master is used
	Username, Password string
	TLS                *tls.Config // nil for none
	// Databases maps the cluster's databases to those of the target; databases that are not in the
	// map are not copied. Nil: each has the same number there.
	Databases map[int]int
	// Include and Exclude are patterns of the keys to copy, written as for KEYS. Default:
	// [DefaultInclude], and no exclusion.
	Include, Exclude []string
	Prefix           string // put before every key
	RateLimit        int    // the most commands a second, 0 for no limit
}

// database returns the target's database for one of the cluster, and false if it is not copied.
func (t *Target) database(db int) (int, bool) {
	if t.Databases == nil {
		return db, true
	}
	to, ok := t.Databases[db]
	return to, ok
}

// choice returns a checksum of the settings that decide which keys the target has, and of the
// databases that it lacks. If the cursor has a different one, keys may be missing although the
// cursor says that the copy is complete. Then a full resync is due.
func (t *Target) choice(missingDBs []int) string {
	h := fnv.New64a()
	fmt.Fprintf(h, "%q %q %v %v", t.Include, t.Exclude, t.Databases, missingDBs) // fmt prints maps in the order of their keys
	if slices.ContainsFunc(t.Include, mayMatchProcessKey) {
		// Release b77a793 and older ones skip strings that match processKey, so a copy that one of them
		// has written is incomplete.
		fmt.Fprint(h, " uuid")
	}
	return strconv.FormatUint(h.Sum64(), 36)
}

// home returns the target's database in which the cursors are.
func (t *Target) home() int {
	home := -1
	for db := range fsm.Databases {
		if to, ok := t.database(db); ok && (home < 0 || to < home) {
			home = to
		}
	}
	return max(home, 0)
}

// Source is a group's replica on this node.
type Source interface {
	Name() string
	// View calls f with the group's state machine. No entry is applied until f returns, so f must
	// be quick.
	View(f func(*fsm.Machine))
	// Now returns the cluster clock in ms, as far as this node knows it.
	Now() int64
	// SinceLeader returns how long the replica has not heard from a leader, 0 on the leader.
	SinceLeader() time.Duration
	// Life identifies the recovery of the group that the replica belongs to, 0 for none.
	Life() uint64
	// Outdated reports whether this node knows that a recovery has replaced a life of the group.
	Outdated(life uint64) bool
}

// Layout is what this node knows of all groups. It may be out of date.
type Layout interface {
	// Groups returns the names of the groups that can have keys.
	Groups() []string
	// Owner returns the name of the group that a key lives in.
	Owner(key []byte) string
	// Moving reports whether keys are being moved between groups.
	Moving() bool
}

// Config has the settings of a [Mirror].
type Config struct {
	Cluster string // the cluster's id
	Node    string // the id of this node
	Target  Target
	Layout  Layout
	Log     *slog.Logger
}

// ErrConfig is returned if the configuration lacks an address, the cluster's id, or the layout.
var ErrConfig = errors.New("mirror: invalid configuration")

// Mirror copies the keys of some groups. It is safe for concurrent use.
type Mirror struct {
	cfg     Config
	filter  filter
	ctx     context.Context
	cancel  context.CancelFunc
	tasks   sync.WaitGroup
	mu      sync.Mutex
	copiers []*copier   // sorted by the group's name
	ours    atomic.Bool // set once a cursor of this cluster was found in the target
	login   atomic.Pointer[login]
}

// login is what a Mirror logs in with instead of what its Target has.
type login struct {
	username, password string
	tls                *tls.Config
}

// Renew replaces the user, the password and the certificates for further connections.
func (m *Mirror) Renew(username, password string, conf *tls.Config) {
	m.login.Store(&login{username, password, conf})
}

// target returns the target with the present login.
func (m *Mirror) target() *Target {
	t := m.cfg.Target
	if l := m.login.Load(); l != nil {
		t.Username, t.Password, t.TLS = l.username, l.password, l.tls
	}
	return &t
}

// New returns a mirror that copies nothing until [Mirror.Add] is called.
func New(cfg Config) (*Mirror, error) {
	if len(cfg.Target.Addresses) == 0 || cfg.Cluster == "" || cfg.Layout == nil {
		return nil, ErrConfig
	}
	if len(cfg.Target.Include) == 0 {
		cfg.Target.Include = DefaultInclude
	}
	logging.Disable() // go-redis would write to standard error what the node's log has already
	m := &Mirror{cfg: cfg, filter: filter{cfg.Target.Include, cfg.Target.Exclude}}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m, nil
}

// Wanted reports whether a key has to be copied, judged by its name and database.
func (m *Mirror) Wanted(db int, key string) bool {
	_, ok := m.cfg.Target.database(db)
	return ok && m.filter.copies(key)
}

// Add starts copying the keys of a group. c is the list in which the group's state machine records
// its changes.
func (m *Mirror) Add(s Source, c *fsm.Changes) {
	m.mu.Lock()
	defer m.mu.Unlock()
	k := newCopier(m, s, c)
	at, _ := slices.BinarySearchFunc(m.copiers, s.Name(), func(c *copier, name string) int {
		if c.group < name {
			return -1
		}
		return 1
	})
	m.copiers = slices.Insert(m.copiers, at, k)
	ctx, stop := context.WithCancel(m.ctx)
	k.stop = stop
	m.tasks.Go(func() {
		defer close(k.stopped)
		k.run(ctx)
	})
}

// Remove stops copying the keys of a group from this node, and returns when nothing reads its replica any
// more.
func (m *Mirror) Remove(group string) {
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

// Close stops copying. A transaction that was sent may or may not be executed. Another node takes
// over.
func (m *Mirror) Close() {
	m.cancel()
	m.tasks.Wait()
}

// Status returns the state of each group's copy.
func (m *Mirror) Status() (list []Status) {
	for _, c := range m.all() {
		list = append(list, c.status())
	}
	return list
}

// Resync requests a full resync of one group, or of all groups if group is "". Only the writer does
// it, or a node that sees no writer; on other nodes the call has no effect.
//
// The request also permits the mirror to replace and delete keys that were in the target before the
// first copy.
func (m *Mirror) Resync(group string) error {
	found := false
	for _, c := range m.all() {
		if group == "" || c.group == group {
			found = true
			if c.responsible() {
				c.resync.Store(true)
				c.wake()
			}
		}
	}
	if !found {
		return fmt.Errorf("mirror: there is no replica of group %s here", group)
	}
	return nil
}

func (m *Mirror) cursorKey(group string) string { return m.cfg.Target.Prefix + cursorKey + group }

func (m *Mirror) all() []*copier {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.copiers)
}

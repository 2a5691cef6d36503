// Package transfer copies keys and functions from one server to another by the Redis protocol: phononctl import copies from
// a Redis into a cluster, phononctl export from a cluster to a Redis. It reads the source with SCAN and the commands of each
// type. It writes a key with one RESTORE, or builds a large value under a temporary key and renames it, so that clients
// never see a part of a value. It encodes the argument of RESTORE itself, so that the versions of the two servers may
// differ. It deletes only temporary keys that it has created, and overwrites other keys only if the caller asks for it.
package transfer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/glob"
	"phonond/redisproto/upstream"
)

var (
	// ErrExists is returned when the target has a key with another value, and Options.Existing is Stop.
	ErrExists = errors.New("the target has the key, with another value")
	// ErrRestarted is returned when a server was restarted or replaced during the copy: SCAN cursors are not valid in
	// the new server, and copied keys may be lost.
	ErrRestarted = errors.New("was restarted or replaced during the copy")
	// ErrTaken is returned when another copier uses the same state file.
	ErrTaken = errors.New("another phononctl process has taken over the state file")
	// ErrTimeout is returned when a server does not reply, for example because only one of the two sides uses TLS.
	ErrTimeout = errors.New("did not reply in time")
	// ErrCluster is returned when the target is a Redis Cluster, where each server accepts only its own keys.
	ErrCluster = errors.New("is part of a Redis Cluster: phononctl can copy keys only to a Redis without cluster mode")
)

// Existing says what to do with keys that the target has with other values.
type Existing int

const (
	Stop    Existing = iota // the copier ends with ErrExists
	Skip                    // the keys of the target are kept
	Replace                 // the keys of the target are overwritten
)

// Options say what to copy, and how.
type Options struct {
	From, To Server
	// Databases maps the databases to copy to their numbers in the target. Nil: all, with the same numbers.
	Databases map[int]int
	// Match and Exclude are patterns. A key is copied if it matches Match, or Match is empty, and no pattern of
	// Exclude.
	Match    string
	Exclude  []string
	Existing Existing // for libraries of functions, too
	DryRun   bool     // write nothing
	NoVerify bool     // do not compare the keys after the copy
	// State is the file with the progress. Empty: an interrupted copy starts from the beginning.
	State string
	// Prepare, if not nil, is called before anything is written to the target, also in a dry run. It gets an estimate of what the
	// copy adds. An error ends the copy.
	Prepare func(context.Context, []Growth) error
	// Log is called with messages for people.
	Log func(string)
	// Workers is the number of pages that are copied at the same time, over one connection each. Default 8.
	Workers int
	// RetryTimeout is the longest time that a server may be down. Default a minute.
	RetryTimeout time.Duration
}

// The phases of a copy.
const (
	copying   = "copying"
	comparing = "comparing"
)

// pageKeys is the COUNT of each SCAN: about this many keys are in a page.
const pageKeys = 1000

// Copier does one copy.
type Copier struct {
	o        Options
	from, to *endpoint
	dbs      []int
	held     map[int][]string // by database: the locks that sessions hold in the source, sorted

	libraries []Library

	mu         sync.Mutex
	all        Tally // counts of the pages that are done
	lost       Tally // counts of the keys in databases that the target does not have
	state      state
	total      int64
	parts      []atomic.Int64 // for each worker the number of keys done in its current page
	quietUntil time.Time      // until this time, waits sends no further message

	began  time.Time
	before int64 // duration of the earlier runs, in ms
}

// New prepares a copy.
func New(o Options) *Copier {
	if o.Workers <= 0 {
		o.Workers = 8
	}
	if o.RetryTimeout <= 0 {
		o.RetryTimeout = time.Minute
	}
	if o.Log == nil {
		o.Log = func(string) {}
	}
	return &Copier{o: o, held: map[int][]string{}, parts: make([]atomic.Int64, o.Workers)}
}

// Run copies the functions and the keys, and then compares the keys. If it returns an error, the report covers the work until then. To
// continue an interrupted copy, run a new Copier with the same options, which include the state file.
func (c *Copier) Run(ctx context.Context) (r Report, err error) {
	c.began = time.Now()
	if c.from, err = connect(ctx, c.o.From); err == nil {
		defer c.from.close()
		if c.to, err = connect(ctx, c.o.To); err == nil {
			defer c.to.close()
			err = c.run(ctx)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	t := Tally{Skipped: []Keys{}, Differ: []Keys{}} // JSON shows [] rather than null
	t.add(c.all)
	t.add(c.lost)
	for i := range t.Skipped {
		if t.Skipped[i].Reason == reasonHeld {
			t.Skipped[i].Reason = reportHeld
		}
	}
	return Report{From: c.o.From.Name, To: c.o.To.Name, DryRun: c.o.DryRun, Total: c.total, Libraries: c.libraries, Tally: t, TookMs: c.took()}, err
}

func (c *Copier) run(ctx context.Context) error {
	if c.to.cluster {
		return fmt.Errorf("%s %w", c.to.Name, ErrCluster)
	}
	if c.from.cluster {
		c.o.Log(c.from.Name + " is one of the servers of a Redis Cluster: only its own keys are copied. Copy from each of the masters.")
	}
	if err := c.open(); err != nil {
		return err
	}
	if err := c.survey(ctx); err != nil {
		return err
	}
	if err := c.prepare(ctx); err != nil {
		return err
	}
	if err := c.raiseTokens(ctx); err != nil {
		return err
	}
	err := c.retry(ctx, func() (err error) {
		c.libraries, err = c.copyFunctions(ctx)
		return err
	})
	if err != nil {
		return err
	}
	if c.state.Phase == copying {
		if err := c.walk(ctx, c.copyPage); err != nil {
			return err
		}
		if c.o.DryRun || c.o.NoVerify {
			return c.removeState()
		}
		c.mu.Lock()
		c.state.Phase, c.state.Tally, c.state.Done = comparing, c.all.clone(), nil
		c.mu.Unlock()
	}
	if err := c.walk(ctx, c.comparePage); err != nil {
		return err
	}
	return c.removeState()
}

// survey finds the databases to copy that the target has, too, and the locks in them that sessions hold.
func (c *Copier) survey(ctx context.Context) error {
	dbs, total := c.from.plan(c.o.Databases)
	for _, db := range slices.Sorted(maps.Keys(c.o.Databases)) {
		if !slices.Contains(dbs, db) {
			c.o.Log(fmt.Sprintf("The source has no keys in database %d.", db))
		}
	}
	for _, db := range dbs {
		err := c.to.db(c.target(db)).Ping(ctx).Err()
		if upstream.IsReply(err) && strings.Contains(err.Error(), "DB index") { // "DB index is out of range" or "invalid DB index"
			c.lost.skipAll("the target has no such database", db, c.from.databases[db])
			total -= c.from.databases[db]
			continue
		}
		if err == nil && c.from.phonond {
			c.held[db], err = c.from.heldLocks(ctx, db)
		}
		if err != nil {
			return err
		}
		c.dbs = append(c.dbs, db)
	}
	c.mu.Lock()
	c.total = total
	c.mu.Unlock()
	return nil
}

// target returns the number that a database has in the target.
func (c *Copier) target(db int) int {
	if to, ok := c.o.Databases[db]; ok {
		return to
	}
	return db
}

// wanted reports whether a key is to be copied.
func (c *Copier) wanted(key string) bool {
	fits := func(pattern string) bool { return glob.All(pattern) || glob.Match(pattern, key) }
	return (c.o.Match == "" || fits(c.o.Match)) && !slices.ContainsFunc(c.o.Exclude, fits)
}

// name formats a key for people.
func name(db int, key string) string {
	const most = 80
	if len(key) > most {
		key = key[:most] + "..."
	}
	return "database " + strconv.Itoa(db) + " " + strconv.Quote(key)
}

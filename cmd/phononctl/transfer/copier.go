// Package transfer copies keys and functions from a RESP server or an RDB file to a RESP server, for phononctl
// import and export. It reads a server with SCAN and type-specific commands. It writes each key with one RESTORE, or
// builds a large value under a temporary key and renames it, so that clients never see a partial value. It encodes
// RESTORE payloads itself, so the versions of source and target may differ. It deletes only its own temporary keys,
// and overwrites keys only on request.
package transfer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/externalredis"
	"phonond/redisproto/glob"
)

var (
	// ErrExists is returned when the target has a key with another value, and Options.Existing is Stop.
	ErrExists = errors.New("the target has the key, with another value")
	// ErrRestarted is returned when a server was restarted or replaced during the copy, which invalidates SCAN
	// cursors and may lose copied keys.
	ErrRestarted = errors.New("was restarted or replaced during the copy")
	// ErrTaken is returned when another copier uses the same state file.
	ErrTaken = errors.New("another phononctl process has taken over the state file")
	// ErrTimeout is returned when a server does not reply, for example because of a TLS mismatch.
	ErrTimeout = errors.New("did not reply in time")
	// ErrCluster is returned when the target is a Redis Cluster, where each server accepts only its own keys.
	ErrCluster = errors.New("is part of a Redis Cluster: phononctl can copy keys only to a Redis without cluster mode")
)

// Existing is the policy for keys that exist in the target with a different value.
type Existing int

const (
	Stop    Existing = iota // fail with ErrExists
	Skip                    // keep the target's value
	Replace                 // overwrite the target's value
)

// Options configures a copy.
type Options struct {
	From, To Server
	// File, if not nil, is an RDB file that is the source. Of From, only the name is then used.
	File *os.File
	// Databases maps source database numbers to target numbers. Nil copies all, under the same numbers.
	Databases map[int]int
	// Match and Exclude are patterns. A key is copied if it matches Match, or Match is empty, and no pattern of
	// Exclude.
	Match    string
	Exclude  []string
	Existing Existing // applies to function libraries, too
	DryRun   bool     // write nothing
	NoVerify bool     // do not compare the keys after the copy
	// State is the path of the checkpoint file. If it is empty, an interrupted copy restarts from the
	// beginning.
	State string
	// Prepare, if not nil, is called before anything is written to the target, also in a dry run. It gets an estimate of what the
	// copy adds. An error ends the copy.
	Prepare func(context.Context, []Growth) error
	// Log receives messages for the user.
	Log func(string)
	// Workers is the number of pages copied concurrently, each on its own connection. Default 8.
	Workers int
	// RetryTimeout is how long to retry while a server is down. Default one minute.
	RetryTimeout time.Duration
}

// The phases of a copy.
const (
	checking  = "checking" // the first pass over a file
	copying   = "copying"
	comparing = "comparing"
)

// pageKeys is the COUNT of each SCAN: about this many keys are in a page.
const pageKeys = 1000

// Copier runs one copy.
type Copier struct {
	o       Options
	from    source
	to      *endpoint
	cluster *endpoint // the source if it is a phonond cluster, else nil
	dbs     []int
	held    map[int][]string // by database: the locks that sessions hold in the source, sorted

	libraries []Library

	mu         sync.Mutex
	all        Tally // key counts of the SCAN pages that are done
	lost       Tally // counts of the keys in databases that the target does not have
	state      state
	total      int64
	parts      []atomic.Int64 // per worker, the keys done in its current page
	quietUntil time.Time      // reportRetry logs nothing before this time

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
	if c.to, err = connect(ctx, c.o.To); err == nil {
		defer c.to.close()
		if c.o.File != nil {
			err = c.runFromFile(ctx)
		} else {
			err = c.runFromServer(ctx)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	t := Tally{Skipped: []Keys{}, Incomplete: []Keys{}, Differ: []Keys{}} // JSON shows [] rather than null
	t.add(c.all)
	t.add(c.lost)
	for i := range t.Skipped {
		if t.Skipped[i].Reason == reasonHeld {
			t.Skipped[i].Reason = reportHeld
		}
	}
	return Report{From: c.o.From.Name, To: c.o.To.Name, DryRun: c.o.DryRun, Total: c.total, Libraries: c.libraries, Tally: t, TookMs: c.took()}, err
}

func (c *Copier) runFromFile(ctx context.Context) error {
	f, err := c.openFile(ctx)
	if err != nil {
		return err
	}
	c.from = f
	return c.run(ctx)
}

func (c *Copier) runFromServer(ctx context.Context) error {
	from, err := connect(ctx, c.o.From)
	if err != nil {
		return err
	}
	defer from.close()
	if c.from = from; from.cluster {
		c.o.Log(from.Name + " is a Redis Cluster node, so only its own keys are copied. Import from each master.")
	}
	if from.phonond {
		c.cluster = from
	} else if err := from.probeFieldTTLs(ctx, c.o.Log); err != nil {
		return err
	}
	return c.run(ctx)
}

func (c *Copier) run(ctx context.Context) error {
	if c.to.cluster {
		return fmt.Errorf("%s %w", c.to.Name, ErrCluster)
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

// survey finds the selected databases that exist in the target, and the session-held locks in them.
func (c *Copier) survey(ctx context.Context) error {
	counts, total := c.from.keyCounts(), int64(0)
	for _, db := range slices.Sorted(maps.Keys(c.o.Databases)) {
		if _, ok := counts[db]; !ok {
			c.o.Log(fmt.Sprintf("The source has no keys in database %d.", db))
		}
	}
	for _, db := range slices.Sorted(maps.Keys(counts)) {
		if _, ok := c.o.Databases[db]; !ok && c.o.Databases != nil {
			continue
		}
		err := c.to.db(c.target(db)).Ping(ctx).Err()
		if externalredis.IsReply(err) && strings.Contains(err.Error(), "DB index") { // "DB index is out of range" or "invalid DB index"
			c.lost.skipAll("the target has no such database", db, counts[db])
			continue
		}
		if err == nil && c.cluster != nil {
			c.held[db], err = c.cluster.heldLocks(ctx, db)
		}
		if err != nil {
			return err
		}
		c.dbs, total = append(c.dbs, db), total+counts[db]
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

// name formats a key for messages.
func name(db int, key string) string {
	const most = 80
	if len(key) > most {
		key = key[:most] + "..."
	}
	return "database " + strconv.Itoa(db) + " " + strconv.Quote(key)
}

// Growth is a sampled key that is missing in the target. Bytes is its size, scaled up to all the keys that it
// represents.
type Growth struct {
	Key   string
	Bytes int64
}

// sampleScans bounds the SCAN calls for the sample of a database, because a sparse table returns few keys for each.
const sampleScans = 10

// estimate extrapolates the target's growth from the first keys of each database. Keys
// already in the target count as zero, so that a copy can be repeated without capacity for a duplicate.
func (c *Copier) estimate(ctx context.Context) (all []Growth, err error) {
	counts := c.from.keyCounts()
	for _, db := range c.dbs {
		sample, err := c.sample(ctx, db)
		if err != nil {
			return nil, err
		}
		scale := max(float64(counts[db])/float64(max(len(sample), 1)), 1)
		items, err := c.from.inspect(ctx, db, slices.DeleteFunc(sample, func(it item) bool { return !c.wanted(it.key) }))
		if err != nil {
			return nil, err
		}
		exists, err := c.exists(ctx, db, items)
		if err != nil {
			return nil, err
		}
		for i, it := range items {
			switch n, err := exists[i].Result(); {
			case keyIsLong(err) || n > 0 || it.kind == "":
			case err != nil:
				return nil, err
			case it.size > largeBytes: // do not scale up a large key: one outlier would inflate the estimate
				all = append(all, Growth{it.key, it.size})
			default:
				all = append(all, Growth{it.key, int64(float64(it.size) * scale)})
			}
		}
	}
	return all, nil
}

// sample returns about one page of the keys of a database.
func (c *Copier) sample(ctx context.Context, db int) (keys []item, err error) {
	at := scanPosition{DB: db}
	for range sampleScans {
		var page []item
		if page, at.Cursor, err = c.from.page(ctx, at); err != nil {
			return nil, err
		}
		if keys = append(keys, page...); at.Cursor == 0 || len(keys) >= pageKeys {
			break
		}
	}
	return keys, nil
}

// prepare calls Options.Prepare.
func (c *Copier) prepare(ctx context.Context) error {
	if c.o.Prepare == nil {
		return nil
	}
	var growth []Growth
	err := c.retry(ctx, func() (err error) {
		growth, err = c.estimate(ctx)
		return err
	})
	if err != nil {
		return err
	}
	return c.o.Prepare(ctx, growth)
}

// Package transfer copies keys and functions from a RESP server or an RDB file to a RESP server, for phononctl
// import and export. It reads a server with SCAN and type-specific commands. It writes each key with one RESTORE, or
// builds a large value under a temporary key and renames it, so that clients never see a partial value. It encodes
// RESTORE payloads itself, so the versions of source and target may differ. It deletes only its own temporary keys,
// and overwrites keys only on request.
//
// # State file
//
// The progress of a copy is saved as JSON, in which 64-bit numbers are strings:
//
//   - version: 1
//   - job: display names "from" and "to"; "from_id" and "to_id" ("run_id", cluster id, or a file's size and checksum),
//     "databases", "match" and "exclude", any change of which restarts the import
//   - phase: "copying" or "comparing"
//   - done: finished ranges: "from" and "to", each a "db" and a "cursor" of SCAN or file offset, and a "tally"
//   - tally: the previous phase's counts, as in "-o json"
//   - took_ms: total over all runs
//   - run: a random id of the process that writes the file; a process that finds another's id there exits
//   - as_of_ms: for a file, the Unix time of the first run: hash fields that had expired by then are left out
package transfer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/shared/bulk"
	"phonond/cmd/internal/infile"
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
	File *infile.File
	// Databases maps source database numbers to target numbers. Nil copies all, under the same numbers.
	Databases map[int]int
	// Match and Exclude are patterns. A key is copied if it matches Match, or Match is empty, and no pattern of
	// Exclude.
	Match    string
	Exclude  []string
	Existing Existing // applies to function libraries, too
	DryRun   bool     // write nothing
	NoVerify bool     // do not compare the keys after the copy
	// AllowStale copies a source that may lack recent writes, and reports that as a gap.
	AllowStale bool
	// State is the path of the checkpoint file. If it is empty, an interrupted copy restarts from the
	// beginning.
	State string
	// Prepare, if not nil, is called before anything is written to the target, also in a dry run. It gets an estimate
	// of what the copy adds. An error ends the copy.
	Prepare func(context.Context, []Growth) error
	// CheckCapacity, if not nil, is called with growing estimates while a streamed File is checked. An error ends the copy.
	CheckCapacity func(context.Context, []Growth) error
	// Log receives messages for the user.
	Log func(string)
	// Workers is the number of pages copied concurrently, each on its own connection. Default 8.
	Workers int
	// Pacer, if not nil, makes the copy and the comparison yield to the target's clients.
	Pacer *bulk.Pacer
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
	match   *glob.Pattern // o.Match, compiled
	exclude glob.List     // o.Exclude, compiled
	from    source
	to      *endpoint
	cluster *endpoint        // the source if it is a phonond cluster, else nil
	dbs     []int            // the source databases to copy, in ascending order
	held    map[int][]string // by database: the locks that sessions hold in the source, sorted

	libraries []Library
	gaps      []string // see [Report.Gaps]

	sourceKeys *keySet // the selected keys that the comparison has found in the source; nil before it
	extra      Extra

	mu         sync.Mutex
	all        Tally // key counts of the SCAN pages that are done
	lost       Tally // counts of the keys in databases that the target does not have
	state      state
	total      int64          // the number of keys in dbs when the run began
	parts      []atomic.Int64 // per worker, the keys done in its current page
	unanswered []string       // see [Report.Unanswered]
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
	return &Copier{
		o:       o,
		match:   glob.Compile(o.Match),
		exclude: glob.CompileList(o.Exclude),
		held:    map[int][]string{},
		parts:   make([]atomic.Int64, o.Workers),
	}
}

// Run copies the functions and the keys, and then compares the keys. If it returns an error, the report covers the work
// until then. To continue an interrupted copy, run a new Copier with the same options, which include the state file.
func (c *Copier) Run(ctx context.Context) (r Report, err error) {
	c.began = time.Now()
	c.to, err = connect(ctx, c.o.To)
	if err == nil {
		defer c.to.close()
		if c.o.File == nil {
			err = c.runFromServer(ctx)
		} else if c.from, err = c.openFile(ctx); err == nil {
			err = c.run(ctx)
		}
	}
	if err == nil {
		err = c.to.checkNotMoved(ctx)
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

	filtered := c.o.Match != "" || c.o.Databases != nil
	none := t.Keys == t.Excluded && len(t.Skipped) == 0
	if err == nil && filtered && none && len(c.from.keyCounts()) > 0 {
		c.o.Log("warning: the filters select no key of the source")
	}
	return Report{
		From:       c.o.From.Name,
		To:         c.o.To.Name,
		DryRun:     c.o.DryRun,
		Total:      c.total,
		Libraries:  c.libraries,
		Gaps:       c.gaps,
		Extra:      c.extra,
		Unanswered: c.unanswered,
		Tally:      t,
		TookMs:     c.took(),
	}, err
}

func (c *Copier) runFromServer(ctx context.Context) error {
	from, err := connect(ctx, c.o.From)
	if err != nil {
		return err
	}
	defer from.close()
	if err := c.findServerGaps(ctx, from); err != nil {
		return err
	}
	c.from = from
	if from.phonond {
		c.cluster = from
	} else if err := from.probeMemberTTLs(ctx); err != nil {
		return err
	}
	if err := c.run(ctx); err != nil {
		return err
	}
	// The source may have issued further tokens during the copy.
	if err := c.retry(ctx, func() error { return c.raiseTokens(ctx) }); err != nil {
		return err
	}
	if err := from.checkNotMoved(ctx); err != nil {
		return err
	}
	return c.findLateGaps(ctx, from)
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

	if c.state.Phase == copying { // a resumed run may already be in the phase comparing
		if err := c.walk(ctx, c.copyPage); err != nil {
			return err
		}
		if c.o.DryRun || c.o.NoVerify {
			return c.removeState()
		}
		c.mu.Lock()
		c.state.Phase = comparing
		c.state.Tally = c.all.clone()
		c.state.Done = nil
		c.mu.Unlock()
	}
	if err := c.compareAll(ctx); err != nil {
		return err
	}
	return c.removeState()
}

// survey finds the selected databases that exist in the target, and the session-held locks in them.
func (c *Copier) survey(ctx context.Context) error {
	var total int64
	counts := c.from.keyCounts()
	if len(counts) == 0 {
		c.o.Log("The source has no keys.")
	}
	for _, db := range slices.Sorted(maps.Keys(c.o.Databases)) {
		if _, ok := counts[db]; !ok {
			c.o.Log(fmt.Sprintf("The source has no keys in database %d.", db))
		}
	}

	for _, db := range slices.Sorted(maps.Keys(counts)) {
		if !c.wantedDB(db) {
			continue
		}
		err := c.to.db(c.target(db)).Ping(ctx).Err()
		if externalredis.IsNoSuchDB(err) {
			c.lost.skipAll("the target has no such database", db, counts[db])
			continue
		}
		if err == nil && c.cluster != nil {
			c.held[db], err = c.cluster.heldLocks(ctx, db)
		}
		if err != nil {
			return err
		}
		c.dbs = append(c.dbs, db)
		total += counts[db]
	}

	c.mu.Lock()
	c.total = total
	c.mu.Unlock()
	return nil
}

// wantedDB reports whether a database is to be copied.
func (c *Copier) wantedDB(db int) bool {
	_, named := c.o.Databases[db]
	return named || c.o.Databases == nil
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
	fits := func(pattern *glob.Pattern) bool { return glob.All(pattern.String()) || pattern.Match(key) }
	return (c.o.Match == "" || fits(c.match)) && !slices.ContainsFunc(c.exclude, fits)
}

// name formats a key for messages.
func name(db int, key string) string {
	const most = 80
	if len(key) > most {
		key = key[:most] + "..."
	}
	return "database " + strconv.Itoa(db) + " " + strconv.Quote(key)
}

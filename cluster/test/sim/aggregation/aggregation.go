// Package aggregation is the simulator's workload for aggregators. Clients add numbered events, store them in a model of
// a database, and die at any step. At the end, [Workload.Check] counts every event.
//
// A key collects eventsPerKey consecutive events of one source or writer. Each event adds 1 to its own hexadecimal digit
// of the key's sum, so the sum tells how often each was counted.
//
// Further clients store the records of references behind the same kind of guard: see records.go.
package aggregation

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history"
)

// Name is the aggregator's name. It is also a prefix of all its keys, or of their tags.
const Name = "aggregates:views"

const eventsPerKey = 12

var (
	declaration = []string{"AGG.DECLARE", Name, "n", "sum", "low", "min", "high", "max", "latest", "last", "CONFIRM"}
	columns     = []string{"FIELDS", "4", "n", "low", "high", "latest"}
)

// Do sends one command.
type Do func(args ...string) (resp.Value, error)

// Workload holds what the clients of one run share.
type Workload struct {
	now       func() time.Duration
	violation func(format string, args ...any)

	mu         sync.Mutex
	db         database
	sources    map[string]acknowledgement // the highest position of each source that the cluster has reported
	batches    []*batch                   // those of the writers
	rejected   map[string]time.Duration   // when a row with each key was first rejected
	deferred   map[string]time.Duration   // and deferred
	sent       map[string]int             // the highest event of each source and writer that has been sent
	readings   []reading
	losses     []Loss
	undeclared bool
	unstored   bool // see [Workload.HoldStorers]

	checksGuard bool            // AGG.CHECK has succeeded
	sabotages   int             // see [Workload.Saboteur]
	losesData   bool            // they may lose stored rows
	mismatches  []time.Duration // those before the first sabotage
	resolved    bool            // AGG.RESOLVE has been sent
	// unboundAt is when the guard was last written without its binding, as by a worker of 0.7.0, or 0. The binding may
	// then lack deferred rows.
	unboundAt time.Duration

	records   recordTable
	uncertain []time.Duration // when REF.GUARD has replied that a record is possibly stored
}

// Loss is a period in which the cluster may have discarded what it has acknowledged.
type Loss struct{ From, Until time.Duration }

type acknowledgement struct {
	position int
	at       time.Duration
}

// New returns a workload that reports its findings to violation.
func New(now func() time.Duration, violation func(format string, args ...any)) *Workload {
	return &Workload{
		now:       now,
		violation: violation,
		db:        database{tables: emptyTables(), backup: emptyTables()},
		records:   recordTable{guards: map[string]int64{}, marks: map[string]int64{}, stored: map[string]int{}, merged: map[string]Loss{}},
		sources:   map[string]acknowledgement{},
		sent:      map[string]int{},
		deferred:  map[string]time.Duration{},
		rejected:  map[string]time.Duration{},
	}
}

// Lose records a recovery, or a deletion of the aggregator.
func (w *Workload) Lose(l Loss) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.losses = append(w.losses, l)
}

// Sabotages returns how often the database was changed behind the cluster's back.
func (w *Workload) Sabotages() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.sabotages
}

// HoldDeclarations keeps the clients from creating the aggregator until release is called.
func (w *Workload) HoldDeclarations() (release func()) {
	set := func(held bool) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.undeclared = held
	}
	set(true)
	return func() { set(false) }
}

// HoldStorers stops or resumes the storers, as if their processes were suspended.
func (w *Workload) HoldStorers(held bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unstored = held
}

// expectedErrors are the prefixes of the error replies that a correct client can get, besides those of an unavailable
// cluster.
var expectedErrors = []string{"NOAGGREGATOR ", "UNCONFIRMED ", "NOCLAIM ", "NOSESSION ", "MISMATCH "}

// send sends a command without holding w.mu, and declares the aggregator if it is missing. ok is true for a reply other
// than an error.
func (w *Workload) send(do Do, args ...string) (v resp.Value, outcome history.Outcome, ok bool, err error) {
	w.mu.Unlock()
	v, err = do(args...)
	w.mu.Lock()
	outcome = history.Classify(v, err)
	if outcome != history.Answered || !v.IsError() {
		return v, outcome, outcome == history.Answered, err
	}
	if !history.IsGated(v) && !slices.ContainsFunc(expectedErrors, func(prefix string) bool { return strings.HasPrefix(v.Str, prefix) }) {
		w.violation("%.200q got %s", args, v.Str)
	}
	if strings.HasPrefix(v.Str, "NOAGGREGATOR ") && !w.undeclared {
		_, _, _, err = w.send(do, declaration...)
	}
	return v, outcome, false, err
}

func keyOf(origin string, event int) string {
	return origin + "/" + strconv.Itoa((event-1)/eventsPerKey)
}

func digitOf(event int) int { return 4 * ((event - 1) % eventsPerKey) }

// sampleOf returns the sample of a source's event.
func sampleOf(event int) string { return fmt.Sprintf("%d:%08x", event, event) }

// addCall returns the AGG.ADD of the events after from, up to and including to.
func (w *Workload) addCall(kind, name, origin, previous string, from, to int, options ...string) []string {
	w.sent[origin] = max(w.sent[origin], to)
	args := slices.Concat([]string{"AGG.ADD", Name, kind, name, previous, strconv.Itoa(to)}, options, columns)
	for event := from + 1; event <= to; event++ {
		number := strconv.Itoa(event)
		args = append(args, keyOf(origin, event), fmt.Sprint(int64(1)<<digitOf(event)), number, number, number)
	}
	return args
}

// positionOf parses a position, and returns 0 for none.
func positionOf(v resp.Value) int {
	n, _ := strconv.Atoi(v.Str)
	return n
}

func formatPosition(n int) string {
	if n == 0 {
		return ""
	}
	return strconv.Itoa(n)
}

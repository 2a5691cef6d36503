package aggregation

import (
	"cmp"
	"encoding/base64"
	"maps"
	"math/rand/v2"
	"strings"
	"time"
)

// database is the table of totals, and the guard.
type database struct {
	tables
	backup tables // an earlier state
	// unreported is set from a commit until the cluster is known to have heard of it.
	unreported bool
	// lockedBy is the attempt whose transaction has locked the guard. The database ends it at lockedUntil.
	lockedBy    *attempt
	lockedUntil time.Duration
}

type tables struct {
	rows       map[string]row
	generation int64
	positions  string
	binding    string
	foreign    bool // the binding is another cluster's
}

func (t tables) clone() tables {
	t.rows = maps.Clone(t.rows)
	return t
}

func emptyTables() tables { return tables{rows: map[string]row{}} }

const transactionTimeout = 4 * time.Second

type row struct{ n, low, high, latest int64 }

func (db *database) upsert(key string, r row) {
	if old, ok := db.rows[key]; ok {
		r = row{n: old.n + r.n, low: min(old.low, r.low), high: max(old.high, r.high), latest: cmp.Or(r.latest, old.latest)}
	}
	db.rows[key] = r
}

// foreignGeneration is the guard that another cluster writes. No recovery raises the tokens that far.
const foreignGeneration = 1 << 62

// Saboteur returns the step function of a client that changes the database behind the cluster's back: it rolls it back,
// replaces it by an empty one, or writes the guard as another cluster would. goesBack says whether the cluster may
// be recovered or restored, after which only a replay is exact.
func (w *Workload) Saboteur(rng *rand.Rand, goesBack bool) func(Do) error {
	var next time.Duration
	w.losesData = rng.IntN(2) > 0 || goesBack // otherwise the events without a source stay checked
	return func(Do) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if !w.checksGuard || w.now() < next {
			return nil
		}
		next = w.now() + time.Duration(rng.Int64N(int64(12*time.Second)))
		db := &w.db
		switch n := rng.IntN(10); {
		case n == 9 && !goesBack:
			w.records.takeTable()
			return nil
		case n < 3:
			db.backup = db.clone()
			return nil
		case !w.losesData && db.unreported: // accepting the database would repeat that generation, as documented
			return nil
		case n >= 8 && db.binding != "" && !db.foreign:
			db.binding, db.foreign = ofAnotherCluster(db.binding), true
		case n == 3 || !w.losesData:
			db.generation, w.unboundAt = foreignGeneration+rng.Int64N(1000), w.now()
		case n == 4:
			db.tables = emptyTables()
			w.losses = append(w.losses, Loss{Until: w.now()})
		default:
			db.tables = db.backup.clone()
			w.losses = append(w.losses, Loss{Until: w.now()})
		}
		db.lockedBy = nil
		w.sabotages++
		return nil
	}
}

// ofAnotherCluster changes the first two items of a binding, which are the cluster's id and its lineage.
func ofAnotherCluster(binding string) string {
	version, text, _ := strings.Cut(binding, ":")
	list, _ := base64.StdEncoding.DecodeString(text)
	list[1], list[2+list[0]] = '#', '#'
	return version + ":" + base64.StdEncoding.EncodeToString(list)
}

// resolve does what the error of a mismatch tells an operator to do.
func (w *Workload) resolve(do Do) error {
	if w.sabotages == 0 { // only abandoned replicas may see a mismatch, which nobody resolves
		w.mismatches = append(w.mismatches, w.now())
		return nil
	}
	w.resolved = true
	if !w.losesData {
		_, _, _, err := w.send(do, "AGG.RESOLVE", Name, "ACCEPT")
		return err
	}
	_, _, ok, err := w.send(do, "AGG.RESOLVE", Name, "REPLAY")
	loss := Loss{Until: w.now()}
	if !ok {
		loss.Until += time.Minute // it may be applied late
	}
	w.losses = append(w.losses, loss)
	return err
}

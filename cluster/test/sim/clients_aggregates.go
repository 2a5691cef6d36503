package sim

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"phonond/cluster/test/sim/aggregation"
	"phonond/cmd/phononctl/backup"
	"phonond/fsm"
	"phonond/redisproto/resp"
	"phonond/scripts/lab/history/suite"
)

// aggregatesWorkload is the workload of package aggregation.
const aggregatesWorkload = "aggregates"

// These name, in [Result.Witnessed], the events that were found counted exactly once, the live totals that were
// checked in full, the updates that sqlguard has stored, and the changes of the database behind the cluster's back.
const (
	aggregatedEvents = "aggregated"
	liveTotals       = "live totals"
	guardedUpdates   = "guarded updates"
	databaseFaults   = "database faults"
)

// startAggregates starts two readers of one source, one of another, two writers, three storers, a reader of
// live totals, and two workers with records. In half of the runs, the database is rolled back or replaced now and then.
// In a quarter, one reader and one storer are of 0.7.0.
func (r *run) startAggregates(clients *sync.WaitGroup, firstID int) {
	rng := func(name string) *rand.Rand { return suite.Rand(r.seed, "aggregates "+name) }
	w := r.aggregates
	mixed := r.has("upgrade-hold") || rng("releases").IntN(4) == 0
	steps := []func(aggregation.Do) error{
		w.Reader(rng("a1"), "a", mixed), w.Reader(rng("a2"), "a", false), w.Reader(rng("b"), "b", false),
		w.RecordWorker(rng("r1"), "r1"), w.RecordWorker(rng("r2"), "r2"),
	}
	for _, name := range []string{"x", "y"} {
		steps = append(steps, w.Writer(rng(name), name))
	}
	sabotaged := rng("database").IntN(2) == 0
	for _, name := range []string{"s1", "s2", "s3"} {
		steps = append(steps, w.Storer(rng(name), name, mixed && name == "s1"))
	}
	steps = append(steps, w.Getter(rng("getter"), "a", "b", "x", "y"))
	if sabotaged {
		goesBack := r.plan.routine != nil && r.plan.routine.recovers || r.plan.hasFault("recover", "restore")
		steps = append(steps, w.Saboteur(rng("saboteur"), goesBack))
	}
	for i, step := range steps {
		r.startClient(clients, r.dial, firstID+i, 1, 40, r.plan.thinkTime, true, func(_ string, conn suite.Conn) error {
			return step(oneByOne(conn))
		})
	}
}

// oneByOne sends single commands over conn.
func oneByOne(conn suite.Conn) aggregation.Do {
	return func(args ...string) (resp.Value, error) {
		replies, err := conn.Pipe([][]string{args})
		if err != nil {
			return resp.Value{}, err
		}
		return replies[0], nil
	}
}

// aggregateThrough runs a new reader, storer and record worker on one node for a few seconds. On the lost side of a
// partition, they take the database ahead of the survivors. The other clients soon end up waiting on the side without a quorum.
func (r *run) aggregateThrough(rng *rand.Rand, node string) {
	conn, err := r.dial(node)
	if err != nil {
		return
	}
	defer conn.Close()
	do := oneByOne(timedConn{Client: conn, run: r, limited: true})
	w, name := r.aggregates, fmt.Sprint("s", rng.Uint32())
	read, store, record := w.Reader(rng, "a", false), w.Storer(rng, name, false), w.RecordWorker(rng, name+"r")
	for end := time.Now().Add(5 * time.Second); time.Now().Before(end); {
		if read(do) != nil || store(do) != nil || record(do) != nil || record(do) != nil {
			return
		}
		time.Sleep(between(rng, 10*time.Millisecond, 300*time.Millisecond))
	}
}

// checkAggregates stores what is left, and counts all events.
func (r *run) checkAggregates() {
	for _, recovery := range r.recoveries {
		until := slices.Max(append(slices.Collect(maps.Values(recovery.Rejoined)), recovery.Healed))
		r.aggregates.Lose(aggregation.Loss{From: recovery.LossFrom, Until: until})
	}
	drain, positions := r.aggregates.Drainer()
	r.until(func() error {
		return drain(func(args ...string) (resp.Value, error) { return r.reply(r.cluster.Names()[0], args...) })
	})
	r.aggregated = r.aggregates.Check(positions)
	r.liveTotals = r.aggregates.CheckReadings()
	r.guardedUpdates = r.aggregates.CheckRecords()
}

// restoreAggregator restores a backup in place while the aggregator is in use. Usually it has been deleted first.
func (m *restoreScenario) restoreAggregator() bool {
	r, rng := m.r, m.rng
	m.prefix = aggregation.Name
	if m.backUp() != nil || !m.hasAggregator() {
		return false
	}
	r.nemesis.pause(between(rng, 0, 10*time.Second))
	if rng.IntN(3) > 0 { // otherwise the clients declare it again before the restore, which then leaves it alone
		defer r.aggregates.HoldDeclarations()()
	}
	if rng.IntN(4) > 0 {
		m.deleteAggregator(rng.IntN(2) == 0)
	}
	m.restore()
	r.nemesis.note("restore-aggregator")
	return true
}

// hasAggregator reports whether the backup has the aggregator, which may not have been declared yet.
func (m *restoreScenario) hasAggregator() (found bool) {
	err := backup.Read(bytes.NewReader(m.file.Bytes()), func(backup.Group) {}, func(b fsm.Block) error {
		items, err := b.Items()
		found = found || slices.ContainsFunc(items, func(i fsm.BackupItem) bool {
			return bytes.HasPrefix(i.Key, []byte(m.prefix))
		})
		return err
	})
	return found && err == nil
}

// deleteAggregator stands for FLUSHALL, which would also delete the keys of other workloads. With partly, it keeps
// some keys.
func (m *restoreScenario) deleteAggregator(partly bool) {
	del := []string{"DEL"}
	for _, suffix := range []string{"nodelist", "completions", "refcount"} {
		del = append(del, fmt.Sprint("phonon_", aggregation.Name, ".", suffix))
	}
	parts, err := m.send([][]string{{"KEYS", aggregation.Name + ".*"}})
	if err != nil || len(parts[0].Elems) == 0 {
		return
	}
	for _, key := range parts[0].Elems {
		del = append(del, key.Str)
	}
	if partly {
		keys := del[1:]
		m.rng.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
		del = del[:2+m.rng.IntN(len(keys))]
	}
	loss := aggregation.Loss{}
	if _, err := m.send([][]string{del}); err != nil {
		loss.Until = time.Minute // it may be applied late
	}
	loss.Until += m.r.monitor.now()
	m.r.aggregates.Lose(loss)
}

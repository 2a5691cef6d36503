// Package sim injects faults into clusters in virtual time, and checks their logs and their clients' replies. Only
// tests use it ("make sim"); it never opens a socket. docs/develop/testing.md says how to run it.
//
// A seed determines a run: the cluster, its thresholds, the workload, the faults and, with the overlay of package
// replay, the order of goroutines. A run is one testing/synctest bubble, and needs a process of its own.
//
// plan.go makes the seed's choices, clients*.go drive the workloads, and nemesis.go schedules the faults in faults*.go.
// monitor.go checks Raft's invariants, and liveness.go that a quorum serves its clients while other faults persist.
//
// One seed in five spends its run on a routine (faults_routine.go), which repeats one or two procedures on the same
// keys: a migration there and back, recoveries of the same region, or recoveries of each side. Meanwhile, transactions
// keep watching keys. Half of the recoveries meet another fault (faults_disturb.go), unless their episode is over.
//
// Most seeds generate commands from the syntax in the command table, and package witness checks their replies.
// The others run the workloads of package history, whose models can also catch a bug in the state machine itself.
// Every second seed adds the workload of package owners, with restricted users and pools of connections. Two more
// clients aim at the expiry of sessions (clients_keepalive.go), and at the isolation of databases (clients_databases.go).
// Beside the workloads of package history, subscribers check the messages of writes (clients_messages.go).
//
// The thresholds vary so that a small run reaches code that normally needs much data. Raft's invariants are checked at
// every disk write and apply. After each episode of faults, a bare quorum must accept writes within a minute.
// In a third of the runs with generated commands, entries have allowances of a few kilobytes, and in half of all runs
// the budget for replies is small (memory.go).
// Migrations must finish, and no repair may reduce the number of failures that a group can survive.
//
// # Exemptions
//
// This is all that the simulation withholds or leaves unchecked.
//
//   - CLUSTERDOWN, TRYAGAIN, LOADING, EXECABORT and the refusals of scripts are accepted at any time, because they
//     depend on a node's view. The liveness check bounds them.
//   - A read may be refused as too large in a run with a small budget for replies.
//   - EXEC may abort without a write if a recovery falls between WATCH and EXEC, and a watched key is in that group or
//     in a running migration. So it may if a watched key has changed groups in a run with a recovery; the guarantees
//     allow both. It may always do so after a SWAPDB or a chunked request, whose keys are unknown, and once a group has
//     trimmed its watched keys twice since WATCH.
//   - EXEC may overlook a watched key that one entry creates and deletes, because versions do not show that. If the key
//     has migrated or has its old version again, it may also overlook a write that a recovery may have lost.
//   - A write that a recovery may have lost may be applied again, or although it was rejected. A connection's commands
//     are not ordered across a recovery, nor are those of a pipeline on different tags if one follows a migration.
//   - A flush may be applied repeatedly in a run with migrations, and during one DBSIZE is unchecked and KEYS is not
//     atomic, as the guarantees allow.
//   - After a recovery, sessions may end early, as the guarantees allow. After one during a migration, any key counts
//     as recovered, because the checkers do not follow a key's groups over time.
//   - A recovery that claims no loss excuses none. After any other, on a recovered group's keys, a request has an unknown outcome if it falls in the loss window, or goes through a
//     lost node that has not rejoined. Such a node may serve stale reads, and lost writes may be announced. Locks may
//     be revoked in any group.
//   - A recovery, the deletion of an aggregator's keys, a rollback of its database or a replay may lose or repeat its
//     dead letters and events without a source: see docs/operate/repair-aggregators.md. So it may its deferred rows if
//     a worker of 0.7.0 has written the guard. Such rows are then unchecked, and later live totals may miss events.
//   - A write's message may be lost during a recovery, and for ten seconds after it. So it may if a replica becomes
//     leader that has started or installed a snapshot since the write. While links may be down, it may be lost if the
//     subscriber has got no message yet, or gets no later one within 29 s. In a run with migrations or recoveries, the
//     order of messages is unchecked, and only subscribers that last until the end must get all. With recoveries, one
//     may repeat with its write.
//   - An aggregator's database is accepted only if the cluster never goes back, and if its guard was not overwritten
//     between a commit and its AGG.DONE.
//   - In a run that holds an upgrade, the group that serves a pattern of SORT is unchecked. Level 9 has that fault: see
//     docs/operate/upgrades.md.
//   - A reply that depends on a random choice or the time, or comes from OBJECT ENCODING, is compared only by its
//     shape, because the state does not determine it.
//   - SCAN, RANDOMKEY, LOCK.LIST, SCRIPT EXISTS, SCRIPT KILL and what a node assembles, such as EVENTS, are unchecked.
//     After a migration, so are LOCK.AUDIT and the lists of REF.*. No single state of each group determines these
//     replies.
//   - The replies of SESSION.* are checked only for the sessions of package owners, and not their fields open-ms,
//     client and groups. During a migration, SESSION.INFO may omit a grant, because it asks one group after the other.
//   - A session with CONN may expire once its node has gone two seconds without proof that it reaches the leaders. It
//     may end with any connection whose request to bind it had an unknown outcome, and its id is then not reused. That
//     it does end after its grace period is unchecked, because a failed node leaves that to the TTL.
//   - A session whose connection has closed gets no acquisition through a connection that has opened or used its id
//     before. That one may regard the session as settled, and need not adopt it: see
//     docs/reference/guarantee-details.md.
//   - In a run with migrations, an id is reused only after SESSION.CLOSE has succeeded outside one. Otherwise the next
//     session could inherit a grant, as docs/reference/guarantee-details.md says.
//   - The rules of package owners are suspended for the ids that were in use during a recovery.
//   - A handoff is compared without locks and resources, and not if the opening entry has a client's write. Sessions
//     may end meanwhile, and the checkers of locks and merges cover those keys.
//   - A lock's queue is checked for order only among calls that are half a second apart, and only in entries that a
//     leader has begun after it got the older call. A lost wakeup is not looked for while a call has rivals in its
//     queue, and in a run with migrations only after six seconds.
//   - The fields of a reply that only the leader knows, such as a lock's queue and a record's age, are not compared.
//   - In the workloads of package history, a search for a linearization that follows a recovery may stay undecided: see
//     docs/develop/testing.md.
//   - Reads of uncommitted versions are not looked for in runs that chunk small requests, because a script that runs
//     again for its size does that rightly.
//   - A region is lost only while each region has a current replica of every group, so a recovery never begins before
//     the previous one's region is back. It meets no disk failure, restore or departing node,
//     and is never in a run with wrong clocks. Those could destroy the last replica, or falsify the reported
//     loss window. All survivors are up when the operator sends a command, as docs/operate/lost-region.md advises.
//   - A migration rarely outlasts the return of a region, so two recoveries within one are left to "make search".
//   - In a recovered group, a leader need not have the entries that it applies on its disk, and needs no quorum's
//     confirmation before its first change of members, because it starts from a snapshot. While a region is lost, an
//     entry's term is not compared with that of the replica that stores it.
//   - The first wall time that a group shows is not checked, because all clocks may have been wrong when it started.
//   - A checked repair, "maintenance", a rolling restart, "long-cut" and "snapshot-cut" run alone. Their time limits
//     and verdicts assume that nothing else fails, and the last two outlast an episode.
//   - Liveness is unchecked while a group would lack a quorum with all nodes up, or during a procedure that runs alone.
//     If some groups are left without a quorum, the others need only a serving leader. Writes cannot be expected to
//     succeed then.
//   - One disk is lost at a time, and only while every group can spare it, because three voters survive one loss.
//   - "clock set" is not checked while single nodes have wrong clocks, because the right time may be unknowable.
//   - FLUSHALL is not generated beside recoveries, restores, "disk-stall-cut" and package owners, which check keys of
//     their own.
//   - PFSELFTEST, PFDEBUG GETREG and invalid scripts are not generated. The first two cost seconds, and a node answers
//     the last itself. Restricted users send only the commands of package owners, and their rules never change.
package sim

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"phonond/scripts/harness/replay"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/suite"
)

// Options override choices of the seed.
type Options struct {
	Seed      uint64
	Faults    []string // the fault kinds, or only [anyRoutine]; if empty, the seed picks them
	Store     string   // the Raft log store: "auto", "bolt" or "wal"
	Shape     string   // the number of nodes per region, such as "2+2"
	Workloads []string // "commands", or any of [modelWorkloads]; if empty, the seed picks them
	Keep      []string // unless empty, the only [Result.Parts] that run
}

// Result is the result of a run.
type Result struct {
	Seed       uint64
	Plan       string   // a description of the run's cluster, workloads and fault kinds
	Parts      []string // the faults (f1, f2, ...) and clients (c0, c1, ...) that have run
	Trace      string   // a hash of Log
	Virtual    time.Duration
	Totals     suite.Totals
	Witnessed  map[string]int
	LocalReads int // a lower bound on the reads that a local replica served, in all workloads
	Faults     map[string]int
	Recovery   time.Duration // the time from the end of the last fault until every node served every group
	Violation  string        // the first violation, if there is any
	Events     string        // the last faults before it, and the last log lines of the nodes involved
	Log        string        // all requests, replies and applied entries, and then the nodes' logs
}

// Run runs one simulation. At the first violation it calls abort, which must end the process.
func Run(t *testing.T, o Options, abort func(Result)) Result {
	p, err := makePlan(o)
	if err != nil {
		t.Fatal(err)
	}
	var r *run
	cryptotest.SetGlobalRandom(t, o.Seed)
	replay.IdleOnMutexes()
	replay.Seed(o.Seed, p.yieldOdds, p.stallOdds, int64(p.maxStall))
	synctest.Test(t, func(t *testing.T) {
		r = newRun(t, o, p)
		r.monitor.report = func(violation string) { abort(r.result(violation)) }
		r.simulate()
	})
	if len(r.parts) < len(o.Keep) {
		t.Fatalf("of %v, only %v have run: the command is mistyped, or from another binary", o.Keep, r.parts)
	}
	report := r.suite.Check(history.CheckOptions{
		MaxDuration:     answerWithin + r.paused,
		Healed:          r.healed,
		Grace:           lockGrace,
		Stable:          r.healed + stableAfter,
		WakeWithin:      wakeWithin + leaderReturnTrips*r.plan.interRegionRTT,
		SubSessionDelay: subSessionTrips * r.plan.interRegionRTT,
		// The workloads never hold as many grants as the default limit.
		SessionsEndInSteps: r.plan.limits.DrainGrants != 0,
	}, r.recoveries)
	if len(report.Violations) > 0 {
		abort(r.result(report.Violations[0]))
	}
	res := r.result("")
	res.Totals, res.Faults, res.Witnessed = report.Totals, r.nemesis.count, r.witness.Counts()
	res.Witnessed[aggregatedEvents] = r.aggregated
	res.Witnessed[requiredMessages] = r.requiredMessages
	res.Witnessed[liveTotals] = r.liveTotals
	res.Witnessed[guardedUpdates] = r.guardedUpdates
	res.Witnessed[databaseFaults] = r.aggregates.Sabotages()
	if r.owners != nil {
		maps.Copy(res.Witnessed, r.owners.Counts())
	}
	return res
}

func (r *run) result(violation string) Result {
	log := strings.ReplaceAll(r.cluster.Logs(), os.TempDir(), "")
	r.mu.Lock()
	defer r.mu.Unlock()
	all := strings.ReplaceAll(r.history.String(), os.TempDir(), "") + log
	res := Result{
		Seed:       r.seed,
		Plan:       r.plan.String(),
		Parts:      r.parts,
		Trace:      fmt.Sprintf("%.12x", sha256.Sum256([]byte(all))),
		Log:        all + r.stacks,
		Virtual:    r.duration,
		LocalReads: r.localReads,
		Recovery:   r.recovery,
		Violation:  violation,
	}
	if violation != "" {
		involved := slices.DeleteFunc(r.cluster.Names(), func(name string) bool {
			return !strings.Contains(violation, name)
		})
		if len(involved) == 0 {
			involved = r.cluster.Names()
		}
		res.Events = lastEvents(log, append(involved, nemesisName))
	}
	return res
}

// lastEvents returns the last log lines of each of the nodes.
func lastEvents(log string, nodes []string) (events string) {
	const perNode = 6
	found := map[string]int{}
	for _, line := range slices.Backward(strings.Split(log, "\n")) {
		_, node, _ := strings.Cut(line, " node=")
		node, _, _ = strings.Cut(node, " ")
		found[node]++
		if found[node] <= perNode && slices.Contains(nodes, node) {
			events = fmt.Sprintf("  %.200s\n%s", strings.TrimPrefix(line, "time=2000-01-01T"), events)
		}
	}
	return events
}

// between returns a random duration between min and max, biased towards min.
func between(rng *rand.Rand, min, max time.Duration) time.Duration {
	x := rng.Float64()
	return min + time.Duration(x*x*float64(max-min))
}

// logUniform returns a number from min to max, in which every order of magnitude is equally likely.
func logUniform[N ~int | ~int64 | ~uint64](rng *rand.Rand, min, max N) N {
	return N(float64(min) * math.Pow(float64(max+1)/float64(min), rng.Float64()))
}

// perhaps is like logUniform, but returns 0 half of the time.
func perhaps[N ~int | ~int64 | ~uint64](rng *rand.Rand, min, max N) N {
	return N(rng.IntN(2)) * logUniform(rng, min, max)
}

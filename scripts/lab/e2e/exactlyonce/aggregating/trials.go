//go:build unix

package aggregating

import (
	"context"
	"os"
	"syscall"
	"time"
)

// The variants of a trial. In all but the last, the workers have the option table.
const (
	onPostgres = "postgres" // the asyncio worker uses asyncpg
	onMariaDB  = "mariadb"
	onSQLite   = "sqlite"
	withStore  = "store" // a store function writes to PostgreSQL
)

var startServer = map[string]func(context.Context) (server, error){
	onPostgres: startPostgres,
	onMariaDB:  startMariaDB,
	onSQLite:   startSQLite,
}

var (
	all          = []string{onPostgres, onMariaDB, onSQLite, withStore}
	tables       = []string{onPostgres, onMariaDB, onSQLite}
	servers      = []string{onPostgres, onMariaDB}
	postgresBoth = []string{onPostgres, withStore}
	postgresOnly = []string{onPostgres}
)

// kind describes a trial. When its scenario returns, the fault is over.
type kind struct {
	name     string
	scenario func(*trial, context.Context) error
	begin    func(*trial, context.Context) error // starts the workers; nil for [trial.startOwnWorkers]
	every    time.Duration                       // the interval; 0 for [defaultInterval]

	on, short []string // its variants, and those that are part of a short run

	standalone            bool // the scenario starts its own workers, and checks their results
	mismatches            bool // the database does not match for a while, although nothing is lost
	ownServer, ownCluster bool // the scenario stops the servers
	losesState            bool // events without a source and dead letters are lost, as in a recovery or a replay
}

// disturbsReaders reports whether get may fail during the scenario. A fault of another worker is no reason for that.
func (k *kind) disturbsReaders() bool {
	return k.ownServer || k.ownCluster || k.mismatches || k.losesState
}

var trials = []kind{
	{name: "outage", on: all, short: postgresOnly, scenario: (*trial).outage, every: 2 * time.Second, ownServer: true},
	{name: "kill", on: all, short: []string{onMariaDB}, scenario: atEachPoint(kill)},
	{name: "stop", on: servers, scenario: atEachPoint(suspend)}, // in SQLite, a stopped process keeps its lock
	{name: "interrupt", on: tables, scenario: atEachPoint(interrupt(os.Interrupt))},
	{name: "cut+interrupt", on: all, scenario: atEachPoint(cut, interrupt(os.Interrupt))},
	{name: "exit", on: tables, scenario: atEachPoint(interrupt(syscall.SIGTERM))},
	{name: "handler", on: tables, scenario: atEachPoint(flushInHandler)},
	{name: "cut", on: tables, scenario: atEachPoint(cut)},
	{name: "late", on: tables, scenario: atEachPoint(delayRequest)},
	{name: "session", on: tables, scenario: atEachPoint(closeSession)},
	{name: "cut+session", on: all, short: []string{onSQLite}, scenario: atEachPoint(closeSession, cut)},
	{name: "partition", on: tables, scenario: atEachPoint(partition)},
	{name: "nodelist", on: tables, scenario: atEachPoint(deleteNodelist)},
	{name: "cut+nodelist", on: tables, scenario: atEachPoint(deleteNodelist, cut)},
	{name: "leader", on: tables, scenario: atEachPoint(killLeader), ownCluster: true},
	{name: "slow", on: postgresOnly, scenario: (*trial).slow},
	{name: "hung", on: postgresOnly, scenario: (*trial).hung, ownServer: true},
	{name: "commit", on: postgresBoth, scenario: (*trial).lateCommit},
	{name: "full", on: tables, scenario: (*trial).full, ownCluster: true, ownServer: true},
	{name: "recovery", on: all, short: []string{withStore}, scenario: (*trial).recovery, ownCluster: true, losesState: true},
	{name: "rebuilt", on: tables, scenario: (*trial).rebuilt, ownCluster: true, losesState: true},
	{name: "restored", on: tables, scenario: (*trial).restored, ownCluster: true, losesState: true},
	{name: "parts", on: tables, scenario: (*trial).deleteParts, ownCluster: true, losesState: true},
	{name: "flushdb", on: all, scenario: (*trial).flushDB, ownCluster: true, losesState: true},
	{name: "recounted", on: tables, scenario: (*trial).recounted, ownCluster: true, losesState: true},
	{name: "promotion", on: postgresOnly, short: postgresOnly, scenario: (*trial).promotion, ownServer: true, losesState: true},
	{name: "dump", on: all, scenario: (*trial).dump, losesState: true},
	{name: "dump+close", on: tables, scenario: (*trial).dumpAndClose, losesState: true},
	{name: "emptied", on: postgresBoth, scenario: (*trial).emptied, ownServer: true, losesState: true},
	{name: "replaced", on: postgresOnly, scenario: (*trial).replaced, ownServer: true, losesState: true},
	{name: "guard-row", on: all, scenario: loseGuard("DELETE FROM phonond_aggregators"), mismatches: true},
	{name: "guard-table", on: all, scenario: loseGuard("DROP TABLE phonond_aggregators"), mismatches: true},
	{name: "dev-before", on: tables, begin: (*trial).devFirst, scenario: (*trial).undisturbed, losesState: true},
	{name: "dev-after", on: all, short: postgresOnly, scenario: (*trial).devBetween},
	{name: "dev-beside", on: tables, scenario: (*trial).devBeside},
	{name: "release", on: all, begin: (*trial).oldWorkersFirst, scenario: (*trial).mixedReleases},
	{name: "types", on: servers, short: postgresOnly, scenario: (*trial).shareTypes, standalone: true}, // SQLite has no decimals
}

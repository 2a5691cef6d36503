//go:build unix

package aggregating

import (
	"context"
	"os"
	"syscall"
	"time"
)

// kind describes a trial. When its scenario returns, the fault is over.
type kind struct {
	name     string
	scenario func(*trial, context.Context) error
	begin    func(*trial, context.Context) error // starts the workers; nil for [trial.startOwnWorkers]
	every    time.Duration                       // the interval; 0 for [defaultInterval]

	short                   bool // it is part of a short run
	ownPostgres, ownCluster bool // the scenario stops the servers
	losesState              bool // events without a source and dead letters are lost, as in a recovery or a replay
}

var trials = []kind{
	{name: "outage", scenario: (*trial).outage, every: 2 * time.Second, ownPostgres: true, short: true},
	{name: "kill", scenario: atEachPoint(kill), short: true},
	{name: "stop", scenario: atEachPoint(suspend)},
	{name: "interrupt", scenario: atEachPoint(interrupt(os.Interrupt))},
	{name: "cut+interrupt", scenario: atEachPoint(cut, interrupt(os.Interrupt))},
	{name: "exit", scenario: atEachPoint(interrupt(syscall.SIGTERM))},
	{name: "handler", scenario: atEachPoint(flushInHandler)},
	{name: "cut", scenario: atEachPoint(cut)},
	{name: "late", scenario: atEachPoint(delayRequest)},
	{name: "session", scenario: atEachPoint(closeSession)},
	{name: "cut+session", scenario: atEachPoint(closeSession, cut), short: true},
	{name: "partition", scenario: atEachPoint(partition)},
	{name: "nodelist", scenario: atEachPoint(deleteNodelist)},
	{name: "cut+nodelist", scenario: atEachPoint(deleteNodelist, cut)},
	{name: "leader", scenario: atEachPoint(killLeader), ownCluster: true},
	{name: "slow", scenario: (*trial).slow},
	{name: "hung", scenario: (*trial).hung, ownPostgres: true},
	{name: "commit", scenario: (*trial).lateCommit},
	{name: "full", scenario: (*trial).full, ownCluster: true, ownPostgres: true},
	{name: "recovery", scenario: (*trial).recovery, ownCluster: true, losesState: true, short: true},
	{name: "rebuilt", scenario: (*trial).rebuilt, ownCluster: true, losesState: true},
	{name: "restored", scenario: (*trial).restored, ownCluster: true, losesState: true},
	{name: "parts", scenario: (*trial).deleteParts, ownCluster: true, losesState: true},
	{name: "flushdb", scenario: (*trial).flushDB, ownCluster: true, losesState: true},
	{name: "recounted", scenario: (*trial).recounted, ownCluster: true, losesState: true},
	{name: "promotion", scenario: (*trial).promotion, ownPostgres: true, losesState: true, short: true},
	{name: "dump", scenario: (*trial).dump, losesState: true},
	{name: "dump+close", scenario: (*trial).dumpAndClose, losesState: true},
	{name: "emptied", scenario: (*trial).emptied, ownPostgres: true, losesState: true},
	{name: "replaced", scenario: (*trial).replaced, ownPostgres: true, losesState: true},
	{name: "guard-row", scenario: loseGuard("DELETE FROM phonond_aggregators")},
	{name: "guard-table", scenario: loseGuard("DROP TABLE phonond_aggregators")},
	{name: "dev-before", begin: (*trial).devFirst, scenario: (*trial).undisturbed, losesState: true},
	{name: "dev-after", scenario: devBetween("--replay"), losesState: true, short: true},
	{name: "dev-accept", scenario: devBetween("--accept", "-events", "0")},
	{name: "dev-beside", scenario: (*trial).devBeside, losesState: true},
	{name: "release", begin: (*trial).oldWorkersFirst, scenario: (*trial).mixedReleases},
}

//go:build unix

package storing

import (
	"context"
	"fmt"
)

// kind describes a trial. When its scenario returns, the fault is over and the caches are empty.
type kind struct {
	name     string
	scenario func(*trial, context.Context) error
	flags    []string // of each worker of a fleet

	ownPostgres, ownCluster bool // the scenario stops the servers
	metered                 bool // the workers' traffic is counted
	oldWorkers              bool // the fleets start with the oldest supported release, so it is no part of a short run
}

var (
	plain   = []string{"", ""}
	padded  = fmt.Sprint("-padding ", padding)
	hasty   = fmt.Sprint("-execute-timeout ", executeTimeout.Seconds())
	hotFlag = fmt.Sprint("-hard ", hardTimeout.Seconds())
)

var trials = []kind{
	{name: "slow", scenario: (*trial).slow, flags: plain},
	{name: "outage", scenario: (*trial).outage, flags: []string{padded, padded}, ownPostgres: true},
	{name: "hung", scenario: (*trial).hung, flags: []string{hasty, hasty}, ownPostgres: true},
	{name: "backlog", scenario: (*trial).backlog, flags: []string{""}, ownPostgres: true, metered: true},
	{name: "late", scenario: (*trial).lateCommit, flags: []string{hasty, hasty}},
	{name: "rejected", scenario: (*trial).rejected, flags: plain},
	{name: "hot", scenario: (*trial).hot, flags: []string{hotFlag, hotFlag, hotFlag}},
	{name: "fields", scenario: (*trial).fields, flags: []string{"", "-clicks", "-clicks"}},
	{name: "recovery", scenario: (*trial).recovery, flags: plain, ownCluster: true},
	{name: "rebuilt", scenario: (*trial).rebuilt, flags: plain, ownCluster: true},
	{name: "release", scenario: (*trial).mixedReleases, flags: plain, oldWorkers: true},
}

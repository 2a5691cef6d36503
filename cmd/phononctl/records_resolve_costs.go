package main

import (
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/shared/cli"
)

// costs explains each way to resolve a mismatch. An empty text does not apply.
type costs struct {
	// both is what either way does.
	both, replay, accept string
}

// guardCause is a reason for which a guard refuses an aggregator's generation.
type guardCause struct {
	sign string // a part of the cluster's error
	costs
}

const (
	replayFromGuard = "Sources count again from the guard's positions, so they must still have those events. Without a " +
		"guard they count from their start, which is twice unless the table is empty."
	acceptAsItIs = "Events that the database has lost stay lost, and those that another cluster has stored there stay " +
		"counted. If the guard was overwritten in the moment after a commit, that commit's rows count twice."
)

var guardCauses = []guardCause{
	{"written by another cluster", costs{
		both: "Either way, this cluster takes the guard over, as a rebuilt cluster should. The other cluster is " +
			"refused from then on, so do not go on if it is still in use.",
		replay: replayFromGuard,
		accept: "Events that both clusters have counted then count twice.",
	}},
	{"it has no guard", costs{
		both: "Either way, the aggregator adopts the next database without a guard in which a worker stores, and the " +
			"previous one is refused from then on. Stop any worker that uses a wrong database first.",
		replay: "Sources count again from their start, so they must still have all events. That is twice unless the " +
			"table is empty.",
		accept: "What was stored in the previous database is not copied.",
	}},
	{"the guard covers", costs{
		both: "Either way, the guard covers the workers' table from then on, as it should after a rename. " +
			"No totals are copied.",
		replay: replayFromGuard,
		accept: "That is exact if the table was only renamed.",
	}},
	{"would count twice by", costs{
		replay: "This aggregator replaces the other one, as after a change of its name or database number: sources " +
			"go on from the other's positions, so they must still have the later events. Stop the other's workers first.",
		accept: "Both aggregators count the source from then on, so each event that both have read counts twice.",
	}},
}

const takesTableOver = "This cluster takes the table phonond_generations over for all resources. Its earlier writers " +
	"are refused from then on, unless they already share it with this cluster."

// tableCauses are the reasons for which sqlguard's table refuses a record, if accepting it does more or less than
// takesTableOver says.
var tableCauses = []guardCause{
	{"was taken over by", costs{accept: "This cluster then shares the table phonond_generations, for all resources, " +
		"with the cluster that has taken it over: that one is not shut out, and they must use different keys. Any " +
		"other earlier writer is refused from then on, unless it already shares the table with this cluster."}},
	{"phonond_generations has lost writes", costs{accept: "Storing goes on in the database as it is, for all " +
		"resources. The records that it has lost stay lost, because the cluster has deleted them. If another copy of " +
		"the database has them, connect the workers to that one instead."}},
	{"phonond_generations is empty", costs{accept: "This admits the refused table for all resources. Empty " +
		"tables look alike, so stop any worker that uses a wrong one first. Nothing is copied, and the previous " +
		"database stays admitted."}},
}

// costsOf returns the costs of the cause that the error shows, or otherwise.
func (m mismatch) costsOf(causes []guardCause, otherwise costs) costs {
	if i := slices.IndexFunc(causes, func(c guardCause) bool { return strings.Contains(m.failure, c.sign) }); i >= 0 {
		return causes[i].costs
	}
	return otherwise
}

func (m mismatch) costs() costs {
	if m.aggregator == nil {
		return costs{accept: fmt.Sprintf("--accept stores the waiting record of %s, or makes it a dead letter if it is "+
			"possibly stored. %s Do not go on if this is a test cluster or a practice restore, or if its workers use the "+
			"wrong database. The group's fencing tokens are raised above the table's. None of this can be undone.",
			cli.Escape(m.name), m.costsOf(tableCauses, costs{accept: takesTableOver}).accept)}
	}

	info := m.aggregator
	c := m.costsOf(guardCauses, costs{replay: replayFromGuard, accept: acceptAsItIs})
	if info.RefusedDestination != "" {
		c.both = strings.TrimSpace(fmt.Sprintf("Either way, the aggregator adopts the destination %s in place of %s, "+
			"whose workers are refused from then on. No totals are copied, and counted events do not count again unless you "+
			"first delete the aggregator's rows in phonond_aggregators. %s",
			cli.Escape(info.RefusedDestination), cli.Escape(info.Destination), c.both))
	}
	rows := plural(info.Rows, "waiting row")
	c.replay = fmt.Sprintf("--replay drops %s and %s. %s Events without a source that the database lacks are lost, "+
		"and so are the dead letters of events that are not read again.",
		rows, plural(info.DeadLetters, "dead letter"), c.replay)
	c.accept = fmt.Sprintf("--accept stores %s in the database as it is. %s", rows, c.accept)
	if !info.Confirmed {
		c.accept += " If the cluster was recovered or restored, the database may have these rows and later events, " +
			"which then count twice."
	}
	return c
}

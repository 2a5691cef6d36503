package main

import (
	"strings"
	"time"
)

// The tables of phononctl. On a narrow terminal, the least important columns are dropped, and the cells of elastic ones
// are shortened. A column that states no importance is never dropped.
var (
	membersTable = table{
		{name: "NODE"},
		{name: "REGION"},
		{name: "STATUS"},
		{name: "CLUSTER", importance: medium},
		{name: "RESP", importance: high},
		{name: "GOSSIP", importance: low},
		{name: "VERSION", importance: high, elastic: true},
	}
	groupsTable = table{
		{name: "GROUP"},
		{name: "HOME", importance: low},
		{name: "TERM", importance: medium},
		{name: "NODE"},
		{name: "REGION", importance: low},
		{name: "SUFFRAGE", importance: high},
		{name: "STATE"},
		{name: "APPLIED", importance: medium},
		{name: "LAG", importance: high},
		{name: "CONTACT", importance: high},
	}
	regionsTable = table{
		{name: "REGION"},
		{name: "GOAL", importance: medium},
		{name: "EPOCH", importance: low},
		{name: "SLOTS", importance: low, elastic: true},
		{name: "LEADER"},
		{name: "NODES", importance: high},
		{name: "HOME", importance: medium},
		{name: "REMOTE", importance: medium},
		{name: "LOCAL READS", importance: medium},
		{name: "ROUND TRIPS", importance: high, readable: listRoundTrips},
	}
	digestTable = table{
		{name: "GROUP"},
		{name: "NODE"},
		{name: "INDEX"},
		{name: "DIGEST"},
	}
	clockTable = table{
		{name: "CLOCK OF"},
		{name: "AHEAD"},
		{name: "ERROR", importance: high},
		{name: "WRONG"},
	}
	locksTable = table{
		{name: "KEY"},
		{name: "MODE"},
		{name: "OWNER", elastic: true},
		{name: "TOKEN", importance: medium},
		{name: "HELD", importance: high, readable: roundDuration},
		{name: "EXPIRES", importance: high, readable: roundDuration},
		{name: "SESSION", importance: medium},
		{name: "CLIENT", importance: low},
		{name: "WAITING", importance: high},
		{name: "DB"},
	}
	lockInfoTable = table{
		{name: ""},
		{name: "OWNER", elastic: true},
		{name: "TOKEN"},
		{name: "TIME", importance: high, readable: roundDuration},
		{name: "EXPIRES", importance: high, readable: roundDuration},
		{name: "RENEWED", importance: low},
		{name: "SESSION", importance: medium},
		{name: "CLIENT", importance: medium},
		{name: "META", importance: medium, elastic: true},
	}
	auditTable = table{
		{name: "TIME"},
		{name: "KEY"},
		{name: "OWNER", importance: medium, elastic: true},
		{name: "TOKEN", importance: low},
		{name: "HOLDER", importance: low},
		{name: "REASON", importance: high, elastic: true},
		{name: "BY", importance: high},
		{name: "DB"},
	}
	sessionsTable = table{
		{name: "SESSION"},
		{name: "NAME", elastic: true},
		{name: "TTL", importance: high, readable: roundDuration},
		{name: "OPEN", importance: high, readable: roundDuration},
		{name: "LOSSES", importance: medium},
		{name: "CLIENT", importance: medium},
		{name: "META", importance: low, elastic: true},
	}
	pendingTable = table{
		{name: "RESOURCE"},
		{name: "DB"},
	}
	resourcesTable = table{
		{name: "RESOURCE"},
		{name: "REFERENCES"},
		{name: "DB"},
	}
	referencesTable = table{
		{name: ""},
		{name: "PROCESS"},
		{name: "GENERATION", importance: low},
		{name: "HELD", importance: high, readable: roundDuration},
		{name: "SESSION", importance: high},
		{name: "CLIENT", importance: medium},
	}
	recordsTable = table{
		{name: "RESOURCE"},
		{name: "GENERATION"},
		{name: "STATE"},
		{name: "TYPE", importance: low, elastic: true},
		{name: "AGE", importance: high, readable: roundDuration},
		{name: "ATTEMPTS", importance: medium},
		{name: "ERROR", importance: high, elastic: true},
		{name: "DB"},
	}
	placesTable = table{
		{name: "PREFIX"},
		{name: "REGION"},
	}
	mirrorTable = table{
		{name: "REGION"},
		{name: "GROUP"},
		{name: "NODE"},
		{name: "STATE"},
		{name: "TARGET", importance: medium},
		{name: "LAG", readable: roundDuration},
		{name: "ENTRIES", importance: low},
		{name: "WAITING", importance: medium},
		{name: "COPIED", importance: low},
		{name: "DELETED", importance: low},
		{name: "LAST ERROR", importance: high, elastic: true},
	}
	comparisonTable = table{
		{name: "REGION"},
		{name: "GROUP"},
		{name: "NODE", importance: low},
		{name: "KEYS", importance: high},
		{name: "MISSING"},
		{name: "EXTRA"},
		{name: "DIFFERENT"},
		{name: "TTL"},
		{name: "TOOK", importance: medium, readable: roundDuration},
	}
	differencesTable = table{
		{name: "REGION"},
		{name: "FOR EXAMPLE"},
	}
	uncoveredTable = table{
		{name: "REGION"},
		{name: "NOT COPIED"},
	}
	backupTable = table{
		{name: "REGION"},
		{name: "KEYS"},
		{name: "LOCKS", importance: medium},
		{name: "SEMAPHORES", importance: low},
		{name: "REFERENCES", importance: low},
		{name: "AS OF", importance: high},
	}
	replacedTable = table{
		{name: "REGION"},
		{name: "DATABASE"},
		{name: "DELETED"},
		{name: "STORED"},
	}
	toReplaceTable = table{
		{name: "REGION"},
		{name: "DATABASE"},
		{name: "TO DELETE"},
		{name: "TO STORE"},
	}
)

// roundDuration drops the digits of a duration that nobody reads: 9m18.75s becomes 9m19s.
func roundDuration(cell string) []string {
	switch d, err := time.ParseDuration(cell); {
	case err != nil || d < time.Second: // a word such as "never"
	case d < time.Minute:
		cell = d.Round(time.Second / 10).String()
	default:
		cell = d.Round(time.Second).String()
	}
	return []string{cell}
}

// listRoundTrips turns "a=70ms,b=81ms" into the lines "70ms to a" and "81ms to b".
func listRoundTrips(cell string) []string {
	return mapSlice(strings.Split(cell, ","), func(trip string) string {
		region, took, _ := strings.Cut(trip, "=")
		return took + " to " + region
	})
}

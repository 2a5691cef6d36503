// Package feature declares the feature levels, which let nodes of different releases form one cluster. A level stands
// for commands and formats that older releases lack. The cluster's level is part of its metadata, and rises only when
// all nodes support the new one.
//
// The server, the state machine and the control plane compare that level with these constants. docs/formats.md lists
// everything that each level adds.
package feature

// The levels. Their numbers are stored in logs, snapshots and backups.
const (
	Base     = 1
	Spread   = 2 // placement rules that spread keys over the regions
	Members  = 3 // membership changes, users, functions, and the commands that are flagged VersionGated
	Chunks   = 4 // chunked requests, read-everywhere prefixes, holding an upgrade
	Merge    = 5 // REF.MERGE, write intents, in-place restores
	Jobs     = 6 // attempts, backoff, dead letters and maximum ages for records
	Attempts = 7 // named attempts, which make a migration safe beside a recovery; aggregators

	// Highest is the highest level that this release supports. It counts the constants above.
	Highest = iota
)

// releases holds the first release that supports each level. Only the highest level may lack one.
var releases = map[int]string{
	Base:    "0.1.0",
	Spread:  "0.2.0",
	Members: "0.2.0",
	Chunks:  "0.2.1",
	Merge:   "0.3.0",
	Jobs:    "0.4.0",
}

// Repair enables dead nodes and pinned leaders, which share a level with jobs.
const Repair = Jobs

// Release returns the first release that supports a level, or "" if there is none.
func Release(level int) string { return releases[level] }

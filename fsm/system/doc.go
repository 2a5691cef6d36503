// Package system defines the cluster metadata that the system Raft group replicates: nodes, regions, key
// placement, replica assignments, users and shared settings. The state is small and rarely written; every node
// has a replica and acts on it.
//
// The package also defines the fsm commands that update the state. Only nodes send them, from the packages
// under cluster. It validates changes, but never decides on them.
//
// # Stored form
//
// The state is one JSON document, [State], with an example in testdata. Its field "features" is the feature level; a
// node that supports only lower levels stops. Package feature lists the fields that each level adds. These fields
// record operations and their results:
//
//   - A recovered group has "born", the first replica number (ADR 22) assigned after the recovery. That number
//     identifies the group's recovery generation (ADR 23). Until all nodes are back or removed, the group also has
//     "from", the replica that it was recovered from.
//   - After a recovery of "system" itself, "void" lists the replica numbers that must not be used, because the lost
//     quorum may have issued them.
//   - A group that was added after bootstrap has "first", its initial voters.
//   - A region that is marked "removed" stays listed only because a group is named after it.
//   - "move" has the current migration's "number" and target placement; "last_move" is the latest migration's number.
//     After a cancel, "move" also has "rollback", with the "step" ("halt", "settle" or "return"), the "abandoned"
//     placement, and "moved": for each pair of groups, the slot below which keys had migrated. If a group was recovered
//     during the migration, "token" is above the fencing tokens of its lost replicas.
//   - "settings" holds cluster-wide CONFIG SET values, "moves-rate" in bytes per second, and markers of backups,
//     restores, held upgrades, paused migrations and incomplete imports. An import's marker is named "import:" plus a
//     hash of the source, and holds the command's arguments. "backup-failure" is a JSON object with the "time_ms",
//     "host" and "reason" of the last failed nightly backup. "settings" has at most 64 entries, with names of up to 64
//     bytes and values of up to 4096.
package system

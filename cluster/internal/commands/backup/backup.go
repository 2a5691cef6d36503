// Package backup implements PHONON.BACKUP and PHONON.RESTORE, the server side of phononctl backup and phononctl
// restore. Any node handles them; package node registers them with the Redis server. The package never reads
// or writes backup files.
//
// A backup is restored either into an empty cluster, behind a [Gate] that shuts out all clients, or in place by
// a two-phase commit (ADR 35). The progress of both is stored as text in the settings of the cluster metadata,
// so every node sees it.
package backup

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/route"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// Commands implements the backup and restore commands. They are called only while the node is running.
type Commands struct {
	Readers   Readers // the backups being read from this node
	State     *metadata.State
	Table     *atomic.Pointer[route.Table]
	Peers     *rpc.Peers
	Survey    *health.Survey
	Router    *late.Value[*route.Router]
	Groups    group.Local
	Libraries Libraries
	HasMirror metadata.HasMirror
	Server    *late.Value[*redisproto.Server]
	Tasks     *tasks.Tasks
	Log       *slog.Logger

	loads   loads
	flushes sync.Map // a confirmedFlush by group, which saves each block of a restore two reads
}

// Libraries parses and compiles a FUNCTION DUMP payload.
type Libraries interface {
	Parse(ctx context.Context, dump []byte) (list []system.Library, errReply resp.Value)
}

// All returns the commands to register with the Redis server.
func (c *Commands) All() []redisproto.Command {
	row := redisproto.AdminCommand
	container := redisproto.AdminContainer
	withClient := func(run func(*redisproto.Client, [][]byte) resp.Value, cmd redisproto.Command) redisproto.Command {
		cmd.Run = run
		return cmd
	}
	return []redisproto.Command{
		container("phonon.backup", "Commands used by phononctl backup.",
			withClient(c.beginBackup, row("phonon.backup|begin", -2, "O(N)", "[restore-id]",
				"Opens snapshots of all available groups that hold each key once. Also returns the missing groups, the settings, and the users if the caller may list them.",
				nil)).ReadsAllKeys(),
			row("phonon.backup|open", -3, "O(1)", "region [restore-id]",
				"Opens an in-memory snapshot of a region's group. Returns a reader name and a summary of the snapshot.",
				c.legacyOpen).ShowArgs().ReadsAllKeys(),
			row("phonon.backup|read", 4, "O(N)", "reader number",
				"Returns a block of keys, numbered from 1, or nil after the last block.",
				c.read).AuditIfDenied().ReadsAllKeys(),
			row("phonon.backup|close", 3, "O(1)", "reader",
				"Closes a reader and frees its snapshot.",
				c.close).AuditIfDenied(),
			row("phonon.backup|done", 3, "O(1)", "unix-time-milliseconds",
				"Records the time of the last successful backup.",
				c.recordBackup).ShowArgs(),
			row("phonon.backup|failed", 4, "O(1)", "host reason",
				"Records that a nightly backup has failed.",
				c.recordFailure).ShowArgs(),
			row("phonon.backup|nightly", -2, "O(1)", "[LOCAL] [DONE]",
				"Returns the milliseconds since the last nightly backup finished, or nil. DONE records that one has. LOCAL selects the backups that are not uploaded.",
				c.nightly).ShowArgs().AuditIf(recordsNightly),
		),
		container("phonon.restore", "Commands used by phononctl restore.",
			row("phonon.restore|begin", 4, "O(N)", "id token",
				"Shuts clients out of an empty cluster so that a backup can be loaded. Deletes any keys loaded by an unfinished restore.",
				c.beginRestore).ShowArgs(),
			withClient(c.restoreRules, row("phonon.restore|rules", -5, "O(N)", "id prefix where [prefix where ...]",
				"Adds placement rules before the keys are loaded. Returns for each why it does not fit, or an empty string.",
				nil)),
			row("phonon.restore|load", 4, "O(N)", "id block",
				"Stores a block of a backup. Returns the number of keys.",
				c.loadBlock).AuditIfDenied(),
			row("phonon.restore|source", -5, "O(1)", "id cluster-id origin-id [LINEAGE id] [PARTIAL]",
				"Names the backup's cluster, whose mirrors and guards are taken over after the restore.",
				c.source).ShowArgs(),
			row("phonon.restore|end", 3, "O(1)", "id",
				"Finishes the restore and lets clients back in.",
				c.endRestore).ShowArgs(),
			row("phonon.restore|state", 2, "O(1)", "",
				"Returns the id of the restore in progress (empty if none) and advice for the operator.",
				c.state).Unaudited(),
			row("phonon.restore|cancel", -2, "O(N)", "[id]",
				"Deletes the keys loaded so far, or rolls back an uncommitted in-place restore.",
				c.cancelRestore).ShowArgs(),
			row("phonon.restore|regions", -3, "O(N)", "key [key ...]",
				"Returns the region that owns each key, whether or not the key exists.",
				c.regionsOf).Unaudited(),
			row("phonon.restore|capacity", -2, "O(N)", "[region bytes ...]",
				"Returns an error unless the nodes have enough memory and disk space for the given additional bytes.",
				c.capacity).Unaudited(),
			row("phonon.restore|traffic", 2, "O(N)", "", TrafficSummary, c.Traffic).Unaudited(),
			row("phonon.restore|check", 3, "O(N)", "prefix",
				"Returns the error that OPEN would return, without changing anything.",
				c.check).Unaudited(),
			row("phonon.restore|compare", 5, "O(M)", "region prefix cursor",
				"Counts one batch of the keys that an in-place restore would delete, and lists those held by clients. The scan starts and ends with an empty cursor.",
				c.compare).Unaudited().ReadsAllKeys(),
			row("phonon.restore|open", 4, "O(N)", "id prefix",
				"Starts an in-place restore. It is rolled back unless it is renewed every 30 seconds.",
				c.openRestore).ShowArgs(),
			row("phonon.restore|renew", 3, "O(1)", "id",
				"Renews the lease of an in-place restore.",
				c.renew).AuditIfDenied(),
			row("phonon.restore|stage", 5, "O(N)", "id number block",
				"Stages a block of a backup without changing any key. Blocks are numbered from 1.",
				c.stage).AuditIfDenied(),
			row("phonon.restore|fence", 3, "O(N)", "id",
				"Rejects commands on the keys that the restore replaces.",
				c.fence).ShowArgs(),
			row("phonon.restore|commit", -4, "O(N)", "id token [functions]",
				"Commits an in-place restore. The cluster then replaces the keys on its own.",
				c.commit),
		),
		row("phonon.raise-tokens", 2, "O(N)", "token",
			"Makes all future fencing tokens exceed the given one, for locks migrated from another cluster.",
			c.raiseAfterImport).ShowArgs(),
		row("phonon.tokens", -1, "O(N)", "[ABOVE token]",
			"Returns the highest fencing token that any reachable node knows. ABOVE first makes all future tokens exceed the given one.",
			c.tokens).ShowArgs(),
	}
}

// Handlers returns the RPC handlers of this package by method name.
func (c *Commands) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{"backup": c.handleReader, "traffic": rpc.JSON(c.handleTraffic)}
}

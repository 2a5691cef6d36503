// Package backup has the commands with which phononctl makes a backup and restores it. Every node answers them by itself.
package backup

import (
	"context"
	"log/slog"
	"sync/atomic"

	"phonond/cluster/group"
	"phonond/cluster/health"
	"phonond/cluster/metadata"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/cluster/tasks"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// Commands are the commands for backups. The fields are what they need of the node. They are called only when the node runs.
type Commands struct {
	Readers Readers // of the backups that are being read on this node
	State   *metadata.State
	Table   *atomic.Pointer[route.Table]
	Peers   *rpc.Peers
	Survey  *health.Survey
	Router  func() *route.Router
	Groups  func() map[string]*group.Group // the replicas on this node
	// Libraries compiles the payload of FUNCTION DUMP.
	Libraries func(ctx context.Context, dump []byte) ([]system.Library, resp.Value)
	Tasks     *tasks.Tasks
	Log       *slog.Logger

	loads loads
}

// Rows returns the commands for the server.
func (c *Commands) Rows() []redisproto.Command {
	row, container := redisproto.AdminCommand, redisproto.AdminContainer
	return []redisproto.Command{
		container("phonon.backup", "What phononctl backup sends.",
			row("phonon.backup|open", -3, "O(1)", "region [restore-id]", "Keeps the present content of a region's group in memory until it is read: the name of a reader, and what there is to read.", c.open).ShowArgs(),
			row("phonon.backup|read", 4, "O(N)", "reader number", "A block of keys, from number 1 on; nil after the last.", c.read).AuditIfDenied(),
			row("phonon.backup|close", 3, "O(1)", "reader", "Frees the memory that a reader takes.", c.close).AuditIfDenied(),
			row("phonon.backup|done", 3, "O(1)", "unix-time-milliseconds", "Notes when the last good backup was made.", c.note).ShowArgs(),
		),
		container("phonon.restore", "What phononctl restore sends.",
			row("phonon.restore|begin", 4, "O(N)", "id token", "Closes an empty cluster for its clients, so that a backup can be loaded. What an earlier restore has loaded is deleted.", c.beginRestore).ShowArgs(),
			row("phonon.restore|load", 4, "O(N)", "id block", "Stores a block of a backup: how many keys.", c.loadBlock).AuditIfDenied(),
			row("phonon.restore|end", 3, "O(1)", "id", "Opens the cluster for its clients.", c.endRestore).ShowArgs(),
			row("phonon.restore|state", 2, "O(1)", "", "The id of the restore under way, empty if there is none, and what an operator can do about it.", c.state).Unaudited(),
			row("phonon.restore|cancel", -2, "O(N)", "[id]", "Deletes what was loaded, or rolls back a restore in place that is not committed.", c.cancelRestore).ShowArgs(),
			row("phonon.restore|regions", -3, "O(N)", "key [key ...]", "The regions in which keys live, or would live.", c.regionsOf).Unaudited(),
			row("phonon.restore|capacity", -2, "O(N)", "[region bytes ...]", "Returns an error unless the nodes have the memory and the disk space for so many more bytes.", func(args [][]byte) resp.Value { return c.capacity(args[2:]) }).Unaudited(),
			row("phonon.restore|check", 3, "O(N)", "prefix", "Returns the error with which OPEN would refuse a restore in place. Changes nothing.", c.check).Unaudited(),
			row("phonon.restore|compare", 5, "O(M)", "region prefix cursor", "Counts some of the keys that a restore in place would delete, and names those that clients hold. The first and the last cursor are empty.", c.compare).Unaudited(),
			row("phonon.restore|open", 4, "O(N)", "id prefix", "Begins a restore in place. It is rolled back if it is not renewed for 30 seconds.", c.openRestore).ShowArgs(),
			row("phonon.restore|renew", 3, "O(1)", "id", "Renews the lease of a restore in place.", c.renew).AuditIfDenied(),
			row("phonon.restore|stage", 5, "O(N)", "id number block", "Stages a block of a backup beside the keys. Numbers rise from 1 on.", c.stage).AuditIfDenied(),
			row("phonon.restore|fence", 3, "O(N)", "id", "Rejects commands on the keys that the restore replaces.", c.fence).ShowArgs(),
			row("phonon.restore|commit", -4, "O(N)", "id token [functions]", "Commits a restore in place. The cluster then replaces the keys by itself.", c.commit),
			row("phonon.restore|hold", 4, "O(N)", "id prefix", "For an older phononctl: OPEN without a lease, and FENCE. Replies with the id for REPLACE, DELETE, LOAD and END.", c.hold).ShowArgs(),
			row("phonon.restore|replace", 4, "O(N)", "id token", "For an older phononctl: raises the fencing tokens. Replies with the id.", c.replace).ShowArgs(),
			row("phonon.restore|delete", -5, "O(1)", "id database key [key ...]", "For an older phononctl: the number of keys. They are deleted after END.", c.delete).AuditIfDenied(),
		),
		row("phonon.raise-tokens", 2, "O(N)", "token", "Makes all later fencing tokens higher than this one, for locks that come from another cluster.", c.raiseTokens).ShowArgs(),
	}
}

// Answers returns the answers to what these commands ask other nodes.
func (c *Commands) Answers() map[string]rpc.Handler {
	return map[string]rpc.Handler{"backup": c.answer} // a block of a backup, or closes its reader
}

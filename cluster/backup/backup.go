// Package backup has the commands with which phononctl makes a backup and restores it. Every node answers them by itself.
package backup

import (
	"sync/atomic"

	"phonond/cluster/agreed"
	"phonond/cluster/peers"
	"phonond/cluster/restore"
	"phonond/cluster/route"
	"phonond/cluster/survey"
	"phonond/redisproto"
)

// Commands are the commands for backups. The fields are what they need of the node. They are called only when the node runs.
type Commands struct {
	Readers Readers // of the backups that are being read on this node
	State   *agreed.State
	Table   *atomic.Pointer[route.Table]
	Peers   *peers.Peers
	Survey  *survey.Survey
	Router  func() *route.Router

	loads loads
}

// Rows returns the commands for the server.
func (c *Commands) Rows() []redisproto.Command {
	row, container := redisproto.ForOperators, redisproto.Container
	return []redisproto.Command{
		container("phonon.backup", "What phononctl backup sends.",
			row("phonon.backup|open", -3, "O(1)", "region [restore-id]", "Keeps the present content of a region's group in memory until it is read: the name of a reader, and what there is to read.", c.open).ShowArgs(),
			row("phonon.backup|read", 4, "O(N)", "reader number", "A block of keys, from number 1 on; nil after the last.", c.read).Bulk(),
			row("phonon.backup|close", 3, "O(1)", "reader", "Frees the memory that a reader takes.", c.close).Bulk(),
			row("phonon.backup|done", 3, "O(1)", "unix-time-milliseconds", "Notes when the last good backup was made.", c.note).ShowArgs(),
		),
		container("phonon.restore", "What phononctl restore sends.",
			row("phonon.restore|begin", 4, "O(N)", "id token", "Closes an empty cluster for its clients, so that a backup can be loaded. What an earlier restore has loaded is deleted.", c.beginRestore).ShowArgs(),
			row("phonon.restore|load", 4, "O(N)", "id block", "Stores a block of a backup: how many keys.", c.loadBlock).Bulk(),
			row("phonon.restore|state", 2, "O(1)", "", "The id of the restore under way, empty if there is none, and what an operator can do about it.", c.restoreUnderWay).Query(),
			row("phonon.restore|check", 3, "O(N)", "prefix", "Returns the error with which HOLD would refuse a restore in place. Changes nothing.", c.checkHold).Query(),
			row(restore.HoldCommand, 4, "O(N)", "id prefix", "Begins a restore in place: holds clients back, until it ends. Replies with the id for the next commands.", c.holdClients).ShowArgs(),
			row("phonon.restore|replace", 4, "O(N)", "id token", "Says that keys will be deleted. Replies with the id for the next commands.", c.beginReplacing).ShowArgs(),
			row("phonon.restore|delete", -5, "O(N)", "id database key [key ...]", "Deletes keys that a backup replaces: how many.", c.deleteReplaced).Bulk(),
			row("phonon.restore|regions", -3, "O(N)", "key [key ...]", "The regions in which keys live, or would live.", c.regionsOf).Query(),
			row("phonon.restore|end", 3, "O(1)", "id", "Opens the cluster for its clients.", c.endRestore).ShowArgs(),
			row("phonon.restore|cancel", -2, "O(N)", "[id]", "Deletes what was loaded, and opens the cluster for its clients.", c.cancelRestore).ShowArgs(),
		),
		row("phonon.raise-tokens", 2, "O(N)", "token", "Makes all later fencing tokens higher than this one, for locks that come from another cluster.", c.raiseTokens).ShowArgs(),
	}
}

// Answers returns the answers to what these commands ask other nodes.
func (c *Commands) Answers() map[string]peers.Answer {
	return map[string]peers.Answer{"backup": c.answer} // a block of a backup, or closes its reader
}

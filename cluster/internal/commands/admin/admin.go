// Package admin implements the PHONON.* commands for operators. Package node registers them with the Redis server.
// The commands never move replicas or keys themselves: they change the cluster metadata, and packages rebalance,
// migration and replicamanager carry the change out.
package admin

import (
	"log/slog"
	"sync/atomic"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/control/rebalance"
	"phonond/cluster/internal/control/replicamanager"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/observe/history"
	"phonond/cluster/internal/peer/gossip"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/route"
	"phonond/cluster/internal/route/followerread"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// Commands implements the PHONON.* commands. They are called only while the node is running.
type Commands struct {
	Config  *config.Config
	Region  string // this node's region
	Version string // version of the phonond binary
	Started time.Time
	Log     *slog.Logger

	State      *metadata.State
	Table      *atomic.Pointer[route.Table]
	Peers      *rpc.Peers
	Survey     *health.Survey
	Clock      *clocksync.Monitor
	Migrator   *migration.Migrator
	History    *history.Recorder
	Archive    *history.Archive
	Leader     *rebalance.Leader
	Membership *membership.Membership
	Router     *late.Value[*route.Router]
	Groups     group.Local
	Backup     *backup.Commands
	LocalReads *followerread.Reads
	Replicas   *late.Value[*replicamanager.Manager]

	HasMirror metadata.HasMirror
	Gossip    *late.Value[*gossip.Gossip]

	Files Files
	// CheckConfig returns an error if this node would not start with its current files. It is nil if the node has no files.
	CheckConfig func() error
}

// Files examines the files that this node was configured from.
type Files interface {
	// Warnings reports certificates that are due for replacement, and settings that await a restart.
	Warnings() []string
}

// changeTimeout bounds a change of the cluster metadata.
const changeTimeout = 10 * time.Second

// changeFailed returns the reply to a change that failed. As for any other command, the prefix is TIMEOUT if the
// change may have been applied.
func changeFailed(err error) resp.Value {
	return resp.Err(resp.PrefixOf(err) + " " + resp.OneLine(metadata.Reason(err)))
}

// All returns the commands to register with the Redis server.
func (c *Commands) All() []redisproto.Command {
	// A row has the name, arity, complexity, syntax, summary and handler. As in Redis, the arity includes the command's
	// name, and a negative one is a minimum.
	row := redisproto.AdminCommand
	container := redisproto.AdminContainer
	withOption := func(n int) func([][]byte) bool { return func(args [][]byte) bool { return len(args) > n } }
	return []redisproto.Command{
		row("phonon.members", 1, "O(N)", "",
			"Lists the cluster's nodes and their status as seen from this node.",
			c.members).Unaudited(),
		forViewer("phonon.regions", 1, "O(N)", "", "Lists the regions with their slots and leaders.", c.regions).Unaudited(),
		row("phonon.groups", 1, "O(N)", "",
			"Lists the Raft groups with the status of every replica.",
			c.groups).Unaudited(),
		forViewer("phonon.status", 1, "O(N)", "",
			"Returns a summary of the cluster's health, with warnings, as seen from this node.",
			c.status).Unaudited(),
		forViewer("phonon.history", -1, "O(N)", "[SINCE unix-time]",
			"Returns each node's metrics and events from the last hour.",
			c.history).Unaudited(),
		row("phonon.recover", -1, "O(N)", "[group [FROM replica [LOSSLESS]]]",
			"Recovers a group that has lost quorum; with LOSSLESS, only if that provably loses nothing. Without FROM, "+
				"describes the recovery of that group, or lists those of all groups that need one.",
			c.recover).AuditIf(withOption(2)).ShowArgs(),
		row("phonon.digest", -1, "O(N)", "[group]",
			"Returns every replica's state digest as of its last applied entry.",
			c.digests).Unaudited(),
		row("phonon.transfer-leader", -2, "O(N)", "group [node]",
			"Transfers a group's leadership to the given node, or to an up-to-date voter.",
			c.transferLeader).ShowArgs(),
		row("phonon.clock", -1, "O(N)", "[SET [DRYRUN]]",
			"Returns the offset of each node's clock and each group's wall time from the time that most nodes agree on. SET corrects the groups.",
			c.clock).AuditIf(withOption(1)).ShowArgs(),
		container("phonon.node", "Changes the nodes of the cluster.",
			row("phonon.node|leave", -3, "O(N)", "node [FORCE] [DRYRUN]",
				"Moves a node's replicas elsewhere, then removes the node. Returns the planned changes.",
				c.leaveNode).ShowArgs(),
			row("phonon.node|stay", 3, "O(N)", "node",
				"Cancels a node's leave. Returns the planned changes.",
				c.cancelLeave).ShowArgs(),
			row("phonon.node|remove", -3, "O(N)", "node [FORCE] [DRYRUN]",
				"Removes a node that is permanently down. Returns the planned changes.",
				c.removeNode).ShowArgs(),
			row("phonon.node|pause", 2, "O(N)", "",
				"Pauses all membership changes.",
				c.set(metadata.MembersPaused, "yes")),
			row("phonon.node|resume", 2, "O(N)", "", "Resumes membership changes.", c.set(metadata.MembersPaused, "")),
			row("phonon.node|proceed", 2, "O(1)", "",
				"Lets a region that has restarted elect leaders, although it reaches no other region.",
				c.proceed),
		),
		container("phonon.region", "Changes the cluster's regions and survival goal.",
			row("phonon.region|add", -3, "O(N)", "region [DRYRUN]",
				"Adds a region that nodes can then join. Returns the planned changes.",
				c.addRegion).ShowArgs(),
			row("phonon.region|remove", -3, "O(N)", "region [FORCE] [DRYRUN]",
				"Removes a region: its nodes leave, and its keys get another home region. Returns the planned changes.",
				c.removeRegion).ShowArgs(),
			row("phonon.region|primary", -3, "O(N)", "region [FORCE] [DRYRUN]",
				"Makes a region the home of the system group and of keys without a placement rule. Returns the planned changes.",
				c.regionRoleCommand(metadata.SetPrimary)).ShowArgs(),
			row("phonon.region|witness", -3, "O(N)", "region [FORCE] [DRYRUN]",
				"Makes a region a witness, which votes but is home to no keys. Returns the planned changes.",
				c.regionRoleCommand(metadata.MakeWitness)).ShowArgs(),
			row("phonon.region|survive", -3, "O(N)", "node|region [FORCE] [DRYRUN]",
				"Sets whether the cluster must survive the loss of a node or of a region. Returns the planned changes.",
				c.survive).ShowArgs(),
		),
		container("phonon.place", "Changes the placement of keys.",
			row("phonon.place|prefix", -4, "O(N)", "prefix region|spread|default|everywhere|home [DRYRUN]",
				"Migrates the keys with a prefix to a region, or makes them readable in every region. Returns the planned changes.",
				c.placePrefix).ShowArgs(),
			row("phonon.place|default", -3, "O(N)", "primary|spread [DRYRUN]",
				"Changes the placement of keys without a rule, and migrates them. Returns the planned changes.",
				c.placeDefault).ShowArgs(),
			forViewer("phonon.place|list", 2, "O(N)", "",
				"Returns the placement rules and the progress of the current migration.",
				c.listPlaces).Unaudited(),
			row("phonon.place|cancel", -2, "O(N)", "[DRYRUN]",
				"Cancels the current migration and moves migrated keys back. Returns the planned changes.",
				c.cancelMigration).ShowArgs(),
			row("phonon.place|rate", 3, "O(N)", "size|unlimited",
				"Limits the bytes per second of current and future migrations, as in 10mb.",
				c.limitMigrations).ShowArgs(),
			row("phonon.place|pause", 2, "O(N)", "", "Pauses key migration.", c.set(metadata.MigrationPaused, "yes")),
			row("phonon.place|resume", 2, "O(N)", "", "Resumes key migration.", c.set(metadata.MigrationPaused, "")),
		),
		container("phonon.upgrade", "Controls when an upgrade becomes irreversible.",
			row("phonon.upgrade|status", 2, "O(N)", "",
				"Returns the progress of the upgrade, and the oldest release that nodes can roll back to.",
				c.upgradeStatus).Unaudited(),
			row("phonon.upgrade|hold", 2, "O(N)", "",
				"Keeps rollback to the old release possible until FINISH. Returns the upgrade status.",
				c.holdUpgrade),
			row("phonon.upgrade|finish", 2, "O(N)", "",
				"Enables all features of the new release, which rules out a rollback. Returns the upgrade status.",
				c.finishUpgrade),
		),
		container("phonon.import", "Commands used by phononctl import.",
			row("phonon.import|check", -2, "O(N)", "[key bytes ...]",
				"Replies OOM unless the nodes have enough memory and disk space for each key's group to grow by the given bytes.",
				c.checkImport).Unaudited(),
			row("phonon.import|begin", 4, "O(N)", "source arguments",
				"Records an import, so that PHONON.STATUS prints the command that continues it.",
				c.beginImport).ShowArgs(),
			row("phonon.import|traffic", 2, "O(N)", "", backup.TrafficSummary, c.Backup.Traffic).Unaudited(),
			row("phonon.import|end", -2, "O(N)", "[source]",
				"Deletes the record of one import, or of all imports.",
				c.endImport).ShowArgs(),
		),
		container("phonon.mirror", "Inspects and repairs the mirrors, which copy payloads to each region's Redis.",
			forViewer("phonon.mirror|status", -2, "O(N)", "[region]",
				"Returns the mirror role, state and lag of each group on each node.",
				c.showMirrors).Unaudited(),
			forViewer("phonon.mirror|resync", -2, "O(N)", "[region]",
				"Starts a full resync of the region's Redis, which copies missing keys and overwrites keys changed by other clients. "+
					"With region, a refused mirror also gives up the keys that only its Redis has.",
				c.resyncMirrors).ShowArgs(),
			forViewer("phonon.mirror|verify", -2, "O(N)", "[region]",
				"Starts a key-by-key comparison of the region's Redis with the cluster, unless one is running.",
				c.verifyMirrors).ShowArgs(),
			forViewer("phonon.mirror|verified", -2, "O(N)", "[region]",
				"Returns the progress and differences of the last comparison, and the payloads that the settings exclude.",
				c.showVerified).Unaudited(),
		),
	}
}

// Handlers returns the RPC handlers that these commands call on other nodes.
func (c *Commands) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// returns warnings about local certificates and settings
		"certificates": rpc.JSON(func(struct{}) ([]string, error) { return c.Files.Warnings(), nil }),
		// returns why this node would not start with its current configuration files
		"config": rpc.JSON(func(struct{}) (string, error) { return c.configProblem(), nil }),
		// returns the numbers of dead letters and failing resources, and the age of the oldest completion, by led group
		"records": rpc.JSON(func(struct{}) (map[string]recordCounts, error) { return c.localRecords(), nil }),
		// returns this node's client traffic, by group and key prefix
		"usage": rpc.JSON(func(struct{}) (usage, error) { return c.usage(), nil }),
		// returns this node's metrics and events since a Unix time, for at most the last hour
		"history": rpc.JSON(func(since int64) (history.History, error) { return c.History.Since(since), nil }),
		// returns the round-trip times to the listed nodes in other regions
		"trips": rpc.JSON(func(nodes []string) (map[string]time.Duration, error) { return c.roundTripsTo(nodes), nil }),
		// returns the status of this region's mirror, optionally after starting a resync or verification
		"mirror": rpc.JSON(func(q mirrorRequest) (mirrorReply, error) { return c.handleMirror(q), nil }),
	}
}

// set returns a command handler that stores a cluster-wide setting.
func (c *Commands) set(name, value string) func([][]byte) resp.Value {
	return func([][]byte) resp.Value {
		if err := c.State.Share(c.Peers.Ctx, name, value); err != nil {
			return route.ErrorReply(err)
		}
		return resp.OK
	}
}

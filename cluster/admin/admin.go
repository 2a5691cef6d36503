// Package admin has the commands with which operators look at a cluster and change it. Every node answers them by itself. They
// change only what the nodes have agreed on: the leader of each group then moves replicas, and the nodes move keys.
package admin

import (
	"log/slog"
	"sync/atomic"
	"time"

	"phonond/cluster/clock"
	"phonond/cluster/config"
	"phonond/cluster/gossip"
	"phonond/cluster/health"
	"phonond/cluster/membership"
	"phonond/cluster/metadata"
	"phonond/cluster/metrics"
	"phonond/cluster/mirror"
	"phonond/cluster/rebalance"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// Commands are the commands for operators. The fields are what they need of the node. They are called only when the node runs.
type Commands struct {
	Config  *config.Config
	Region  string // of this node
	Version string // of the program
	Started time.Time
	Log     *slog.Logger

	State  *metadata.State
	Table  *atomic.Pointer[route.Table]
	Peers  *rpc.Peers
	Survey *health.Survey
	Clock  *clock.Monitor
	Moves  *rebalance.Moves
	Hour   *metrics.Recorder
	Lead   *rebalance.Lead
	Member *membership.Membership
	Router func() *route.Router
	// NearReads returns how many reads the replicas here have answered after READONLY, and how old the replies were together.
	NearReads func() (calls int64, ages time.Duration)
	// ReadsEverywhere returns how many reads they have answered for keys that are read in every region.
	ReadsEverywhere func() int64
	Mirror          func() *mirror.Mirror // nil if this region has none

	Mirrors metadata.Mirrors
	Heard   func() []gossip.Member // what gossip says of the nodes

	// CertWarnings returns a warning for each local certificate that is due for replacement.
	CertWarnings func() []string
	// CheckConfig returns an error if this node would not start with its current files. It is nil if the node has no files.
	CheckConfig func() error
}

// changeTimeout is how long a change of the cluster may take.
const changeTimeout = 10 * time.Second

// Rows returns the commands for the server.
func (c *Commands) Rows() []redisproto.Command {
	row, container := redisproto.AdminCommand, redisproto.AdminContainer
	withOption := func(n int) func([][]byte) bool { return func(args [][]byte) bool { return len(args) > n } }
	return []redisproto.Command{
		row("phonon.members", 1, "O(N)", "", "The nodes of the cluster and how this node sees them.", c.members).Unaudited(),
		row("phonon.regions", 1, "O(N)", "", "The regions, their slots and who leads their groups.", c.regions).Unaudited(),
		row("phonon.groups", 1, "O(N)", "", "The groups, with the state of every replica.", c.groups).Unaudited(),
		row("phonon.status", 1, "O(N)", "", "The cluster at a glance, as seen from this node.", c.status).Unaudited(),
		row("phonon.history", -1, "O(N)", "[SINCE unix-time]", "What each node has measured in the last hour, and what happened there.", c.history).Unaudited(),
		row("phonon.recover", -2, "O(N)", "group [FROM replica]", "Recovers a group that has lost the majority of its voters. Without FROM, shows what is left of it.", c.recover).AuditIf(withOption(2)).ShowArgs(),
		row("phonon.digest", -1, "O(N)", "[group]", "The digest of every replica after the last entry it has applied.", c.digests).Unaudited(),
		row("phonon.transfer-leader", -2, "O(N)", "group [node]", "Makes a node the leader of a group, or else its most advanced voter.", c.transferLeader).ShowArgs(),
		row("phonon.clock", -1, "O(N)", "[SET [DRYRUN]]", "How far the clocks of the nodes, and the time of day of the groups, differ from the time on which most clocks agree. SET corrects the groups.", c.clock).AuditIf(withOption(1)).ShowArgs(),
		container("phonon.node", "Changes the nodes of the cluster.",
			row("phonon.node|leave", -3, "O(N)", "node [FORCE] [DRYRUN]", "Moves the replicas of a node elsewhere, then removes it: what moves.", c.leaveNode).ShowArgs(),
			row("phonon.node|stay", 3, "O(N)", "node", "Lets a node stay that was leaving: what moves back.", c.keepNode).ShowArgs(),
			row("phonon.node|remove", -3, "O(N)", "node [FORCE] [DRYRUN]", "Removes a node that is down for good: what moves.", c.removeNode).ShowArgs(),
			row("phonon.node|pause", 2, "O(N)", "", "Stops all changes of the groups' members.", c.set(metadata.MembersPaused, "yes")),
			row("phonon.node|resume", 2, "O(N)", "", "Continues the changes of the groups' members.", c.set(metadata.MembersPaused, "")),
		),
		container("phonon.region", "Changes the regions of the cluster, and what it survives.",
			row("phonon.region|add", -3, "O(N)", "region [DRYRUN]", "Adds a region, so that nodes can join there: what moves.", c.addRegion).ShowArgs(),
			row("phonon.region|remove", -3, "O(N)", "region [FORCE] [DRYRUN]", "Has the nodes of a region leave, and gives its keys another home: what moves.", c.removeRegion).ShowArgs(),
			row("phonon.region|primary", -3, "O(N)", "region [FORCE] [DRYRUN]", "Makes a region the home of the group system and of the keys that no rule places: what moves.", c.makeRegion(metadata.Primary)).ShowArgs(),
			row("phonon.region|witness", -3, "O(N)", "region [FORCE] [DRYRUN]", "Makes a region vote without being the home of any key: what moves.", c.makeRegion(metadata.Witness)).ShowArgs(),
			row("phonon.region|survive", -3, "O(N)", "node|region [FORCE] [DRYRUN]", "Changes what may fail without stopping any group: what moves.", c.survive).ShowArgs(),
		),
		container("phonon.place", "Changes where keys live.",
			row("phonon.place|prefix", -4, "O(N)", "prefix region|spread|default|everywhere|home [DRYRUN]", "Moves the keys with a prefix to a region, or has them read in every region: what changes.", c.placePrefix).ShowArgs(),
			row("phonon.place|default", -3, "O(N)", "primary|spread [DRYRUN]", "Moves the keys without a rule: what changes.", c.placeDefault).ShowArgs(),
			row("phonon.place|list", 2, "O(N)", "", "The rules, and how far the present move of keys is.", c.listPlaces).Unaudited(),
			row("phonon.place|cancel", -2, "O(N)", "[DRYRUN]", "Stops the present move of keys, and moves those back that have moved: what will happen.", c.cancelMove).ShowArgs(),
			row("phonon.place|pause", 2, "O(N)", "", "Stops the moves of keys.", c.set(metadata.MovesPaused, "yes")),
			row("phonon.place|resume", 2, "O(N)", "", "Continues the moves of keys.", c.set(metadata.MovesPaused, "")),
		),
		container("phonon.upgrade", "Says when nodes can no longer go back to their old release.",
			row("phonon.upgrade|status", 2, "O(N)", "", "How far the upgrade of the cluster is, and which release all nodes could go back to.", c.upgradeStatus).Unaudited(),
			row("phonon.upgrade|hold", 2, "O(N)", "", "Lets nodes go back to the old release until FINISH: how far the upgrade is.", c.holdUpgrade),
			row("phonon.upgrade|finish", 2, "O(N)", "", "Lets the cluster use all that the new release knows: how far the upgrade is.", c.finishUpgrade),
		),
		container("phonon.import", "What phononctl import asks of the cluster.",
			row("phonon.import|check", -2, "O(N)", "[key bytes ...]", "Replies OOM unless the nodes have memory and disk space for the groups of these keys to grow by so many bytes.", c.checkImport).Unaudited(),
			row("phonon.import|begin", 4, "O(N)", "source arguments", "Records an import, so that PHONON.STATUS prints the command that continues it.", c.beginImport).ShowArgs(),
			row("phonon.import|end", -2, "O(N)", "[source]", "Deletes the record of an import, or of all.", c.endImport).ShowArgs(),
		),
		container("phonon.mirror", "The copies of payloads in the regions' Redis.",
			row("phonon.mirror|status", -2, "O(N)", "[region]", "How each node copies each group into its region's Redis, or would.", c.showMirrors).Unaudited(),
			row("phonon.mirror|resync", -2, "O(N)", "[region]", "Compares the whole Redis of the region, copies what is missing there, and replaces keys that other programs have written.", c.resyncMirrors).ShowArgs(),
			row("phonon.mirror|verify", -2, "O(N)", "[region]", "Starts to compare the region's Redis with the cluster, key by key, unless that is going on.", c.verifyMirrors).ShowArgs(),
			row("phonon.mirror|verified", -2, "O(N)", "[region]", "How far the last comparisons are, what differs, and which payloads the settings leave out.", c.showVerified).Unaudited(),
		),
	}
}

// Handlers returns the RPC handlers that these commands call on other nodes.
func (c *Commands) Answers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// the local certificates that are due for replacement
		"certificates": rpc.JSON(func(struct{}) ([]string, error) { return c.CertWarnings(), nil }),
		// why this node would not start with its current files
		"config": rpc.JSON(func(struct{}) (string, error) { return c.configProblem(), nil }),
		// how many calls this node's clients have sent, by the groups that have their keys
		"usage": rpc.JSON(func(struct{}) (usage, error) { return c.usage(), nil }),
		// the last hour of this node, or what came after a Unix time
		"history": rpc.JSON(func(since int64) (metrics.History, error) { return c.Hour.Since(since), nil }),
		// the round trips to those of the listed nodes that are in other regions
		"trips": rpc.JSON(func(nodes []string) (map[string]time.Duration, error) { return c.tripsTo(nodes), nil }),
		// the state of this region's mirror, after a resync or verify if asked for
		"mirror": rpc.JSON(func(q mirrorQuery) (mirrorAnswer, error) { return c.answerMirror(q), nil }),
	}
}

// set returns a command that changes a setting of all nodes.
func (c *Commands) set(name, value string) func([][]byte) resp.Value {
	return func([][]byte) resp.Value {
		if _, err := c.State.Share(c.Peers.Ctx, name, value); err != nil {
			return route.ErrorReply(err)
		}
		return resp.OK
	}
}

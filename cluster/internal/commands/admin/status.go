package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/peer/rpc"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// status implements PHONON.STATUS.
func (c *Commands) status(v viewer, _ [][]byte) resp.Value {
	var (
		wg         sync.WaitGroup
		mirrors    map[string]mirrorReply
		files      []string
		badConfigs []health.NeededNode
		records    map[string]map[string]recordCounts
	)
	wg.Go(func() { records = c.queryRecords() })
	wg.Go(func() { mirrors = queryMirrors(v, c.Peers, mirrorRequest{}) })
	wg.Go(func() { files = c.fileWarnings() })
	wg.Go(func() { badConfigs = c.badConfigs(v) })
	groups, reports := c.Survey.GroupsAndReports()
	wg.Wait()
	state := c.State.Load()
	places := afterMigration(state)
	network := health.NewNetwork(state, groups, reports)
	files = slices.Concat(files, reports.PasswordWarnings(), reports.TrustedPortWarnings())
	for _, bad := range badConfigs {
		files = append(files, bad.Why)
	}
	// A node is also unsafe to stop if it would fail to restart, or is the only relay of a failed link. The reply lists
	// needed nodes only by group. Clients search all groups, so these nodes are added to the first.
	groups[0].Health.Needed = slices.Concat(groups[0].Health.Needed, badConfigs, network.SoleRelays(state))

	healthy := !slices.ContainsFunc(groups, func(g health.GroupView) bool { return !g.Health.Writable || g.Health.Stuck() })
	goalUnmet := slices.ContainsFunc(groups, func(g health.GroupView) bool {
		return !g.Health.Survival(state, network).Met
	})
	warnings := slices.Concat(
		c.warnings(v, state, groups, reports, network),
		recordWarnings(groups, records),
		backup.Warnings(state, v.Reveal),
		c.clockWarnings(),
		mirrorWarnings(mirrors),
		masterWarnings(state, mirrors),
		standbyWarnings(state, groups, c.mirrored(mirrors), mirrors),
		files,
		c.upgradeWarnings(state, groups),
	)
	trusted := reports[c.Peers.Self].Trusted
	return resp.Fields(
		"node", c.Peers.Self,
		"region", c.Region,
		"cluster", state.Name,
		"cluster_id", state.ID,
		"version", c.Version,
		"goal", state.Goal,
		"features", state.Features,
		"default_placement", string(metadata.DefaultPlacement(places)),
		"placement_rules", rulesAtHome(v, places),
		"uptime_seconds", int64(time.Since(c.Started).Seconds()),
		"regions", len(state.Homes()),
		"witness_regions", strings.Join(state.Witnesses, ","),
		"nodes", len(state.Nodes),
		"groups", len(state.Groups),
		"healthy", healthy,
		"last_backup", max(metadata.LastBackup(state).Unix(), 0),
		"back_to", metadata.RollbackRelease(state),
		"members_paused", state.Settings[metadata.MembersPaused] != "",
		"warnings", resp.Strs(warnings...),
		"health", healthList(state, groups, network),
		"goal_unmet", goalUnmet,
		"failed_links", resp.ListOf(network.Links, showLink),
		"unready_nodes", resp.ListOf(health.UnreadyNodes(state, groups, reports), showUnready),
		"node_states", stateList(groups[0].NodeStates),
		"trusted_listen", trusted.Listen,
		"trusted_networks", strings.Join(trusted.Networks, ","),
		"trusted_user", trusted.User,
		"region_loss", regionLoss(state, groups),
	)
}

// afterMigration returns the metadata as it will be once the current migration has finished.
func afterMigration(state *system.State) *system.State {
	if state.Migration == nil {
		return state
	}
	moved := *state
	moved.FinishMigration()
	return &moved
}

// rulesAtHome formats the placement rules that v may see, showing each group as the region where its leader should run.
func rulesAtHome(v viewer, state *system.State) string {
	rules := slices.DeleteFunc(metadata.PlacementRules(state), func(r config.Rule) bool { return !v.MayRead(r.Prefix) })
	for i := range rules {
		if g := state.Group(rules[i].Region); g != nil {
			rules[i].Region = g.Home
		}
	}
	return rules.Sorted().String()
}

// healthList encodes the health of each group.
func healthList(state *system.State, groups []health.GroupView, network health.Network) resp.Value {
	return resp.ListOf(groups, func(g health.GroupView) resp.Value {
		var replicas []resp.Value
		for _, r := range g.Health.Replicas {
			replicas = append(replicas, resp.Fields(
				"node", r.Node,
				"voter", r.Voter,
				"lacks", r.Lag,
				"trouble", r.Trouble,
			))
		}
		needed := resp.ListOf(g.Health.Needed, func(n health.NeededNode) resp.Value {
			return resp.Fields("node", n.Node, "why", n.Why)
		})
		survival := g.Health.Survival(state, network)
		return resp.Fields(
			"group", g.Name,
			"readable", g.Health.Readable,
			"writable", g.Health.Writable,
			"why", g.Health.Why,
			"spare", g.Health.Spare,
			"needed", needed,
			"replicas", resp.List(replicas...),
			"fatal_nodes", resp.Strs(survival.FatalNodes...),
			"fatal_regions", resp.Strs(survival.FatalRegions...),
			"pinned", pinned(state, &g),
		)
	})
}

// pinned returns the node to which an operator has pinned a group's leadership, or "".
func pinned(state *system.State, g *health.GroupView) string {
	if spec := state.Group(g.Name); spec != nil {
		return spec.Pinned
	}
	return ""
}

// stateList encodes the state of each node.
func stateList(states map[string]string) resp.Value {
	return resp.ListOf(slices.Sorted(maps.Keys(states)), func(id string) resp.Value {
		return resp.Fields("node", id, "state", states[id])
	})
}

// showUnready encodes a node that is down or catching up.
func showUnready(n health.UnreadyNode) resp.Value {
	return resp.Fields("node", n.Node, "why", n.Why, "down", n.Down)
}

// showLink encodes a failed link.
func showLink(l health.FailedLink) resp.Value {
	return resp.Fields(
		"from", l.A.Node,
		"from_region", l.A.Region,
		"to", l.B.Node,
		"to_region", l.B.Region,
		"via", resp.Strs(l.Via...),
		"down_seconds", int64(l.For.Seconds()),
		"drops_large", l.DropsLarge,
		"one_way", l.OneWay,
	)
}

// fileWarnings collects [Files.Warnings] from all nodes.
func (c *Commands) fileWarnings() (list []string) {
	replies := rpc.CallAllJSON[[]string](c.Peers, "certificates", nil)
	for _, node := range slices.Sorted(maps.Keys(replies)) {
		for _, text := range replies[node] {
			list = append(list, fmt.Sprintf("node %s: %s", node, text))
		}
	}
	return list
}

// configProblem returns, on one line, why this node would fail to restart with its current files, or "".
func (c *Commands) configProblem() string {
	if c.CheckConfig == nil {
		return ""
	}
	if err := c.CheckConfig(); err != nil {
		return strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	return ""
}

// badConfigs returns the nodes that would fail to restart with their current files.
func (c *Commands) badConfigs(v viewer) (list []health.NeededNode) {
	if c.CheckConfig == nil { // a dev cluster runs in one process without configuration files
		return nil
	}
	replies := rpc.CallAllJSON[string](c.Peers, "config", nil)
	for _, node := range slices.Sorted(maps.Keys(replies)) {
		if problem := replies[node]; problem != "" {
			list = append(list, health.NeededNode{
				Node: node,
				Why: fmt.Sprintf("phonond config check fails on node %s, so it may fail to restart: %s",
					node, v.Reveal(problem)),
			})
		}
	}
	return list
}

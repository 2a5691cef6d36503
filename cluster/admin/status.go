package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/cluster/admin/backup"
	"phonond/cluster/config"
	"phonond/cluster/health"
	"phonond/cluster/metadata"
	"phonond/cluster/rpc"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// PHONON.STATUS
func (c *Commands) status([][]byte) resp.Value {
	var (
		asked      sync.WaitGroup
		mirrors    map[string]mirrorAnswer
		files      []string
		badConfigs []health.Need
	)
	asked.Go(func() { mirrors = c.askMirrors(mirrorQuery{}) })
	asked.Go(func() { files = c.certificateWarnings() })
	asked.Go(func() { badConfigs = c.badConfigs() })
	groups := c.Survey.Groups()
	asked.Wait()
	for _, bad := range badConfigs { // any group can say that a node must not stop
		files = append(files, bad.Why)
		groups[0].Health.Needed = append(groups[0].Health.Needed, bad)
	}
	state := c.State.Load()
	places := placesAfter(state)
	return resp.Fields(
		"node", c.Peers.Self,
		"region", c.Region,
		"cluster", state.Name,
		"cluster_id", state.ID,
		"version", c.Version,
		"goal", state.Goal,
		"features", state.Features,
		"default_placement", string(metadata.DefaultPlacement(places)),
		"placement_rules", rulesAtHome(places),
		"uptime_seconds", int64(time.Since(c.Started).Seconds()),
		"regions", len(state.Homes()),
		"witness_regions", strings.Join(state.Witnesses, ","),
		"nodes", len(state.Nodes),
		"groups", len(state.Groups),
		"healthy", !slices.ContainsFunc(groups, func(g health.GroupView) bool { return !g.Health.Writable }),
		"last_backup", max(backup.Last(state).Unix(), 0),
		"back_to", metadata.RollbackRelease(state),
		"members_paused", state.Settings[metadata.MembersPaused] != "",
		"warnings", resp.Strs(slices.Concat(c.warnings(state, groups), c.clockWarnings(), mirrorWarnings(mirrors), files, c.upgradeWarnings(state, groups))...),
		"health", healthList(groups),
	)
}

// placesAfter returns a state in which keys live where they will when the present move is done.
func placesAfter(state *system.State) *system.State {
	if state.Migration == nil {
		return state
	}
	moved := *state
	moved.FinishMigration()
	return &moved
}

// rulesAtHome returns the placement rules as text. They name the homes of the groups instead of the groups.
func rulesAtHome(state *system.State) string {
	rules := config.Rules(metadata.Rules(state))
	for i := range rules {
		if g := state.Group(rules[i].Region); g != nil {
			rules[i].Region = g.Home
		}
	}
	return rules.Sorted().String()
}

// healthList returns the judgement on each group.
func healthList(groups []health.GroupView) resp.Value {
	var list []resp.Value
	for _, g := range groups {
		var replicas, needed []resp.Value
		for _, r := range g.Health.Replicas {
			replicas = append(replicas, resp.Fields("node", r.Node, "voter", r.Voter, "lacks", r.Lacks, "trouble", r.Trouble))
		}
		for _, n := range g.Health.Needed {
			needed = append(needed, resp.Fields("node", n.Node, "why", n.Why))
		}
		list = append(list, resp.Fields("group", g.Name, "readable", g.Health.Readable, "writable", g.Health.Writable, "why", g.Health.Why,
			"spare", g.Health.Spare, "needed", resp.List(needed...), "replicas", resp.List(replicas...)))
	}
	return resp.List(list...)
}

// certificateWarnings returns a warning for each certificate of any node that should be replaced.
func (c *Commands) certificateWarnings() (list []string) {
	answers := rpc.CallAllJSON[[]string](c.Peers, "certificates", nil)
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		for _, text := range answers[node] {
			list = append(list, fmt.Sprintf("node %s: %s", node, text))
		}
	}
	return list
}

// configProblem returns why this node would not start again with its files, on one line, or "".
func (c *Commands) configProblem() string {
	if c.CheckConfig == nil {
		return ""
	}
	if err := c.CheckConfig(); err != nil {
		return strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	return ""
}

// badConfigs returns the nodes that would not start again. Nodes of older releases do not answer.
func (c *Commands) badConfigs() (list []health.Need) {
	if c.CheckConfig == nil { // the nodes run in one process, and have no files
		return nil
	}
	answers := rpc.CallAllJSON[string](c.Peers, "config", nil)
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		if problem := answers[node]; problem != "" {
			list = append(list, health.Need{Node: node, Why: fmt.Sprintf("phonond config check fails on node %s, so it may not start again: %s", node, problem)})
		}
	}
	return list
}

package admin

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/observe/audit"
	"phonond/cluster/internal/observe/history"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// This file holds the read-only listing commands other than PHONON.STATUS.

// members implements PHONON.MEMBERS.
func (c *Commands) members([][]byte) resp.Value {
	alive := map[string]bool{c.Peers.Self: true}
	known := map[string]bool{c.Peers.Self: true}
	for _, m := range c.Gossip.Get().Members() {
		known[m.ID] = true
		alive[m.ID] = alive[m.ID] || m.Alive
	}

	replies := c.Survey.Nodes() // query the nodes directly: gossip may take minutes to detect that a node is down
	var list []resp.Value
	for _, node := range c.Membership.Nodes() {
		status := "unknown"
		_, responds := replies[node.ID]
		switch {
		case alive[node.ID] && !responds:
			status = "suspect"
		case alive[node.ID]:
			status = "alive"
		case known[node.ID]:
			status = "dead"
		}
		list = append(list, resp.Fields(
			"id", node.ID,
			"region", node.Region,
			"status", status,
			"cluster_addr", node.ClusterAddr,
			"resp_addr", node.RESPAddr,
			"gossip_addr", node.GossipAddr,
			"version", node.Version,
			"incarnation", node.Incarnation,
			"self", node.ID == c.Peers.Self,
			"demoted", node.Dead,
		))
	}
	return resp.List(list...)
}

// regions implements PHONON.REGIONS.
func (c *Commands) regions(v viewer, _ [][]byte) resp.Value {
	state := c.State.Load()
	var (
		wg     sync.WaitGroup
		rtts   roundTrips
		used   locality
		groups = map[string]health.GroupView{}
	)
	wg.Go(func() { rtts = c.measureRoundTrips() })
	wg.Go(func() { used = c.locality(v) })
	for _, g := range c.Survey.Groups() {
		groups[g.Name] = g
	}
	wg.Wait()

	nodes := map[string]int{}
	for _, node := range state.Nodes {
		nodes[node.Region]++
	}
	all := append(state.Homes(), state.Witnesses...)
	var list []resp.Value
	for _, r := range state.Regions {
		if metadata.RegionVacant(state, r.Name) {
			continue
		}
		g := groups[r.Name]
		list = append(list, resp.Fields(
			"name", r.Name,
			"goal", state.Goal,
			"epoch", g.Epoch,
			"slots", slotsOf(state, r.Name),
			"leader", g.Leader,
			"nodes", nodes[r.Name],
			"token", g.Token,
			"home", g.Home,
			"round_trips", rtts.format(r.Name, all),
			"from_afar", used.remoteShare(r.Name),
			"near_reads", used.localReads[r.Name].NearReads,
			"near_age", used.meanStaleness(r.Name),
			"everywhere_reads", used.localReads[r.Name].Everywhere,
			"wanted", used.suggestedPrefixes(r.Name, c.Table.Load()),
			"wanted_everywhere", used.suggestedEverywhere(r.Name, c.Table.Load()),
		))
	}

	for _, name := range state.Witnesses {
		list = append(list, resp.Fields(
			"name", name,
			"goal", state.Goal,
			"nodes", nodes[name],
			"witness", true,
			"round_trips", rtts.format(name, all),
		))
	}
	return resp.List(list...)
}

// slotsOf returns the slots of a region's group, such as "0-8191".
func slotsOf(state *system.State, region string) string {
	var slots []string
	for _, s := range state.Slots {
		if s.Region == region {
			slots = append(slots, fmt.Sprintf("%d-%d", s.First, s.Last))
		}
	}
	return strings.Join(slots, ",")
}

// groups implements PHONON.GROUPS.
func (c *Commands) groups([][]byte) resp.Value {
	state := c.State.Load()
	var list []resp.Value
	for _, g := range c.Survey.Groups() {
		replicas := resp.ListOf(g.Replicas, func(r health.Report) resp.Value { return showReplica(&g, &r) })
		leaderRegion := ""
		if node := state.Node(g.Leader); node != nil {
			leaderRegion = node.Region
		}
		list = append(list, resp.Fields(
			"group", g.Name,
			"epoch", g.Epoch,
			"leader", g.Leader,
			"leader_region", leaderRegion,
			"home_region", g.Home,
			"term", g.Term,
			"replicas", replicas,
			"pinned", pinned(state, &g),
		))
	}
	return resp.List(list...)
}

func showReplica(g *health.GroupView, r *health.Report) resp.Value {
	suffrage := "learner"
	condition := r.State
	lag := int64(-1)
	contact := int64(-1)
	if r.Voter {
		suffrage = "voter"
	}
	switch {
	case !r.Reported:
		condition = "unreachable"
	case g.Leader != "":
		lag = max(int64(g.LastLog)-int64(r.LastLog), 0)
	}
	if r.Reported && r.LastContact >= 0 {
		contact = r.LastContact.Milliseconds()
	}
	return resp.Fields("node", r.Node, "region", r.Region, "suffrage", suffrage, "state", condition,
		"last_log", r.LastLog, "applied", r.Commit, "lag", lag, "last_contact_ms", contact)
}

// digests implements PHONON.DIGEST [group].
func (c *Commands) digests(args [][]byte) resp.Value {
	if len(args) > 2 {
		return resp.ErrArity("phonon.digest")
	}
	if len(args) == 2 && c.State.Load().Group(string(args[1])) == nil {
		return c.State.NoGroup(args[1])
	}

	var list []resp.Value
	for _, g := range c.Survey.Groups() {
		if len(args) == 2 && g.Name != string(args[1]) {
			continue
		}
		for _, r := range g.Replicas {
			if r.Reported {
				list = append(list, resp.Fields(
					"group", g.Name,
					"node", r.Node,
					"index", r.Applied,
					"digest", fmt.Sprintf("%016x", r.Digest),
				))
			}
		}
	}
	return resp.List(list...)
}

// history implements PHONON.HISTORY [SINCE unix-time].
func (c *Commands) history(v viewer, args [][]byte) resp.Value {
	since := int64(0)
	if len(args) > 1 {
		n, err := strconv.ParseInt(string(args[len(args)-1]), 10, 64)
		if len(args) != 3 || !strings.EqualFold(string(args[1]), "SINCE") || err != nil || n < 0 {
			return resp.ErrSyntax
		}
		since = n
	}

	histories, responded := c.Archive.Since(since)
	var list []resp.Value
	for _, node := range c.Membership.Nodes() {
		h, known := histories[node.ID]
		if !known {
			continue // the node has been down for as long as this one remembers
		}
		series := resp.ListOf(h.Series, func(s history.Series) resp.Value {
			return resp.Fields("what", s.What, "group", s.Group, "values", resp.ListOf(s.Values, resp.Int64))
		})
		events := resp.ListOf(h.Events, func(e history.Event) resp.Value {
			return resp.Fields(
				"at", e.At,
				"what", audit.Describe(e, v),
				"group", e.Group,
				"who", e.Who,
				"node", e.Node,
				"client", e.Client,
				"outcome", e.Outcome,
			)
		})
		list = append(list, resp.Fields(
			"node", node.ID,
			"region", node.Region,
			"from", h.From,
			"step", int64(history.SampleInterval/time.Second),
			"series", series,
			"events", events,
			"unreachable", !responded[node.ID],
		))
	}
	return resp.List(list...)
}

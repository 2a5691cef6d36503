package history

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
)

const (
	// surveyInterval is how often a watching node checks the others.
	surveyInterval = 2 * time.Second
	// startupGrace is how long a node that has just started may know no leader before it looks for the cause.
	startupGrace = 10 * time.Second
)

// Watch records when nodes go down and groups lose their quorum, and when they return, until ctx is done.
//
// A survey asks every node, so in a healthy cluster only the leader of the system group watches. Another node joins in
// if it knows no such leader, and goes on until the outages that it has recorded are over. Several nodes may therefore
// record one outage.
func (s *Sampler) Watch(ctx context.Context) {
	o := outages{self: s.Survey.Peers.Self, nodes: map[string]time.Time{}}
	started := time.Now()
	for now := range tasks.Ticks(ctx, surveyInterval) {
		system := s.State.Local()
		leaderless := system != nil && system.Leader() == "" && now.Sub(started) >= startupGrace
		if s.State.Load() == nil || !s.State.LeadsSystem() && !leaderless && !o.ongoing() {
			continue
		}
		began := time.Now()
		groups := s.Survey.Groups()
		if ctx.Err() != nil { // a node that stops gets no replies
			return
		}
		for _, e := range o.update(groups, s.Survey.Local.Report(), began) {
			s.AddEvent(e)
		}
	}
}

// outages holds the outages whose start a node has recorded, but not yet their end.
type outages struct {
	self     string
	nodes    map[string]time.Time // since when each node has been down
	groups   map[string]bool      // the groups without a quorum
	surveyed time.Time            // when the previous survey began
}

func (o *outages) ongoing() bool { return len(o.nodes)+len(o.groups) > 0 }

// update returns the events that a survey reveals. own is this node's report, and now is when the survey began.
func (o *outages) update(groups []health.GroupView, own health.NodeReport, now time.Time) []Event {
	if len(groups) == 0 {
		return nil
	}
	events := append(o.updateNodes(groups, own, now), o.updateGroups(groups, now)...)
	o.surveyed = now
	return events
}

func (o *outages) updateNodes(groups []health.GroupView, own health.NodeReport, now time.Time) (events []Event) {
	states := groups[0].NodeStates // every view has the nodes of the whole cluster
	for _, node := range slices.Sorted(maps.Keys(states)) {
		if _, known := o.nodes[node]; known || !health.Down(groups, node) {
			continue
		}
		// The node may have gone down long before this one began to watch, but not before a survey that found it up.
		since := now.Add(-min(own.DownFor(node), now.Sub(o.surveyed)))
		o.nodes[node] = since
		what := "the node is " + status.NodeDown
		if states[node] == status.NodeUnreachable {
			what += ", or unreachable from " + o.self
		}
		events = append(events, Event{At: since.UnixMilli(), Node: node, What: what})
	}

	for _, node := range slices.Sorted(maps.Keys(o.nodes)) {
		what := "the node is " + status.NodeUp + " again"
		if states[node] == "" {
			what = "the node was removed from the cluster"
		} else if states[node] != status.NodeUp {
			continue
		}
		delete(o.nodes, node)
		events = append(events, Event{At: now.UnixMilli(), Node: node, What: what})
	}
	return events
}

func (o *outages) updateGroups(groups []health.GroupView, now time.Time) (events []Event) {
	lost := map[string]bool{}
	for _, g := range groups {
		if o.groups[g.Name] {
			if g.Leader == "" && g.HiddenLeader == "" {
				lost[g.Name] = true
			} else {
				what := fmt.Sprintf("group %s has a quorum and a leader again", g.Name)
				events = append(events, Event{At: now.UnixMilli(), Group: g.Name, What: what})
			}
			continue
		}
		since, ok := o.quorumLost(&g)
		if !ok {
			continue
		}
		lost[g.Name] = true
		what := fmt.Sprintf("group %s has lost its quorum: its reads and writes fail", g.Name)
		if 2*len(g.UnreachableNodes) >= len(g.NodeStates) { // this node may be the one that is partitioned
			what = fmt.Sprintf("group %s has lost its quorum, as seen from %s: its reads and writes fail", g.Name, o.self)
		}
		events = append(events, Event{At: since.UnixMilli(), Group: g.Name, What: what})
	}
	o.groups = lost
	return events
}

// quorumLost returns since when too many of a group's voters have been down. ok is false if that is not so.
func (o *outages) quorumLost(g *health.GroupView) (since time.Time, ok bool) {
	var down []time.Time
	for _, node := range g.Voters {
		if at, ok := o.nodes[node]; ok {
			down = append(down, at)
		}
	}
	tolerated := (len(g.Voters) - 1) / 2
	if g.Leader != "" || g.Spare() >= 0 || len(down) <= tolerated {
		return since, false
	}
	slices.SortFunc(down, time.Time.Compare)
	return down[tolerated], true
}

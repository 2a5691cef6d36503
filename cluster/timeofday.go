package cluster

import (
	"context"
	"maps"
	"slices"
	"time"

	"phonond/cluster/clock"
	"phonond/cluster/placement"
	"phonond/cluster/rpc"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// This file measures the wall clocks of all nodes, and corrects the time of day of the groups by them: see package clocks.

// clocksEvery is how often a node reads the clocks of the others.
const clocksEvery = 5 * time.Second

// ownClock is what this node reports of its clock.
func (n *Node) ownClock() clock.Answer {
	a := clock.Answer{Wall: n.cfg.Wall().UnixMilli(), Groups: map[string]int64{}}
	for name := range n.groupsHere() {
		if at, ok := n.Time(name); ok {
			a.Groups[name] = a.Wall + at.UnixMilli() - n.cfg.Wall().UnixMilli() // the clock was read some time ago if the machine is busy
		}
	}
	return a
}

// Time returns the time of day in a group that this node leads. ok is false if it does not, or if the group has no time
// yet.
func (n *Node) Time(group string) (at time.Time, ok bool) {
	g := n.groupsHere()[group]
	if g == nil || !g.Leads() {
		return at, false
	}
	ms, ok := g.Time()
	return time.UnixMilli(ms), ok
}

func (n *Node) readOwnClock() {
	asked := n.cfg.Uptime() // before the clock is read: on a busy machine, that may take seconds
	n.clocks.Heard(n.self.ID, n.ownClock(), asked)
}

// learnTime finds out the time of day when a term begins here. A node that has been up for a while knows it already.
// Else the links to the other nodes may not be open yet, so learnTime sends hellos.
func (n *Node) learnTime(ctx context.Context) {
	n.readOwnClock()
	if _, known := n.clocks.Now(); known {
		return
	}
	nodes := n.state.Load().Nodes
	greeted := make(chan struct{}, len(nodes))
	for _, node := range nodes {
		go func() {
			if addr, ok := n.book.Addr(node.ID); ok && node.ID != n.self.ID {
				_, _ = n.membership.Greet(ctx, addr)
			}
			greeted <- struct{}{}
		}()
	}
	for range nodes {
		select {
		case <-greeted:
		case <-ctx.Done():
			return
		}
		if _, known := n.clocks.Now(); known {
			return
		}
	}
}

// watchClocks compares the clocks of all nodes again and again.
func (n *Node) watchClocks() {
	var reported map[string]string
	for n.tasks.Pause(clocksEvery, reported == nil) {
		r := n.running.Load()
		r.readClocks()
		r.setAhead()
		now := n.clocks.Findings().Faults()
		for _, of := range slices.Sorted(maps.Keys(now)) {
			if _, known := reported[of]; !known {
				n.log.Warn(now[of])
			}
		}
		for _, of := range slices.Sorted(maps.Keys(reported)) {
			if _, still := now[of]; !still {
				n.log.Info("right again: " + of)
			}
		}
		reported = now
	}
}

// readClocks reads the clocks of all nodes.
func (n *Node) readClocks() {
	n.readOwnClock()
	rpc.CallAll(n.peers, func(ctx context.Context, node string) (a clock.Answer, err error) {
		if node == n.self.ID {
			return a, nil
		}
		ctx, cancel := context.WithTimeout(ctx, rpc.Timeout/2) // a late answer says little
		defer cancel()
		asked := n.cfg.Uptime()
		if a, err = rpc.CallJSON[clock.Answer](ctx, n.peers, node, "clock", nil); err == nil {
			n.clocks.Heard(node, a, asked)
		}
		return a, err
	})
}

// setAhead sets the time of the groups ahead that this node leads, if it is too early. A new leader can do that with its
// first entry, unless it did not know the time then.
func (n *running) setAhead() {
	now, known := n.clocks.Now()
	for name, g := range n.groups {
		at, begun := g.Time()
		behind := time.Duration(now-at) * time.Millisecond
		if !known || !begun || behind <= clock.Limit || !g.Leads() || n.survey.Supported(fsm.SetTime) != nil {
			continue
		}
		if _, err := n.setTime(name); err == nil {
			n.log.Info("set the time of day ahead to that of most nodes", "group", name, "by", behind)
		}
	}
}

// setTime sets the time of day in a group to that of the majority, and returns by how much it has changed.
func (n *running) setTime(name string) (by time.Duration, err error) {
	table := dataCommands
	if name == placement.System {
		table = systemCommands
	}
	replies, err := n.router.Run(n.ctx, name, []command.Call{table.Call(fsm.SetTime)})
	if err != nil {
		return 0, err
	}
	return time.Duration(replies[0].Int) * time.Millisecond, nil
}

//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"phonond/scripts/harness/proctest"
)

// topology is the layout of a cluster across regions.
type topology struct {
	name, title string
	goal        string // phonond's survival goal
	regions     []proctest.Region
	voters      []string // the regions of the data group's voters, and of etcd's members
	homeDown    bool     // the follower in the region home is killed
}

var (
	twoAndTwo = []proctest.Region{{Name: home, Nodes: 2}, {Name: away, Nodes: 2}}

	goalRegion = &topology{
		name: "region", title: "2+2+1 nodes, goal `region`", goal: "region",
		regions: append(slices.Clone(twoAndTwo), proctest.Region{Name: third, Nodes: 1}), voters: []string{home, home, away, away, third},
	}
	degraded = &topology{
		name: "degraded", title: "2+2 nodes, goal `node`, one home node down", goal: "node",
		regions: twoAndTwo, voters: []string{home, home, away}, homeDown: true,
	}
	goalNode = &topology{
		name: "node", title: "2+2 nodes, goal `node`", goal: "node",
		regions: twoAndTwo, voters: []string{home, home, away},
	}
	topologies = []*topology{goalRegion, degraded, goalNode}
)

// wanCluster is a phonond or etcd cluster whose peers connect through [links], and whose leader is at home.
type wanCluster struct {
	pids         []int            // of the running servers
	leader, away string           // phonond's client addresses
	etcd         *clientv3.Client // connected to etcd's leader; nil for phonond
	stop         func()           // valid even if the start failed
}

func (t *topology) startPhonond(ctx context.Context, l *links, dir, program, config, profiles string) (w wanCluster, err error) {
	w.stop = func() {}
	if program, err = absolute(program); err != nil {
		return w, err
	}
	host := func(node, region string) (proctest.Host, error) {
		var client, peer, gossip, http string
		for _, addr := range []*string{&client, &peer, &gossip, &http} {
			if *addr, err = proctest.FreeAddr(); err != nil {
				return proctest.Host{}, err
			}
		}
		advertised, err := l.route(peer, region)
		h := proctest.Host{
			HTTP:  http,
			Move:  func() (string, string, string, error) { return client, advertised, gossip, nil },
			Flags: []string{"--cluster-listen", peer, "--cluster-advertise", advertised, "--survival-goal", t.goal},
		}
		if profiles != "" {
			h.Flags = append(h.Flags, "--cpuprofile", filepath.Join(profiles, filepath.Base(dir)+"-"+node+".pprof"))
		}
		return h, err
	}
	c, err := proctest.New(proctest.Options{Program: program, Dir: dir, Regions: t.regions, Config: config + "\n", Host: host})
	if err != nil {
		return w, err
	}
	w.stop = func() {
		if profiles != "" {
			terminate(c)
		}
		c.Close()
	}
	leader, err := t.bootstrap(ctx, l, c)
	if err != nil {
		return w, fmt.Errorf("%w\n%s", err, c.Logs())
	}
	for _, n := range c.Others(leader) {
		if n.Region == away {
			w.away = n.RESP
		}
		if n.Region == home && t.homeDown {
			err = errors.Join(err, n.Kill())
		} else {
			w.pids = append(w.pids, n.Pid())
		}
	}
	w.leader, w.pids = leader.RESP, append(w.pids, leader.Pid())
	for _, script := range wanScripts {
		err = errors.Join(err, proctest.Until(ctx, func() error { _, err := leader.Call("SCRIPT", "LOAD", script); return err }))
	}
	return w, err
}

// bootstrap starts the nodes, and returns the data group's leader once the cluster has its final shape.
func (t *topology) bootstrap(ctx context.Context, l *links, c *proctest.Cluster) (leader *proctest.Node, err error) {
	for _, n := range c.Nodes() {
		if err := n.Start(); err != nil {
			return nil, err
		}
		if err := l.place(n.Pid(), n.Region); err != nil {
			return nil, err
		}
	}
	if err := c.Start(ctx); err != nil {
		return nil, err
	}
	first := c.Nodes()[0]
	if err := first.AwaitLatestFeatures(ctx); err != nil {
		return nil, err
	}
	err = proctest.Until(ctx, func() error {
		g, err := first.Group(home)
		if leader = c.Node(g.Leader); err == nil && (leader == nil || leader.Region != home || len(g.Voters) != len(t.voters)) {
			err = fmt.Errorf("the data group has the leader %q and the voters %q", g.Leader, g.Voters)
		}
		return err
	})
	if err == nil && t.homeDown {
		// Otherwise the measurement could include an election in the system group.
		err = leader.TakeLeadership(ctx, "system")
	}
	return leader, err
}

func (t *topology) startEtcd(ctx context.Context, l *links, dir string) (w wanCluster, err error) {
	m, err := startMembers(dir, len(t.voters), nil, func(i int, peer string) (string, error) { return l.route(peer, t.voters[i]) })
	w.stop = m.stop
	for i, e := range m {
		err = errors.Join(err, l.place(e.Pid(), t.voters[i]))
	}
	if err != nil {
		return w, err
	}
	if err := proctest.Until(ctx, func() error { return m.electFirst(ctx) }); err != nil {
		return w, err
	}
	cli, err := m[0].dial()
	if err != nil {
		return w, err
	}
	w.etcd, w.pids, w.stop = cli, m.pids(), func() { cli.Close(); m.stop() }
	if t.homeDown {
		w.pids, err = slices.Delete(w.pids, 1, 2), m[1].Kill()
	}
	return w, err
}

//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	clientv3 "go.etcd.io/etcd/client/v3"

	"phonond/scripts/harness/proctest"
)

// The layout of the clusters, in which the quorum spans regions.
var (
	wanRegions = []proctest.Region{{Name: home, Nodes: 2}, {Name: away, Nodes: 2}, {Name: third, Nodes: 1}}
	wanVoters  = []string{home, home, away, away, third} // the regions of the data group's voters, and of etcd's members
)

// wanCluster is a phonond or etcd cluster whose peers connect through [links], and whose leader is at home.
type wanCluster struct {
	pids   []int            // of the running servers
	leader string           // the client address of phonond's leader
	etcd   *clientv3.Client // connected to etcd's leader; nil for phonond
	stop   func()           // valid even if the start failed
}

func startWANPhonond(ctx context.Context, l *links, dir, program, config, profiles string) (w wanCluster, err error) {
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
			Flags: []string{"--cluster-listen", peer, "--cluster-advertise", advertised, "--survival-goal", "region"},
		}
		if profiles != "" {
			h.Flags = append(h.Flags, "--cpuprofile", filepath.Join(profiles, filepath.Base(dir)+"-"+node+".pprof"))
		}
		return h, err
	}
	c, err := proctest.New(proctest.Options{Program: program, Dir: dir, Regions: wanRegions, Config: config + "\n", Host: host})
	if err != nil {
		return w, err
	}
	w.stop = func() {
		if profiles != "" {
			terminate(c)
		}
		c.Close()
	}
	leader, err := bootstrap(ctx, l, c)
	if err != nil {
		return w, fmt.Errorf("%w\n%s", err, c.Logs())
	}
	w.leader = leader.RESP
	for _, n := range c.Nodes() {
		w.pids = append(w.pids, n.Pid())
	}
	for _, script := range wanScripts {
		err = errors.Join(err, proctest.Until(ctx, func() error { _, err := leader.Call("SCRIPT", "LOAD", script); return err }))
	}
	return w, err
}

// bootstrap starts the nodes, and returns the data group's leader once the cluster has its final shape.
func bootstrap(ctx context.Context, l *links, c *proctest.Cluster) (leader *proctest.Node, err error) {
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
		if leader = c.Node(g.Leader); err == nil && (leader == nil || leader.Region != home || len(g.Voters) != len(wanVoters)) {
			err = fmt.Errorf("the data group has the leader %q and the voters %q", g.Leader, g.Voters)
		}
		return err
	})
	return leader, err
}

func startWANEtcd(ctx context.Context, l *links, dir string) (w wanCluster, err error) {
	m, err := startMembers(dir, len(wanVoters), nil, func(i int, peer string) (string, error) { return l.route(peer, wanVoters[i]) })
	w.stop = m.stop
	for i, e := range m {
		err = errors.Join(err, l.place(e.Pid(), wanVoters[i]))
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
	return w, nil
}

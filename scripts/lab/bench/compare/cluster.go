//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// testCluster is a phonond cluster in one region. It has three nodes, except in the setup [singleNode].
type testCluster struct {
	name    string
	cluster *proctest.Cluster
	leader  *proctest.Node // leader of the data group
	secrets *credentials   // nil in the setup [plain]
}

// startCluster starts a cluster in the new directory dir. If profiles is not empty, the nodes write CPU profiles
// to that directory when they stop.
func startCluster(ctx context.Context, b build, how setup, dir, profiles string) (_ *testCluster, err error) {
	if b.program, err = absolute(b.program); err != nil {
		return nil, err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	o := proctest.Options{Program: b.program, Dir: dir, Regions: []proctest.Region{{Name: region, Nodes: 3}}, Config: b.config + "\n"}
	if how == singleNode {
		o.Regions[0].Nodes = 1
	}
	if profiles != "" {
		o.Host = func(node, _ string) (proctest.Host, error) {
			return proctest.Host{Flags: []string{"--cpuprofile", filepath.Join(profiles, filepath.Base(dir)+"-"+node+".pprof")}}, nil
		}
	}
	t := &testCluster{name: b.name}
	if how == secured {
		t.cluster, t.secrets, err = newInitCluster(ctx, o)
	} else {
		t.cluster, err = proctest.New(o)
	}
	if err != nil {
		return nil, err
	}
	if err = t.cluster.Start(ctx); err == nil {
		t.leader, err = t.cluster.Nodes()[0].Leader(ctx, region, nil)
	}
	if err != nil {
		t.cluster.Close()
		return nil, fmt.Errorf("%w\n%s", err, t.cluster.Logs())
	}
	return t, nil
}

// startClusters starts a cluster of each build in a directory below parent.
func startClusters(ctx context.Context, o options, builds []build, how setup, parent string) (all []*testCluster, err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for i, b := range builds {
		name := fmt.Sprint("cluster-", i)
		if how == secured {
			name = tlsPrefix + name
		}
		t, err := startCluster(ctx, b, how, filepath.Join(parent, name), o.profile)
		if err != nil {
			stopClusters(all)
			return nil, fmt.Errorf("%s: %w", b.name, err)
		}
		all = append(all, t)
	}
	return all, nil
}

// stopClusters stops clusters, and removes their data.
func stopClusters(all []*testCluster) {
	for _, t := range all {
		terminate(t.cluster)
		t.cluster.Close()
		os.RemoveAll(t.cluster.Dir())
	}
}

// terminate stops the running nodes gracefully, so that they write their CPU profiles.
func terminate(c *proctest.Cluster) {
	for _, n := range c.Nodes() {
		if n.Running() {
			ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
			_, _, _ = n.Terminate(ctx)
			cancel()
		}
	}
}

// pids returns the ids of the nodes' processes.
func (t *testCluster) pids() (list []int) {
	for _, n := range t.cluster.Nodes() {
		list = append(list, n.Pid())
	}
	return list
}

// currentLeader returns the leader of the data group, which an earlier workload may have changed.
func (t *testCluster) currentLeader(ctx context.Context) (*proctest.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return t.leader.Leader(ctx, region, nil)
}

// groupInfo returns the data group's line in a node's INFO.
func groupInfo(n *proctest.Node) (string, error) {
	v, err := n.Call("INFO", "phonond")
	_, line, _ := strings.Cut(v.Str, "\ngroup_"+region+":")
	line, _, _ = strings.Cut(line, "\r")
	return line, err
}

// at returns an endpoint that spreads clients over the given nodes.
func (t *testCluster) at(nodes ...*proctest.Node) endpoint {
	e := endpoint{addrs: proctest.Addrs(nodes)}
	if t.secrets != nil {
		e.password, e.tls = t.secrets.password, t.secrets.tls
	}
	return e
}

// everyNode spreads clients over all nodes. The leader is last, so a single client reaches a follower, as most do.
func (t *testCluster) everyNode() endpoint {
	return t.at(append(t.cluster.Others(t.leader), t.leader)...)
}

// drive is like the function [drive], and also measures the cost of an operation, without that of connecting.
func (t *testCluster) drive(ctx context.Context, to endpoint, w work, clients int, d time.Duration) (r result, _ error) {
	c, err := newClientPool(to, w, clients)
	if err != nil {
		return r, err
	}
	defer c.close()
	each, err := t.costOf(ctx, func() (_ int, err error) {
		r, err = c.measure(ctx, t.pids(), d)
		return len(c.done), err
	})
	r.cost = each
	return r, err
}

// measurement binds one of the [workloads] to an endpoint of the cluster.
func (t *testCluster) measurement(to endpoint, work string) measurement {
	return func(ctx context.Context, clients int, d time.Duration) (result, error) {
		return t.drive(ctx, to, workloads[work], clients, d)
	}
}

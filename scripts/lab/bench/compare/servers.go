//go:build linux

package main

import (
	"context"
	"crypto/sha1"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"phonond/scripts/harness/proctest"
)

// servers holds the servers that the benchmark compares.
type servers struct {
	dir      string // directory for the servers' logs
	redis    *proctest.Redis
	clusters []*testCluster
	etcd     members
	lines    []line // the results of [servers.compareWork]
}

// testCluster is a phonond cluster of three nodes in one region.
type testCluster struct {
	name    string
	cluster *proctest.Cluster
	leader  *proctest.Node // leader of the data group
}

const (
	startTimeout = time.Minute
	region       = "bench"
	byLease      = "`reads: lease`" // label of the cluster with lease-based reads, on which only GET is measured
)

func startServers(ctx context.Context, o options, dir string) (s *servers, err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	s = &servers{dir: dir}
	defer func() {
		if err != nil {
			s.stop()
		}
	}()
	if !slices.ContainsFunc(o.workloads, func(name string) bool { return name != regions && name != everywhere && name != wan }) {
		return s, nil // the multi-region workloads start their own clusters
	}
	if s.redis, err = proctest.StartRedis(ctx, dir, "--appendonly", "yes", "--appendfsync", "always"); err != nil {
		return s, err
	}
	type cluster struct{ name, program, config string }
	all := []cluster{{"phonond", o.program, o.config}}
	if slices.Contains(o.workloads, "get") {
		all = append(all, cluster{byLease, o.program, o.config + "\nreads: lease"})
	}
	for _, program := range o.beside {
		all = append(all, cluster{program, program, ""})
	}
	for _, t := range all {
		started, err := startCluster(ctx, t.name, t.program, t.config, filepath.Join(dir, fmt.Sprint("cluster-", len(s.clusters))), o.profile)
		if err != nil {
			return s, fmt.Errorf("%s: %w", t.name, err)
		}
		s.clusters = append(s.clusters, started)
	}
	for _, addr := range s.addrs() {
		if err := load100k(ctx, addr); err != nil {
			return s, fmt.Errorf("%s: %w", addr, err)
		}
		if slices.Contains(o.workloads, streamGroup) {
			if _, err := proctest.Call(addr, "XGROUP", "CREATE", jobs, workersGroup, "0", "MKSTREAM"); err != nil {
				return s, fmt.Errorf("%s: %w", addr, err)
			}
		}
	}
	s.etcd, err = startEtcd(ctx, dir)
	return s, err
}

func startCluster(ctx context.Context, name, program, config, dir, profiles string) (_ *testCluster, err error) {
	if program, err = absolute(program); err != nil {
		return nil, err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	o := proctest.Options{Program: program, Dir: dir, Regions: []proctest.Region{{Name: region, Nodes: 3}}, Config: config + "\n"}
	if profiles != "" {
		o.Host = func(node, _ string) (proctest.Host, error) {
			return proctest.Host{Flags: []string{"--cpuprofile", filepath.Join(profiles, filepath.Base(dir)+"-"+node+".pprof")}}, nil
		}
	}
	t := &testCluster{name: name}
	if t.cluster, err = proctest.Start(ctx, o); err != nil {
		return nil, err
	}
	if t.leader, err = t.cluster.Nodes()[0].Leader(ctx, region, nil); err != nil {
		t.cluster.Close()
	}
	return t, err
}

// addrs returns the addresses of the redis-server and of the leaders.
func (s *servers) addrs() []string {
	list := []string{s.redis.Addr}
	for _, t := range s.clusters {
		list = append(list, t.leader.RESP)
	}
	return list
}

// release is the standard Redis lock release script, as libraries send it.
const release = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`

var releaseSHA = scriptSHA(release)

func scriptSHA(script string) string { return fmt.Sprintf("%x", sha1.Sum([]byte(script))) }

// load100k stores the script and the keys that the clients use.
func load100k(ctx context.Context, addr string) error {
	if v, err := proctest.Call(addr, "SCRIPT", "LOAD", release); err != nil || v.Str != releaseSHA {
		return fmt.Errorf("SCRIPT LOAD: %q, %w", v.Str, err)
	}
	return fill(ctx, addr, keys, "n%d", "0")
}

func (s *servers) stop() {
	s.etcd.stop()
	if s.redis != nil {
		s.redis.Kill()
	}
	for _, t := range s.clusters {
		terminate(t.cluster)
		t.cluster.Close()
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

// clustersFor returns the clusters on which a workload is measured.
func (s *servers) clustersFor(work string) (list []*testCluster) {
	for _, t := range s.clusters {
		if t.name != byLease || work == "get" {
			list = append(list, t)
		}
	}
	return list
}

// measurement runs a workload with a number of clients for a duration.
type measurement func(ctx context.Context, clients int, d time.Duration) (result, error)

// worker is a workload bound to one server under test.
type worker struct {
	name string
	work measurement
}

// workers binds a workload to every server under test, redis-server first.
func (s *servers) workers(name string) []worker {
	on := func(title, addr string, pids ...int) worker {
		return worker{title, func(ctx context.Context, clients int, d time.Duration) (result, error) {
			return drive(ctx, addr, pids, workloads[name], clients, d)
		}}
	}
	list := []worker{on("redis-server", s.redis.Addr, s.redis.Pid())}
	for _, t := range s.clustersFor(name) {
		list = append(list, on(t.name, t.leader.RESP, t.pids()...))
	}
	if does := etcdWorkloads[name]; does != nil {
		list = append(list, worker{"etcd", func(ctx context.Context, clients int, d time.Duration) (result, error) {
			return uncontended(ctx, s.etcd.opener(does), s.etcd.pids(), clients, d)
		}})
	}
	return list
}

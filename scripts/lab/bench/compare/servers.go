//go:build linux

package main

import (
	"context"
	"crypto/sha1"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// setup is how the servers of a workload are configured and reached.
type setup string

const (
	// plain has no TLS and no password, and phonond's clients connect to the leader.
	plain setup = "plain"
	// secured has TLS for clients and peers, and clients spread over all nodes. phonond is configured by its
	// init command.
	secured setup = "TLS"
	// singleNode is like plain, with clusters of one node.
	singleNode setup = "single node"
	// standalone has no servers: the workload starts its own.
	standalone setup = "standalone"
)

// tlsPrefix before the name of one of the [workloads] selects the setup [secured].
const tlsPrefix = "tls-"

func setupOf(work string) setup {
	switch {
	case strings.HasPrefix(work, tlsPrefix), work == ceiling:
		return secured
	case slices.Contains([]string{regions, everywhere, wan, shapes, peak, raftLimit}, work),
		slices.Contains(largeWorkloads, work):
		return standalone
	}
	return plain
}

// servers holds the servers that the benchmark compares.
type servers struct {
	setup    setup
	dir      string // directory for the servers' data and logs
	redis    *proctest.Redis
	redisAt  endpoint
	clusters []*testCluster
	etcd     members
}

const (
	startTimeout = time.Minute
	region       = "bench"
	byLease      = "`reads: lease`" // label of the cluster with lease-based reads, on which only GET is measured
)

// startServers starts the servers of a setup in a new directory below parent.
func startServers(ctx context.Context, o options, parent string, how setup) (_ *servers, err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	s := &servers{setup: how}
	if s.dir, err = os.MkdirTemp(parent, ""); err != nil || how == standalone {
		return s, err
	}
	defer func() {
		if err != nil {
			s.stop()
		}
	}()
	builds := o.builds()
	if how == plain && slices.Contains(o.workloads, "get") && !o.alone {
		builds = slices.Insert(builds, 1, build{byLease, o.program, o.config + "\nreads: lease"})
	}
	if s.clusters, err = startClusters(ctx, o, builds, how, s.dir); err != nil {
		return nil, err
	}
	for _, t := range s.clusters {
		if err := prepare(ctx, t.at(t.leader)); err != nil {
			return nil, fmt.Errorf("%s: %w", t.name, err)
		}
	}
	if o.alone {
		return s, nil
	}
	secrets := s.clusters[0].secrets
	if s.redis, s.redisAt, err = startRedis(ctx, s.dir, secrets); err != nil {
		return nil, err
	}
	if err := prepare(ctx, s.redisAt); err != nil {
		return nil, fmt.Errorf("redis-server: %w", err)
	}
	s.etcd, err = startEtcd(ctx, s.dir, secrets)
	return s, err
}

// startRedis starts a redis-server that syncs every write. With credentials, the endpoint has TLS.
func startRedis(ctx context.Context, dir string, secrets *credentials) (*proctest.Redis, endpoint, error) {
	flags := []string{"--appendonly", "yes", "--appendfsync", "always"}
	if secrets == nil {
		r, err := proctest.StartRedis(ctx, dir, flags...)
		if err != nil {
			return nil, endpoint{}, err
		}
		return r, plainAt(r.Addr), nil
	}
	addr, err := proctest.FreeAddr()
	if err != nil {
		return nil, endpoint{}, err
	}
	_, port, _ := net.SplitHostPort(addr)
	cert, key := secrets.server()
	withTLS := append(flags, "--tls-port", port, "--tls-cert-file", cert, "--tls-key-file", key, "--tls-auth-clients", "no")
	r, err := proctest.StartRedis(ctx, dir, withTLS...)
	return r, endpoint{addrs: []string{addr}, tls: secrets.tls}, err
}

// release is the standard Redis lock release script, as libraries send it.
const release = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`

// smallScript reads a key and writes it. phonond has no built-in equivalent, so it runs as Lua.
const smallScript = `local n = tonumber(redis.call("get", KEYS[1])) + 1 redis.call("set", KEYS[1], n) return n`

var releaseSHA, smallScriptSHA = scriptSHA(release), scriptSHA(smallScript)

func scriptSHA(script string) string { return fmt.Sprintf("%x", sha1.Sum([]byte(script))) }

// prepare stores the script and the keys that the clients use.
func prepare(ctx context.Context, to endpoint) error {
	c, err := to.dial()
	if err != nil {
		return err
	}
	defer c.Close()
	commands := [][]string{{"SCRIPT", "LOAD", release}, {"SCRIPT", "LOAD", smallScript}}
	if err := pipe(c, commands); err != nil {
		return err
	}
	return fill(ctx, to, keys, "n%d", "0")
}

// stop stops the servers, and removes their data.
func (s *servers) stop() {
	s.etcd.stop()
	if s.redis != nil {
		s.redis.Kill()
	}
	stopClusters(s.clusters)
	os.RemoveAll(s.dir)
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

// workers binds a workload to every server under test. The first is the reference for ratios: redis-server, or with
// -alone the first build of -beside.
func (s *servers) workers(o options, name string) (list []worker) {
	for _, t := range s.clustersFor(name) {
		to := t.at(t.leader)
		if s.setup == secured {
			to = t.everyNode()
		}
		list = append(list, worker{t.name, t.measurement(to, name)})
	}
	if o.alone {
		return append(list[1:], list[0])
	}
	list = slices.Insert(list, 0, worker{"redis-server", func(ctx context.Context, clients int, d time.Duration) (result, error) {
		return drive(ctx, s.redisAt, []int{s.redis.Pid()}, workloads[name], clients, d)
	}})
	if does := etcdWorkloads[name]; does != nil {
		list = append(list, worker{"etcd", func(ctx context.Context, clients int, d time.Duration) (result, error) {
			return uncontended(ctx, s.etcd.opener(does), s.etcd.pids(), clients, d)
		}})
	}
	return list
}

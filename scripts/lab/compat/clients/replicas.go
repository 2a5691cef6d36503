package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/proctest"
)

// replicasSuite needs a cluster in Redis Cluster mode, and so cannot run against a plain redis-server.
const replicasSuite = "reading from replicas"

// readFromReplicas checks each client's own option for reading from replicas. It starts a separate cluster,
// because the other suites do not expect Redis Cluster mode.
func readFromReplicas(ctx context.Context, r *report) error {
	dir, err := os.MkdirTemp(r.dir, "")
	if err != nil {
		return err
	}
	servers, err := startCluster(ctx, dir, "--resp-cluster-enabled=true")
	if err != nil {
		return err
	}
	defer servers.stop()
	here := *r
	here.nodes = servers.nodes
	return here.all(ctx, []check{
		{"go-redis, ReadOnly", func(ctx context.Context) error {
			return here.goRedisReads(ctx, func(o *redis.ClusterOptions) { o.ReadOnly = true })
		}},
		{"go-redis, RouteRandomly", func(ctx context.Context) error {
			return here.goRedisReads(ctx, func(o *redis.ClusterOptions) { o.RouteRandomly = true })
		}},
		{"redis-py", func(ctx context.Context) error {
			return here.programReads(ctx, "/usr/bin/python3", "python/replicas.py", "replicas:python")
		}},
		{"ioredis", func(ctx context.Context) error {
			return here.programReads(ctx, "node", "node/replicas.mjs", "replicas:node")
		}},
	})
}

func (r *report) goRedisReads(ctx context.Context, change func(o *redis.ClusterOptions)) error {
	o := &redis.ClusterOptions{Addrs: []string{r.node()}}
	change(o)
	c := redis.NewClusterClient(o)
	defer c.Close()
	before, err := r.localReads()
	if err != nil {
		return err
	}
	if err := c.Set(ctx, "replicas", "v", 0).Err(); err != nil {
		return err
	}
	return proctest.Until(ctx, func() error {
		for range 100 {
			if v, err := c.Get(ctx, "replicas").Result(); err != nil || v != "v" {
				return fmt.Errorf("GET: %q, %w", v, err)
			}
		}
		return r.checkLocalReads(before)
	})
}

// programReads runs a script that sets a key, and then reads it until it has the value "enough". The test sets
// that value once replicas have served some reads; they cannot serve the first ones, because they apply a write
// slightly after the leader.
func (r *report) programReads(ctx context.Context, interpreter, path, key string) error {
	before, err := r.localReads()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	near := make(chan error, 1)
	go func() {
		err := proctest.Until(ctx, func() error { return r.checkLocalReads(before) })
		if err == nil {
			_, err = proctest.Call(r.node(), "SET", key, "enough")
		}
		near <- err
	}()
	if err := r.execute(ctx, interpreter, filepath.Join(r.programs, path)); err != nil {
		cancel()
		return errors.Join(err, <-near)
	}
	return <-near
}

// checkLocalReads returns an error unless replicas have served at least ten more reads than the given count.
func (r *report) checkLocalReads(before int64) error {
	now, err := r.localReads()
	if err == nil && now < before+10 {
		err = fmt.Errorf("replicas served only %d reads", now-before)
	}
	return err
}

// localReads returns how many reads replicas have answered, in all regions.
func (r *report) localReads() (total int64, err error) {
	regions, err := proctest.Call(r.node(), "PHONON.REGIONS")
	for _, region := range regions.Elems {
		total += region.Field("near_reads").Int
	}
	return total, err
}

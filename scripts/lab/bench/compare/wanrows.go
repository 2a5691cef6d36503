//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"phonond/scripts/harness/proctest"
)

// wanRow is an operation that the workload [wan] measures.
type wanRow struct {
	name, title string
	phonond     wanMeasurement
	etcd        wanMeasurement // nil if etcd has no equivalent
}

type wanMeasurement func(ctx context.Context, w wanCluster, p pacing) (result, error)

var wanRows = []wanRow{
	{
		name:    "write",
		title:   "write",
		phonond: writes,
		etcd:    etcdWrites,
	},
	{
		name:    "read",
		title:   "linearizable read",
		phonond: commands(func(key string) []string { return []string{"GET", key} }),
		etcd: etcdCalls(func(ctx context.Context, cli *clientv3.Client, key string) error {
			_, err := cli.Get(ctx, key)
			return err
		}),
	},
	{
		name:    "release",
		title:   "release by a known lock script",
		phonond: releases,
		etcd:    etcdReleases,
	},
	{
		name:    "script",
		title:   "other script, keys of its own",
		phonond: commands(func(key string) []string { return []string{"EVALSHA", tallySHA, "1", key, "3"} }),
		etcd: etcdCalls(func(ctx context.Context, cli *clientv3.Client, key string) error {
			_, err := cli.Txn(ctx).If(clientv3.Compare(clientv3.Version(key), ">", 0)).
				Then(clientv3.OpGet(key), clientv3.OpPut(key, "next")).Else(clientv3.OpPut(key, "first")).Commit()
			return err
		}),
	},
	{
		name:    "handoff",
		title:   "lock hand-off beside writers",
		phonond: handoffs(nativeWaiters, writes),
		etcd:    handoffs(etcdWaiters, etcdWrites),
	},
	{
		name:    "queue",
		title:   "job queue",
		phonond: jobQueue,
	},
}

const (
	// tally writes what it has computed from a read, so the server cannot replace it with a command.
	tally = `local n = tonumber(redis.call("HGET", KEYS[1], "sum") or "0") + tonumber(ARGV[1])
redis.call("HSET", KEYS[1], "sum", n, "parity", n % 2)
return n`

	// addJob and takeJob follow the structure of BullMQ's scripts. Their keys are those of [queueKeys].
	addJob = `local id = redis.call("HINCRBY", KEYS[1], "id", 1)
redis.call("HSET", KEYS[2], id, ARGV[1])
redis.call("LPUSH", KEYS[3], id)
if redis.call("HEXISTS", KEYS[1], "paused") == 0 then redis.call("ZADD", KEYS[4], 0, "0") end
redis.call("XADD", KEYS[5], "MAXLEN", "~", 1000, "*", "event", "waiting", "job", id)
return id`
	takeJob = `local id = redis.call("RPOP", KEYS[3])
if not id then return 0 end
local data = redis.call("HGET", KEYS[2], id)
redis.call("HDEL", KEYS[2], id)
redis.call("HINCRBY", KEYS[1], "completed", 1)
if redis.call("LLEN", KEYS[3]) > 0 then redis.call("ZADD", KEYS[4], 0, "0") end
redis.call("XADD", KEYS[5], "MAXLEN", "~", 1000, "*", "event", "completed", "job", id)
return data`

	queueMeta, queueMarker = "{q}:meta", "{q}:marker"
	blockedWorkers         = 4
	waiters                = 3 // clients that contend for the lock whose hand-off is measured
	payload                = "0123456789abcdef"
)

var (
	wanScripts                      = []string{release, tally, addJob, takeJob}
	tallySHA, addJobSHA, takeJobSHA = scriptSHA(tally), scriptSHA(addJob), scriptSHA(takeJob)
	queueKeys                       = []string{queueMeta, "{q}:jobs", "{q}:wait", queueMarker, "{q}:events"}

	writes     = commands(func(key string) []string { return []string{"SET", key, payload} })
	etcdWrites = etcdCalls(func(ctx context.Context, cli *clientv3.Client, key string) error {
		_, err := cli.Put(ctx, key, payload)
		return err
	})
)

// commands measures a command. Each client has a connection to the leader, and a key of its own.
func commands(command func(key string) []string) wanMeasurement {
	return func(ctx context.Context, w wanCluster, p pacing) (result, error) {
		return p.run(ctx, func(_ context.Context, _ int, key string) (locker, error) {
			c, err := proctest.Dial(w.leader)
			return locker{func(context.Context) error { _, err := c.Must(command(key)...); return err }, noUnlock, c.Close}, err
		}, w.pids, false)
	}
}

// etcdCalls is [commands] for etcd. The clients share a gRPC connection, which costs etcd the least.
func etcdCalls(call func(ctx context.Context, cli *clientv3.Client, key string) error) wanMeasurement {
	return func(ctx context.Context, w wanCluster, p pacing) (result, error) {
		return p.run(ctx, func(_ context.Context, _ int, key string) (locker, error) {
			return locker{func(ctx context.Context) error { return call(ctx, w.etcd, key) }, noUnlock, func() error { return nil }}, nil
		}, w.pids, false)
	}
}

func releases(ctx context.Context, w wanCluster, p pacing) (result, error) {
	return p.run(ctx, func(_ context.Context, _ int, key string) (locker, error) {
		c, err := proctest.Dial(w.leader)
		lock := func(context.Context) error { return pipe(c, [][]string{{"SET", key, payload, "NX", "PX", "30000"}}) }
		unlock := func(context.Context) error {
			v, err := c.Must("EVALSHA", releaseSHA, "1", key, payload)
			if err == nil && v.Int != 1 {
				err = fmt.Errorf("the lock %s was not held", key)
			}
			return err
		}
		return locker{lock, unlock, c.Close}, err
	}, w.pids, true)
}

func etcdReleases(ctx context.Context, w wanCluster, p pacing) (result, error) {
	return withEtcdSessions(w, 1, func(open opener) (result, error) { return p.run(ctx, open, w.pids, true) })
}

// withEtcdSessions calls measure with an opener of etcd's mutexes, which use n sessions in turn. Creating a
// session takes a round trip, so clients with locks of their own share one.
func withEtcdSessions(w wanCluster, n int, measure func(opener) (result, error)) (result, error) {
	var sessions []*concurrency.Session
	for range n {
		s, err := concurrency.NewSession(w.etcd)
		if err != nil {
			return result{}, err
		}
		defer s.Orphan()
		sessions = append(sessions, s)
	}
	return measure(func(_ context.Context, i int, name string) (locker, error) {
		mutex := concurrency.NewMutex(sessions[i%n], "/"+name)
		return locker{mutex.Lock, mutex.Unlock, func() error { return nil }}, nil
	})
}

// handoffs measures the hand-offs of a lock while the row's clients write.
func handoffs(lock, write wanMeasurement) wanMeasurement {
	return func(ctx context.Context, w wanCluster, p pacing) (result, error) {
		written := make(chan error)
		go func() { _, err := write(ctx, w, p); written <- err }()
		proctest.Sleep(ctx, warmUp/2)
		r, err := lock(ctx, w, p)
		return r, errors.Join(err, <-written)
	}
}

func nativeWaiters(ctx context.Context, w wanCluster, p pacing) (result, error) {
	return contend(ctx, nativeLocks(w.leader), nil, waiters, p.duration, p.pause)
}

func etcdWaiters(ctx context.Context, w wanCluster, p pacing) (result, error) {
	return withEtcdSessions(w, waiters, func(open opener) (result, error) { return contend(ctx, open, nil, waiters, p.duration, p.pause) })
}

// jobQueue measures scripts that all use the same keys, mixed with one plain write in ten, while workers block
// on the marker that the scripts set.
func jobQueue(ctx context.Context, w wanCluster, p pacing) (result, error) {
	var woken atomic.Int64
	for range blockedWorkers {
		c, err := proctest.Dial(w.leader)
		if err != nil {
			return result{}, err
		}
		defer c.Close()
		go func() {
			for pipe(c, [][]string{{"BZPOPMIN", queueMarker, "0"}}) == nil {
				woken.Add(1)
				time.Sleep(p.pause())
			}
		}()
	}
	script := func(sha string) []string {
		return append(append([]string{"EVALSHA", sha, fmt.Sprint(len(queueKeys))}, queueKeys...), payload)
	}
	add, take := script(addJobSHA), script(takeJobSHA)
	r, err := commands(func(client string) []string {
		switch n := rand.IntN(20); {
		case n < 2:
			return []string{"HSET", queueMeta, "touched", client}
		case n%2 == 0:
			return add
		}
		return take
	})(ctx, w, p)
	if err == nil && woken.Load() == 0 {
		err = errors.New("no worker was woken")
	}
	return r, err
}

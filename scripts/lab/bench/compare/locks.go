//go:build linux

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/proctest"
)

// The workload in which clients contend for one lock, and how long each client keeps the lock.
const (
	contended  = "lock"
	contenders = 16
	hold       = time.Millisecond
	ttl        = 30 * time.Second // TTL of the benchmark's expiring locks
	pollEvery  = 10 * time.Millisecond
)

// compareLocks prints a table of handoff latencies: from the release call until the next holder has its grant.
func (s *servers) compareLocks(ctx context.Context, o options) error {
	by := func(name string, open opener, pids ...int) worker {
		return worker{name, func(ctx context.Context, clients int, d time.Duration) (result, error) {
			return contend(ctx, open, pids, clients, d, func() time.Duration { return hold })
		}}
	}
	all := []worker{by("redis-server, polled every 10 ms", polled(s.redis.Addr), s.redis.Pid())}
	for _, t := range s.clustersFor(contended) {
		all = append(all,
			by(t.name+", polled", polled(t.leader.RESP), t.pids()...),
			by(t.name+", LOCK.ACQUIRE WAIT", nativeLocks(proctest.Addrs(t.cluster.Nodes())...), t.pids()...))
	}
	all = append(all, by("etcd Mutex", s.etcd.opener(etcdMutex), s.etcd.pids()...))
	results, err := interleave(ctx, o, all, contenders)
	if err != nil {
		return err
	}
	fmt.Printf("| one lock, %d clients | locks/s | ratio to redis-server | to etcd | hand-off p50/p99 ms | most/fewest per client | CPU µs |\n|---|--:|--:|--:|--:|--:|--:|\n",
		contenders)
	for i, r := range results {
		fmt.Printf("| %s | %.0f | %.2f | %.2f | %s/%s | %.2f | %d |\n",
			all[i].name, r.perSecond, r.perSecond/results[0].perSecond, r.perSecond/results[len(all)-1].perSecond,
			millis(r.p50), millis(r.p99), r.fairness, r.cpu.Microseconds())
	}
	fmt.Println()
	return nil
}

// nativeLocks returns lockers that use LOCK.ACQUIRE and LOCK.RELEASE, spread over the given nodes.
func nativeLocks(addrs ...string) opener {
	return func(_ context.Context, i int, name string) (locker, error) {
		rdb := redis.NewClient(&redis.Options{Addr: addrs[i%len(addrs)], PoolSize: 1, MaxRetries: -1, ReadTimeout: time.Minute})
		owner, grant := fmt.Sprint("client-", i), []int64(nil)
		lock := func(ctx context.Context) (err error) {
			grant, err = rdb.Do(ctx, "LOCK.ACQUIRE", name, owner, ttl.Milliseconds(), "WAIT", 0).Int64Slice()
			return err
		}
		unlock := func(ctx context.Context) error { return rdb.Do(ctx, "LOCK.RELEASE", name, grant[0]).Err() }
		return locker{lock, unlock, rdb.Close}, nil
	}
}

// polled returns lockers that poll one server with SET NX and release with a script, as Redis libraries do.
func polled(addr string) opener {
	return func(_ context.Context, i int, name string) (locker, error) {
		rdb, owner := redis.NewClient(&redis.Options{Addr: addr, PoolSize: 1, MaxRetries: -1}), fmt.Sprint("client-", i)
		lock := func(ctx context.Context) error {
			for ; ; time.Sleep(pollEvery) {
				if ok, err := rdb.SetNX(ctx, name, owner, ttl).Result(); ok || err != nil {
					return err
				}
			}
		}
		unlock := func(ctx context.Context) error { return rdb.EvalSha(ctx, releaseSHA, []string{name}, owner).Err() }
		return locker{lock, unlock, rdb.Close}, nil
	}
}

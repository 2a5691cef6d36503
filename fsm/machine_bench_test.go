package fsm

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"

	"phonond/fsm/changefeed"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// benchKeys is the number of keys in the measured machines.
const benchKeys = 1_000_000

// filled returns a machine with n string keys. Keys and values have 16 bytes.
func filled(b testing.TB, keys int) *harness {
	r := newHarness(b)
	const batch = 1000
	for n := 0; n < keys; n += batch {
		calls := make([]command.Call, batch)
		for i := range calls {
			calls[i] = callOf(0, "SET", benchKey(n+i), "0123456789abcdef")
		}
		r.run(calls...)
	}
	return r
}

func benchKey(n int) string { return fmt.Sprintf("key:%012d", n) }

// benchApply measures the cost of a call in entries of 64 requests with one call each. It includes
// decoding the entry, the digest, and storing the replies.
func benchApply(b *testing.B, keys int, call func(rnd *rand.Rand) command.Call) {
	benchApplyWithChanges(b, keys, nil, call)
}

// benchApplyWithChanges is benchApply with an optional change feed, which is drained every few thousand
// changes.
func benchApplyWithChanges(b *testing.B, keys int, changes *changefeed.Feed, call func(rnd *rand.Rand) command.Call) {
	r := filled(b, keys)
	r.m.cfg.Changes = changes
	rnd := rand.New(rand.NewPCG(1, 2))
	const requests = 64
	entries := make([][]byte, b.N/requests+1)
	for i := range entries {
		e := r.entry()
		for range requests {
			r.seq++
			e.Requests = append(e.Requests, oplog.Request{
				Kind: oplog.Run, ProposerID: testProposer, Seq: r.seq, Acked: max(r.seq, 1000) - 999, Calls: []command.Call{call(rnd)},
			})
		}
		entries[i] = e.Append(nil)
	}
	b.ReportAllocs()
	cpu := cpuTime()
	b.ResetTimer()
	for _, bytes := range entries {
		e, err := oplog.DecodeEntry(bytes)
		if err != nil {
			b.Fatal(err)
		}
		if _, err := r.m.Apply(r.m.Index()+1, 1, e); err != nil {
			b.Fatal(err)
		}
		if changes != nil && r.m.index%64 == 0 {
			changes.Take(1 << 20)
		}
	}
	b.ReportMetric(float64(cpuTime()-cpu)/float64(b.N), "cpu-ns/op")
}

// BenchmarkApplyWithChangeFeed measures the overhead of [changefeed.Feed]: with no feed, with a feed that tracks no
// key, and with a feed that tracks all keys and is drained periodically.
func BenchmarkApplyWithChangeFeed(b *testing.B) {
	const keys = benchKeys / 10
	for name, changes := range map[string]*changefeed.Feed{
		"none":     nil,
		"unwanted": changefeed.New(func(int, string) bool { return false }, keys),
		"wanted":   changefeed.New(func(int, string) bool { return true }, keys),
	} {
		b.Run(name, func(b *testing.B) {
			benchApplyWithChanges(b, keys, changes, func(rnd *rand.Rand) command.Call {
				return callOf(0, "SET", benchKey(rnd.IntN(keys)), "fedcba9876543210")
			})
		})
	}
}

// cpuTime returns the CPU time that this process has used, including garbage collection. Unlike elapsed time,
// it is not affected by other processes.
func cpuTime() time.Duration {
	var u syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &u) // cannot fail with these arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func BenchmarkApplySet(b *testing.B) {
	benchApply(b, benchKeys, func(rnd *rand.Rand) command.Call {
		return callOf(0, "SET", benchKey(rnd.IntN(benchKeys)), "fedcba9876543210")
	})
}

func BenchmarkApplyIncr(b *testing.B) {
	benchApply(b, benchKeys, func(rnd *rand.Rand) command.Call {
		return callOf(0, "INCR", fmt.Sprintf("counter:%08d", rnd.IntN(100_000)))
	})
}

func BenchmarkApplySetPX(b *testing.B) {
	benchApply(b, benchKeys, func(rnd *rand.Rand) command.Call {
		return callOf(0, "SET", benchKey(rnd.IntN(benchKeys)), "fedcba9876543210", "PX", "1800000")
	})
}

func BenchmarkApplyHset(b *testing.B) {
	benchApply(b, 1000, func(rnd *rand.Rand) command.Call {
		return callOf(0, "HSET", "hash", benchKey(rnd.IntN(100_000)), "v")
	})
}

func BenchmarkApplyZadd(b *testing.B) {
	benchApply(b, 1000, func(rnd *rand.Rand) command.Call {
		return callOf(0, "ZADD", "zset", fmt.Sprint(rnd.IntN(1000)), benchKey(rnd.IntN(100_000)))
	})
}

func BenchmarkApplyLpush(b *testing.B) {
	benchApply(b, 1000, func(*rand.Rand) command.Call { return callOf(0, "LPUSH", "list", "0123456789abcdef") })
}

func BenchmarkApplyXadd(b *testing.B) {
	benchApply(b, 1000, func(rnd *rand.Rand) command.Call {
		return callOf(0, "XADD", fmt.Sprint("stream:", rnd.IntN(64)), "MAXLEN", "~", "1000", "*", "job", "0123456789abcdef")
	})
}

// BenchmarkApplyJob measures the per-command cost of a stream used as a job queue: XADD, XREADGROUP and XACK.
func BenchmarkApplyJob(b *testing.B) {
	const consumers = 64
	n := -1
	benchApply(b, 1000, func(*rand.Rand) command.Call {
		n++
		id := fmt.Sprint("1-", max(n/(3*consumers)*consumers+n%consumers, 1))
		consumer := fmt.Sprint("worker-", n%consumers)
		switch {
		case n == 0:
			return callOf(0, "XGROUP", "CREATE", "jobs", "workers", "0", "MKSTREAM")
		case n/consumers%3 == 0:
			return callOf(0, "XADD", "jobs", "MAXLEN", "~", "1000", id, "job", "0123456789abcdef")
		case n/consumers%3 == 1:
			return callOf(0, "XREADGROUP", "GROUP", "workers", consumer, "COUNT", "1", "STREAMS", "jobs", ">")
		}
		return callOf(0, "XACK", "jobs", "workers", id)
	})
}

// BenchmarkApplyPfadd measures adding new elements to small, sparse and dense HyperLogLogs.
func BenchmarkApplyPfadd(b *testing.B) {
	for name, elements := range map[string]int{"small": 1, "sparse": 500, "dense": 10_000} {
		b.Run(name, func(b *testing.B) {
			n := 0
			benchApply(b, 1000, func(rnd *rand.Rand) command.Call {
				n++
				return callOf(0, "PFADD", fmt.Sprint("visitors:", n/elements), fmt.Sprint(rnd.Uint64()))
			})
		})
	}
}

func BenchmarkReadGet(b *testing.B) {
	r := filled(b, benchKeys)
	rnd := rand.New(rand.NewPCG(1, 2))
	calls := make([]command.Call, 1024)
	for i := range calls {
		calls[i] = callOf(0, "GET", benchKey(rnd.IntN(benchKeys)))
	}
	b.ReportAllocs()
	for n := 0; b.Loop(); n++ {
		r.m.Read(calls[n%len(calls)])
	}
}

func BenchmarkSnapshot(b *testing.B) {
	r := filled(b, benchKeys)
	b.ReportAllocs()
	for b.Loop() {
		r.m.Snapshot()
	}
}

func BenchmarkSnapshotWriteTo(b *testing.B) {
	s := filled(b, benchKeys).m.Snapshot()
	for b.Loop() {
		n, err := s.WriteTo(io.Discard)
		if err != nil {
			b.Fatal(err)
		}
		b.SetBytes(n)
	}
}

func BenchmarkRestore(b *testing.B) {
	var buf bytes.Buffer
	if _, err := filled(b, benchKeys).m.Snapshot().WriteTo(&buf); err != nil {
		b.Fatal(err)
	}
	b.SetBytes(int64(buf.Len()))
	for b.Loop() {
		if _, err := restore(testConfig(), bytes.NewReader(buf.Bytes()), nil); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkCatchUp reports the relative memory growth of a replica that installs a snapshot in which 1% of its
// keys have changed.
func BenchmarkCatchUp(b *testing.B) {
	before := heapBytes()
	r := filled(b, benchKeys)
	var buf bytes.Buffer
	old := restored(b, r.m)
	for i := range benchKeys / 100 {
		r.run(callOf(0, "SET", benchKey(100*i), "changed"))
	}
	if _, err := r.m.Snapshot().WriteTo(&buf); err != nil {
		b.Fatal(err)
	}
	r = nil
	before += uint64(buf.Cap())
	usual := heapBytes() - before
	for b.Loop() {
		m, err := old.CatchUp(bytes.NewReader(buf.Bytes()))
		if err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(float64(heapBytes()-before)/float64(usual), "of-the-usual")
		runtime.KeepAlive(m)
	}
	runtime.KeepAlive(old)
}

// BenchmarkMemory reports the heap usage per 16-byte key with a 16-byte value.
func BenchmarkMemory(b *testing.B) {
	for b.Loop() {
		before := heapBytes()
		r := filled(b, benchKeys)
		r.run(callOf(0, "PERSIST", "nosuch")) // acknowledges earlier requests, which frees their cached replies
		b.ReportMetric(float64(heapBytes()-before)/benchKeys, "bytes/key")
		runtime.KeepAlive(r)
	}
}

// heapBytes returns the size of the live heap once it has stopped shrinking. One collection is not enough: pools,
// finalizers and goroutines that are about to exit can keep an earlier test's garbage alive through it.
func heapBytes() uint64 {
	const noise = 10 << 10
	for last := uint64(math.MaxUint64); ; {
		runtime.GC()
		var s runtime.MemStats
		runtime.ReadMemStats(&s)
		if s.HeapAlloc+noise > last {
			return s.HeapAlloc
		}
		last = s.HeapAlloc
	}
}

func BenchmarkLookup(b *testing.B) {
	t := DataCommands()
	args := callOf(0, "Script", "Load").Args
	b.ReportAllocs()
	for b.Loop() {
		t.Lookup(args)
	}
}

// BenchmarkManyChanges measures how long a replica takes to apply a transaction that changes one key 100,000 times.
func BenchmarkManyChanges(b *testing.B) {
	const n = 100_000
	for name, call := range map[string]func(i int) command.Call{
		"ZADD":   func(i int) command.Call { return callOf(0, "ZADD", "k", fmt.Sprint(i*7919%n), benchKey(i)) },
		"HSET":   func(i int) command.Call { return callOf(0, "HSET", "k", benchKey(i), "0123456789abcdef") },
		"SADD":   func(i int) command.Call { return callOf(0, "SADD", "k", benchKey(i)) },
		"RPUSH":  func(i int) command.Call { return callOf(0, "RPUSH", "k", benchKey(i)) },
		"APPEND": func(i int) command.Call { return callOf(0, "APPEND", "k", benchKey(i)) },
	} {
		b.Run(name, func(b *testing.B) {
			calls := make([]command.Call, n)
			for i := range calls {
				calls[i] = call(i)
			}
			b.ReportAllocs()
			used := time.Duration(0)
			for b.Loop() {
				r := newHarness(b)
				before := cpuTime()
				r.apply(inChunks(256<<10, 1, calls...)...)
				used += cpuTime() - before
			}
			b.ReportMetric(used.Seconds()/float64(b.N), "cpu-s/op")
		})
	}
}

// BenchmarkRecordOnNewKey applies what a worker sends for an event on a new key, in entries of 500 calls.
func BenchmarkRecordOnNewKey(b *testing.B) {
	const batch = 500
	r := newHarness(b)
	r.do("SESSION.PUT", "s@eu", "5000", "worker", "", "client", "", "0")
	calls := make([]command.Call, batch)
	for n := 0; n < b.N; n += batch {
		each := func(args func(i int, resource, owner string) []string) []resp.Value {
			for i := range calls {
				calls[i] = callOf(0, args(i, "phonon_views:"+strconv.Itoa(n+i), "worker/"+strconv.Itoa(n+i))...)
			}
			return r.run(calls...)
		}
		each(func(_ int, resource, owner string) []string {
			return []string{"REF.ACQUIRE", resource, owner, "SESSION", "s@eu"}
		})
		merged := each(func(_ int, resource, owner string) []string {
			return []string{"REF.TRACK", resource, owner, "", `{"n":1}`, "TYPE", "go:views", "MAXAGE", "300000"}
		})
		each(func(i int, resource, _ string) []string {
			return []string{"REF.DONE", resource, strconv.FormatInt(merged[i].Elems[5].Int, 10)}
		})
	}
}

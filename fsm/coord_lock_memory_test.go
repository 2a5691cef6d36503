package fsm

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"

	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// The load is that of `bench -work memory`: 50 clients send pipelines of 100 calls.
func TestLockWithOneHolderIsSmall(t *testing.T) {
	const (
		locks    = 50_000
		clients  = 50
		pipeline = 100
		limit    = 385 // bytes per lock
	)
	r := newHarness(t)
	rnd := rand.New(rand.NewPCG(1, 2))
	before := heapBytes()
	for sent := 0; sent < locks/clients; sent += pipeline {
		for _, client := range rnd.Perm(clients) {
			calls := make([]command.Call, pipeline)
			for i := range calls {
				n := client*locks/clients + sent + i
				calls[i] = callOf(0, "LOCK.ACQUIRE", benchKey(n), fmt.Sprintf("worker:%09d", n), "3600000")
				calls[i].Client = new(fmt.Sprint("127.0.0.1:", 40000+client))
			}
			r.run(calls...)
		}
		r.clock++
	}
	r.m.journal = newJournal(0) // its size does not depend on the number of locks
	heap := int64(heapBytes()-before) / locks
	estimate := r.m.Bytes() / locks
	t.Logf("a lock takes %d bytes, and is estimated at %d", heap, estimate)
	if heap > limit || estimate < heap || estimate > heap*5/4 {
		t.Errorf("want at most %d bytes, and an estimate up to a quarter higher", limit)
	}
	runtime.KeepAlive(r)
}

// BenchmarkOneCallPerEntry applies what a single client sends, in an empty database and beside other locks.
func BenchmarkOneCallPerEntry(b *testing.B) {
	const release = "c3f8721cbb97f72bc19e972846bd7aaf91901658"
	for _, load := range []struct {
		name  string
		calls [][]string
	}{
		{name: "incr", calls: [][]string{{"INCR", "counter"}}},
		{name: "plain", calls: [][]string{
			{"SET", "key", "owner", "NX", "PX", "30000"},
			{"EVALSHA", release, "1", "key", "owner"},
		}},
		{name: "native", calls: [][]string{
			{"LOCK.ACQUIRE", "key", "owner", "30000"},
			{"EVALSHA", release, "1", "key", "owner"},
		}},
	} {
		for _, others := range []int{0, 20_000} {
			b.Run(fmt.Sprint(load.name, "/", others), func(b *testing.B) {
				r := newHarness(b)
				for _, text := range LockScripts() {
					r.do("SCRIPT", "LOAD", text)
				}
				for i := range others {
					r.do("LOCK.ACQUIRE", benchKey(i), "other", "3600000")
				}
				benchEntries(b, r, load.calls)
			})
		}
	}
}

// benchEntries measures rounds in which each call has its own entry.
func benchEntries(b *testing.B, r *harness, calls [][]string) {
	var entries []*oplog.Entry
	for _, args := range calls {
		c := callOf(0, args...)
		c.Client = new("127.0.0.1:40000")
		request := oplog.Request{Kind: oplog.Run, ProposerID: testProposer, Calls: []command.Call{c}}
		entries = append(entries, r.entry(request))
	}
	b.ReportAllocs()
	cpu := cpuTime()
	for b.Loop() {
		for _, e := range entries {
			r.seq++
			e.Requests[0].Seq = r.seq
			e.Requests[0].Acked = r.seq
			out, err := r.m.Apply(r.m.Index()+1, 1, e)
			if err != nil || out[0].Replies[0].IsError() {
				b.Fatal(out, err)
			}
		}
	}
	b.ReportMetric(float64(cpuTime()-cpu)/float64(b.N), "cpu-ns/op")
}

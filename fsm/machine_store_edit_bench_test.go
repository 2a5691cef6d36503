package fsm

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"strconv"
	"testing"

	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// largeWrites are the commands that write many elements of one collection, or many keys.
var largeWrites = []struct {
	start   []string
	element func(name, number string) []string
}{
	{[]string{"HSET", "k"}, func(name, number string) []string { return []string{name, number} }},
	{[]string{"AGG.ADD", "a", "FIELDS", "1", "n"}, func(name, number string) []string { return []string{name, number} }},
	{[]string{"SADD", "k"}, func(name, _ string) []string { return []string{name} }},
	{[]string{"ZADD", "k"}, func(name, number string) []string { return []string{number, name} }},
	{[]string{"MSET"}, func(name, number string) []string { return []string{name, number} }},
}

// BenchmarkLargeCollection reports the CPU time per element, including decoding and garbage collection, to fill a
// collection and then to write random elements of it. An entry has one call with 1,000 elements. Use -benchtime 1x.
func BenchmarkLargeCollection(b *testing.B) {
	const perCall, rewritten = 1000, 1_000_000
	for _, w := range largeWrites {
		for _, size := range []int{100_000, 2_000_000} {
			b.Run(fmt.Sprint(w.start[0], "/", size), func(b *testing.B) {
				defer debug.SetGCPercent(debug.SetGCPercent(200)) // as on a node with memory to spare
				r := newHarness(b)
				r.do("AGG.DECLARE", "a", "n", "sum")
				rnd := rand.New(rand.NewPCG(1, 2))
				measure := func(phase string, n int, choose func(i int) int) {
					var entries [][]byte
					for i := 0; i < n; i += perCall {
						c := callOf(0, w.start...)
						for j := range perCall {
							element := w.element(benchKey(choose(i+j)), strconv.Itoa(rnd.IntN(1e6)))
							c.Args = append(c.Args, callOf(0, element...).Args...)
						}
						r.seq++
						entries = append(entries, r.entry(oplog.Request{
							Kind: oplog.Run, ProposerID: testProposer, Seq: r.seq, Acked: r.seq, Calls: []command.Call{c},
						}).Append(nil))
					}
					measureEntries(b, r.m, phase, entries, n)
				}
				measure("fill", size, func(i int) int { return i })
				measure("rewrite", rewritten, func(int) int { return rnd.IntN(size) })
				b.ReportMetric(0, "ns/op")
			})
		}
	}
}

// measureEntries applies encoded entries that write n elements in all, and reports the cost per element.
func measureEntries(b *testing.B, m *machine, phase string, entries [][]byte, n int) {
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	cpu := cpuTime()
	for i, encoded := range entries {
		entries[i] = nil
		e, err := oplog.DecodeEntry(encoded)
		if err != nil {
			b.Fatal(err)
		}
		out, err := m.Apply(m.Index()+1, 1, e)
		if err != nil || out[0].Replies[0].IsError() {
			b.Fatal(out, err)
		}
	}
	cpu = cpuTime() - cpu
	runtime.ReadMemStats(&after)
	b.ReportMetric(float64(cpu)/float64(n), phase+"-cpu-ns")
	b.ReportMetric(float64(after.TotalAlloc-before.TotalAlloc)/float64(n), phase+"-B")
	b.ReportMetric(float64(after.Mallocs-before.Mallocs)/float64(n), phase+"-allocs")
}

package fsm

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// must applies command lines in one entry, fails the test on an error or a nil array, and returns the last
// reply.
func (r *harness) must(lines ...string) resp.Value {
	r.t.Helper()
	calls := make([]command.Call, len(lines))
	for i, line := range lines {
		calls[i] = callOf(0, strings.Fields(line)...)
	}
	replies := r.run(calls...)
	if at := slices.IndexFunc(replies, func(v resp.Value) bool { return v.IsError() || v.Kind == resp.NilArray }); at >= 0 {
		r.t.Fatalf("%s: %s", lines[at], show(replies[at]))
	}
	return replies[len(replies)-1]
}

// holderCycles are the benchmarked sequences: acquire a grant, use it and release it, one entry per step.
var holderCycles = []struct {
	name    string
	acquire string // format string that takes the owner number and the session number
	rest    func(r *harness, owner int, token string)
}{
	{"reference", "REF.ACQUIRE R owner-%d SESSION s%d@eu", func(r *harness, owner int, _ string) {
		if token := r.run(callOf(0, "REF.RELEASE", "R", fmt.Sprint("owner-", owner)))[0].Elems[4]; token.Kind == resp.Integer {
			r.run(callOf(0, "REF.DONE", "R", tok(uint64(token.Int))))
		}
	}},
	{"semaphore", "SEM.ACQUIRE k owner-%d 60000 LIMIT 10000 SESSION s%d@eu", renewAndRelease},
	{"shared", "LOCK.ACQUIRE k owner-%d 60000 SHARED SESSION s%d@eu", renewAndRelease},
}

func renewAndRelease(r *harness, _ int, token string) {
	r.run(callOf(0, "LOCK.RENEW", "k", token, "70000"))
	r.run(callOf(0, "LOCK.RELEASE", "k", token))
}

// holderCycle returns a function that runs one cycle on a key with n-1 other holders, each in its own session.
func holderCycle(t testing.TB, kind, n int) (cycle func()) {
	r, c := newHarness(t), holderCycles[kind]
	for i := range n {
		r.must(fmt.Sprintf("SESSION.PUT s%d@eu 5000 - - - - 0", i))
		if i > 0 {
			r.must(fmt.Sprintf(c.acquire, i, i))
		}
	}
	owner := n
	return func() {
		owner++
		reply := r.must(fmt.Sprintf(c.acquire, owner, 0))
		c.rest(r, owner, tok(uint64(reply.Elems[0].Int)))
	}
}

// BenchmarkHolders measures a cycle on a key with n holders. The metric "of-100" is its CPU time relative to a
// key with 100 holders. The two alternate in one process, so that noise affects both alike.
func BenchmarkHolders(b *testing.B) {
	for kind, c := range holderCycles {
		for _, n := range []int{1, 10, maxHolders} {
			b.Run(fmt.Sprint(c.name, "/", n), func(b *testing.B) {
				const batch = 2000
				cycles := []func(){holderCycle(b, kind, n), holderCycle(b, kind, 100)}
				var used [2]time.Duration
				for b.Loop() {
					for i, cycle := range cycles {
						before := cpuTime()
						for range batch {
							cycle()
						}
						used[i] += cpuTime() - before
					}
				}
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(float64(used[0])/float64(b.N*batch), "cpu-ns/cycle")
				b.ReportMetric(float64(used[0])/float64(used[1]), "of-100")
			})
		}
	}
}

//test:long
func TestHolderChangeDoesNotCopyOtherHolders(t *testing.T) {
	for kind, c := range holderCycles {
		var bytes [2]uint64
		for i, n := range []int{100, maxHolders} {
			cycle := holderCycle(t, kind, n)
			before := allocated()
			for range 200 {
				cycle()
			}
			bytes[i] = allocated() - before
		}
		if bytes[1] > 2*bytes[0] {
			t.Errorf("%s: allocated %d bytes with 100 holders but %d with %d, want at most twice as much",
				c.name, bytes[0], bytes[1], maxHolders)
		}
	}
}

// sessionWithReferences returns a machine with references to total resources. The session s@eu has
// the first n, and another session the rest.
func sessionWithReferences(t testing.TB, n, total int) *harness {
	r := newHarness(t)
	r.must(open, openOther)
	for i := 0; i < total; {
		var lines []string
		for ; i < total && len(lines) < 1000; i++ {
			session := "s@eu"
			if i >= n {
				session = "o@eu"
			}
			lines = append(lines, fmt.Sprint("REF.ACQUIRE R", i, " me SESSION ", session))
		}
		r.must(lines...)
	}
	return r
}

// sessionEnds are the two ways to end the session s@eu: in one entry (below feature level 5), or incrementally.
var sessionEnds = map[string]func(r *harness){
	"at-once": func(r *harness) { r.must("SESSION.END s@eu expired") },
	"spread": func(r *harness) {
		for left := r.must(fmt.Sprint("SESSION.STOP s@eu expired ", DrainLimit)).Elems[1]; left.Int == 1; {
			left = r.must(fmt.Sprint("SESSION.DRAIN s@eu ", DrainLimit))
		}
	},
}

// BenchmarkSessionEnd reports the CPU time to end a session with 100,000 references, and its ratio to a session
// with 10,000: both in a group with 100,000 references, and in a more cache-friendly group with only those
// 10,000. The garbage collector is off, because a run is shorter than a GC cycle.
func BenchmarkSessionEnd(b *testing.B) {
	for name, end := range sessionEnds {
		b.Run(name, func(b *testing.B) {
			measure := func(n, total int) time.Duration {
				r := sessionWithReferences(b, n, total)
				runtime.GC()
				defer debug.SetGCPercent(debug.SetGCPercent(-1))
				before := cpuTime()
				end(r)
				return cpuTime() - before
			}
			var alone, beside, large time.Duration
			for b.Loop() {
				alone += measure(10_000, 10_000)
				beside += measure(10_000, 100_000)
				large += measure(100_000, 100_000)
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(large.Seconds()*1000/float64(b.N), "cpu-ms")
			b.ReportMetric(float64(large)/float64(beside), "of-10000")
			b.ReportMetric(float64(large)/float64(alone), "of-10000-alone")
		})
	}
}

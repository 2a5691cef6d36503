package waiters

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"phonond/cluster/internal/group/proposer"
)

// wait submits a call that is younger than all earlier ones.
func (r *rig) wait(seq int, line string) *call {
	time.Sleep(time.Millisecond)
	return r.submit(newCall(uint64(seq), line+" WAIT 0"))
}

func TestMultiLockDoesNotOvertakeWaiterBehindThoseWhoseSessionEnds(t *testing.T) {
	const stop, release = "SESSION.STOP s@eu expired 1", "DEL b a"
	for name, entries := range map[string][][]string{
		"in the same entry":     {{stop, release}},
		"in an entry in flight": {{stop}, {release}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, r *rig) {
				r.Do("LOCK.MULTI 2 a b holder 60000")
				r.Do("SESSION.PUT s@eu 60000 name meta client node 0")
				for i := range 20 {
					r.wait(i, fmt.Sprintf("LOCK.ACQUIRE b thread-%d 0 SESSION s@eu", i))
				}
				older := r.wait(20, "LOCK.ACQUIRE b older 60000")
				younger := r.wait(21, "LOCK.MULTI 2 a b younger 60000")
				if r.Count() != 22 {
					t.Fatalf("%d calls wait, want 22", r.Count())
				}

				var inFlight [][]*proposer.Proposal
				for _, lines := range entries {
					inFlight = append(inFlight, r.build(lines...))
				}
				for _, entry := range inFlight {
					r.commit(entry)
				}
				younger.want(t)
				older.want(t, "granted")
				r.FailAll()
			})
		})
	}
}

// The first waiter gets b and loses it again in an entry in flight, so it blocks no one in the next.
func TestMultiLockDoesNotOvertakeWaiterBehindOneThatIsBeingServed(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Do("LOCK.MULTI 3 a b c holder 60000")
		first := r.wait(1, "LOCK.ACQUIRE b first 60000")
		older := r.wait(2, "LOCK.MULTI 2 b c older 60000")
		younger := r.wait(3, "LOCK.MULTI 2 a b younger 60000")

		passing, next := r.build("DEL b", "DEL b"), r.build("DEL a")
		r.commit(passing)
		r.commit(next)
		first.want(t, "granted")
		younger.want(t)
		r.commit(r.build("DEL c"))
		older.want(t, "granted")
		r.FailAll()
	})
}

func TestWaitingMultiLockDoesNotMakePipelinedEntriesGrow(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		const renewA, renewB = "LOCK.ACQUIRE a holder 60000", "LOCK.ACQUIRE b holder 60000"
		r.Do(renewA)
		r.Do(renewB)
		for i := range 100 {
			r.wait(i, fmt.Sprintf("LOCK.ACQUIRE b owner-%d 60000", i))
		}
		r.wait(100, "LOCK.MULTI 2 a b last 60000")

		var inFlight []*proposer.Proposal
		for _, lines := range slices.Repeat([][]string{{renewA, renewB}, {renewA}, {renewA}, {renewA}}, 20) {
			next := r.build(lines...)
			r.commit(inFlight)
			inFlight = next
		}
		if waiters := len(inFlight) - 1; waiters > 3 {
			t.Errorf("an entry has %d waiters, want the LOCK.MULTI and at most two before it", waiters)
		}
		r.commit(inFlight)
		r.FailAll()
	})
}

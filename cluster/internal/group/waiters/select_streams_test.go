package waiters

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group/answer"
)

// readGroup submits an XREADGROUP that is younger than all earlier calls. The result becomes true when it is served.
func (r *rig) readGroup(seq int, group string, streams ...string) *bool {
	time.Sleep(time.Millisecond)
	line := fmt.Sprintf("XREADGROUP GROUP %s consumer BLOCK 0 STREAMS %s%s",
		group, strings.Join(streams, " "), strings.Repeat(" >", len(streams)))
	served := new(bool)
	r.Submit(newCall(uint64(seq), line).Wait, func(a answer.Answer) { *served = a.Err() == nil })
	return served
}

func TestIdleConsumerGroupsDoNotFillTheEntryOfAnother(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Do("XADD s 1 a b")
		for i := range maxWaitersPerEntry {
			group := fmt.Sprint("idle-", i/r.cfg.PerKey)
			r.Do("XGROUP CREATE s " + group + " $")
			r.readGroup(i, group, "s")
		}
		r.Do("XGROUP CREATE s behind 0")
		served := r.readGroup(maxWaitersPerEntry, "behind", "s")

		entry := r.build()
		r.commit(entry)
		if !*served || len(entry) != 1 {
			t.Errorf("served = %t by an entry with %d calls, want true and 1", *served, len(entry))
		}
		r.FailAll()
	})
}

// The consumer stands behind idle ones on its first stream, so only its second can bring it into an entry.
func TestConsumerIsServedIfItsSecondStreamGotAnEntryWhileItWasInFlight(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Do("XGROUP CREATE a g 0 MKSTREAM")
		r.Do("XGROUP CREATE b g 0 MKSTREAM")
		for i := range r.cfg.PerKey {
			r.readGroup(i, "g", "a")
		}
		served := r.readGroup(r.cfg.PerKey, "g", "a", "b")

		inFlight := r.build("XACK b g 1")
		outcomes := r.Apply(inFlight[0].Request, inFlight[1].Request)
		r.Do("XADD b 1 x y") // as in an entry that has no room for the consumer
		r.ServeReadyKeys()
		inFlight[0].Done(answer.Logged(outcomes[0]))

		r.commit(r.build())
		if !*served {
			t.Error("the consumer still waits")
		}
		r.FailAll()
	})
}

// Allocations stand for time: each check of a call allocates.
func TestCostOfServingAConsumerIsLinearInItsStreams(t *testing.T) {
	allocations := func(n int) (allocs float64) {
		run(t, func(t *testing.T, r *rig) {
			streams := make([]string, n)
			for i := range streams {
				streams[i] = fmt.Sprint("s", i)
				r.Do("XGROUP CREATE " + streams[i] + " busy $ MKSTREAM")
				r.Do("XGROUP CREATE " + streams[i] + " idle 9")
			}
			r.readGroup(0, "idle", streams...)
			seq := 0
			allocs = testing.AllocsPerRun(1, func() {
				seq++
				r.Do(fmt.Sprintf("XADD s0 %d a b", seq))
				served := r.readGroup(seq, "busy", streams...)
				r.commit(r.build())
				r.ServeReadyKeys()
				if !*served {
					t.Errorf("the consumer of %d streams still waits", n)
				}
			})
			r.FailAll()
		})
		return allocs
	}
	if few, many := allocations(30), allocations(300); many > 20*few {
		t.Errorf("%.0f allocations for 30 streams and %.0f for 300, want about ten times as many", few, many)
	}
}

func TestCostOfAWriteToASharedStreamIsLinearInItsConsumers(t *testing.T) {
	allocations := func(n int) (allocs float64) {
		run(t, func(t *testing.T, r *rig) {
			for i := range n {
				name := fmt.Sprint("worker-", i)
				r.Do("XGROUP CREATE " + name + " " + name + " $ MKSTREAM")
				r.Do("XGROUP CREATE shared " + name + " $ MKSTREAM")
				r.readGroup(i, name, name, "shared")
			}
			allocs = testing.AllocsPerRun(1, func() { r.commit(r.build("XACK shared worker-0 1")) })
			r.FailAll()
		})
		return allocs
	}
	if few, many := allocations(30), allocations(300); many > 20*few {
		t.Errorf("%.0f allocations for 30 consumers and %.0f for 300, want about ten times as many", few, many)
	}
}

package waiters

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/leadertest"
	"phonond/cluster/internal/group/lockstats"
	"phonond/cluster/internal/group/proposer"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/scripts/harness/virtualtime"
)

// rig is a service whose proposer is the test.
type rig struct {
	*Service
	*leadertest.Leader
	queued []*proposer.Proposal
}

// run runs test in virtual time. It must answer all its calls, after which the table must be empty.
func run(t *testing.T, test func(t *testing.T, r *rig)) {
	virtualtime.Test(t, func(t *testing.T) {
		r := newRig()
		test(t, r)
		time.Sleep(2 * positionGrace)
		synctest.Wait()
		tb := &r.table
		left := []int{r.Count(), len(tb.byID), len(tb.pops), len(tb.streams), len(tb.queued), len(tb.bySession), len(tb.positions)}
		if slices.Max(left) > 0 {
			t.Errorf("the table still has these numbers of waiters, queues and positions: %v", left)
		}
	})
}

func newRig() *rig {
	r := &rig{}
	r.Leader = leadertest.New(fsm.Config{
		Changed: func(db int, key, _ string) { r.KeyChanged(db, key) },
		Swapped: func(a, b int) { r.Swapped(a, b) },
	})
	r.Service = NewService(Config{
		State:     &r.State,
		Lead:      r.Lead,
		Admission: r.Admission,
		Queue:     r,
		Reader:    r,
		Stats:     lockstats.New(),
		PerKey:    64,
	})
	return r
}

func (r *rig) Confirm(_ bool, done func(answer.Confirmation)) { done(answer.Confirm(nil)) }
func (*rig) Overdue(fsm.State, []command.Call) bool           { return false }

func (r *rig) RequestEntry(bool) {}

func (r *rig) Propose(_ *leadership.Period, p *proposer.Proposal, _ fsm.Buckets) {
	r.queued = append(r.queued, p)
}

// call is one attempt of a blocking call. got holds its replies.
type call struct {
	*groupapi.Wait
	got []string
}

func newCall(seq uint64, line string) *call {
	return &call{Wait: &groupapi.Wait{
		ProposerID: leadertest.Proposer,
		Seq:        seq,
		Call:       fsm.ParseBlocking(leadertest.Call(line)),
		Since:      time.Now(),
	}}
}

func (r *rig) submit(c *call) *call {
	r.Submit(c.Wait, func(a answer.Answer) {
		switch replies, err := a.Unpack(); {
		case err != nil:
			c.got = append(c.got, err.Error())
		case c.Call.Queued:
			c.got = append(c.got, "granted")
		default:
			c.got = append(c.got, replies[0].Elems[1].Str)
		}
	})
	return c
}

func (c *call) want(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(c.got, want) {
		t.Errorf("call %d got %q, want %q", c.Seq, c.got, want)
	}
}

func writes(lines ...string) (list []*proposer.Proposal) {
	for _, line := range lines {
		req := oplog.Request{Kind: oplog.FromLeader, Calls: []command.Call{leadertest.Call(line)}}
		list = append(list, &proposer.Proposal{Request: req.Append(nil), Calls: req.Calls, Done: func(answer.Answer) {}})
	}
	return list
}

// build returns the requests of the next entry, which has the given writes.
func (r *rig) build(lines ...string) []*proposer.Proposal {
	calls, queued := writes(lines...), r.queued
	r.queued = nil
	return append(r.Select(calls, queued, r.Lead.Now()), calls...)
}

// commit applies an entry, and answers its requests.
func (r *rig) commit(entry []*proposer.Proposal) {
	var requests [][]byte
	for _, p := range entry {
		requests = append(requests, p.Request)
	}
	outcomes := r.Apply(requests...)
	r.ServeReadyKeys()
	for i, p := range entry {
		p.Done(answer.Logged(outcomes[i]))
	}
}

func TestCallThatEndsInFlightGetsOutcomeOfItsEntry(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		served, empty := r.submit(newCall(1, "BLPOP k 0")), r.submit(newCall(2, "BLPOP j 0"))
		entry := r.build("RPUSH k a", "DEL j")
		r.Cancel(served.Wait)
		r.End(empty.Wait)
		served.want(t)
		r.commit(entry)
		served.want(t, "a")
		empty.want(t, groupapi.ErrCancelled.Error())
	})
}

func TestResentCallTakesOverItsWaiter(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		first, again := r.submit(newCall(1, "BLPOP k 0")), r.submit(newCall(1, "BLPOP k 0"))
		r.Cancel(first.Wait) // the connection of the first attempt breaks
		r.commit(r.build("RPUSH k a b"))
		first.want(t, groupapi.ErrUncertain.Error())
		again.want(t, "a")
		r.submit(newCall(1, "BLPOP k 0")).want(t, "a")
	})
}

// Two entries in flight contain the same blocked pop. It gets nothing in the first, and an element in the
// second. If the call is resent in between, its reply must be that element.
func TestResentBlockingPopGetsElementPoppedByEntryInFlight(t *testing.T) {
	for _, cancelled := range []bool{false, true} {
		run(t, func(t *testing.T, r *rig) {
			first := r.submit(newCall(1, "BLPOP k 0"))
			rejected, serving := r.build("DEL k"), r.build("RPUSH k a")
			rejected[0].Done(answer.Logged(fsm.Outcome{Status: fsm.UnknownProposer}))
			first.want(t, groupapi.ErrUnknownProposer.Error())
			again := r.submit(newCall(1, "BLPOP k 0"))
			if cancelled {
				r.Cancel(again.Wait)
			}
			again.want(t)
			r.commit(serving)
			again.want(t, "a")
		})
	}
}

func TestSwapDBRechecksBlockedPopsInBothDatabases(t *testing.T) {
	r := newRig()
	for db, key := range []string{"a", "b", "c"} {
		c := newCall(uint64(db), "BLPOP "+key+" 0")
		c.Call.DB = db
		r.submit(c)
	}
	r.Swapped(0, 2)
	if want := map[applied.Key]struct{}{{DB: 0, Name: "a"}: {}, {DB: 2, Name: "c"}: {}}; !maps.Equal(r.table.marked, want) {
		t.Fatalf("marked keys = %v, want %v", r.table.marked, want)
	}
}

func TestProposedWaiterIsNotSelectedAgainForItsEntry(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		c := r.submit(newCall(1, "LOCK.ACQUIRE k me 1000 REENTRANT WAIT 0"))
		entry := r.build("DEL k")
		if len(entry) != 2 {
			t.Errorf("the entry has %d requests, want the waiter and DEL", len(entry))
		}
		r.commit(entry)
		c.want(t, "granted")
	})
}

// A client that waits for a lock in a series of short calls keeps its queue position, even if its node stops.
func TestLockWaiterKeepsQueuePositionWithinGracePeriod(t *testing.T) {
	for away, want := range map[time.Duration]string{positionGrace / 2: "owner", 2 * positionGrace: "other"} {
		run(t, func(t *testing.T, r *rig) {
			r.Do("LOCK.ACQUIRE k holder 60000")
			first := r.submit(newCall(1, "LOCK.ACQUIRE k owner 60000 WAIT 0"))
			time.Sleep(time.Second)
			r.submit(newCall(2, "LOCK.ACQUIRE k other 60000 WAIT 0"))
			r.End(first.Wait)
			time.Sleep(away)
			r.submit(newCall(3, "LOCK.ACQUIRE k owner 60000 WAIT 0"))
			r.commit(r.build("DEL k"))
			if got := r.Do("GET k").Str; got != want {
				t.Errorf("after a gap of %v, the lock went to %s, want %s", away, got, want)
			}
			r.commit(r.build("DEL k"))
		})
	}
}

func TestBlockedCallsPerLogEntryAreBounded(t *testing.T) {
	r := newRig()
	for i := range 10_000 {
		r.submit(newCall(uint64(i), "BLPOP k 0"))
	}
	for _, step := range []struct {
		writes []string
		want   int
	}{
		{slices.Repeat([]string{"RPUSH k v"}, 4000), maxWaitersPerEntry},
		{[]string{"RPUSH k v"}, maxWaitersPerEntry}, // they are all still in flight
		{[]string{"GET k", "RPUSH other v"}, 0},
	} {
		if got := len(r.build(step.writes...)) - len(step.writes); got != step.want {
			t.Errorf("an entry with %d writes has %d waiters, want %d", len(step.writes), got, step.want)
		}
	}
	if !slices.IsSortedFunc(r.table.pops[applied.Key{Name: "k"}], func(a, b *waiter) int { return a.wait.Since.Compare(b.wait.Since) }) {
		t.Error("the queue is not ordered by age")
	}
}

func BenchmarkSelectWithManyUnrelatedWaiters(b *testing.B) {
	r := newRig()
	for i := range 10_000 {
		r.submit(newCall(uint64(i), fmt.Sprintf("BLPOP key-%d 0", i)))
	}
	calls := writes("SET k v")
	for b.Loop() {
		r.Select(calls, nil, 0)
	}
}

func TestLockWaiterThatArrivesAfterEntrysTimestampGoesIntoNextEntry(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Do("LOCK.ACQUIRE k holder 60000")
		timestamp := r.Lead.Now()
		time.Sleep(time.Millisecond)
		lock, pop := r.submit(newCall(1, "LOCK.ACQUIRE k me 1000 WAIT 0")), r.submit(newCall(2, "BLPOP list 0"))
		r.Do("DEL k")
		r.ServeReadyKeys()
		push := writes("RPUSH list a")
		r.commit(append(r.Select(push, nil, timestamp), push...))
		pop.want(t, "a") // it has no TTL
		lock.want(t)
		r.commit(r.build())
		lock.want(t, "granted")
	})
}

// A reader that has waited on a previous leader stands before a writer that has reached this one first.
func TestLockWaiterThatEntersQueueAtItsHeadIsServed(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Do("LOCK.ACQUIRE k holder 60000 SHARED")
		reader := newCall(1, "LOCK.ACQUIRE k reader 60000 SHARED WAIT 0")
		time.Sleep(time.Millisecond)
		writer := r.submit(newCall(2, "LOCK.ACQUIRE k writer 60000 WAIT 0"))
		r.submit(reader)
		r.commit(r.build())
		reader.want(t, "granted")
		r.commit(r.build("DEL k"))
		writer.want(t, "granted")
	})
}

func TestCallWithoutWaitStaysBehindWaiterThatItsEntryDoesNotServe(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Do("LOCK.ACQUIRE k holder 60000")
		reader := r.submit(newCall(1, "LOCK.ACQUIRE k reader 60000 SHARED WAIT 0"))
		writer := r.submit(newCall(2, "LOCK.ACQUIRE k writer 60000 WAIT 0"))
		r.Do("DEL k") // the key is marked, but the next entry is built before the mark is seen
		entry := r.build("LOCK.ACQUIRE k late 60000 SHARED")
		entry[len(entry)-1].Done = func(a answer.Answer) {
			if replies, err := a.Unpack(); err != nil || len(replies[0].Elems) > 0 {
				t.Errorf("the late reader got %v (%v), want nil", replies, err)
			}
		}
		r.commit(entry)
		reader.want(t, "granted")
		r.commit(r.build("DEL k"))
		writer.want(t, "granted")
	})
}

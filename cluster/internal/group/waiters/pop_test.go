package waiters_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

//test:long
func TestBlockedPopsWriteNoLogEntries(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		var all []*grouptest.BlockedCall
		index, _ := n.Digest()
		for i := range 1000 {
			all = append(all, n.WaitFor(uint64(i+1), "BLPOP", "k", "0"))
		}
		time.Sleep(5 * time.Second)
		if now, _ := n.Digest(); now != index || n.Waiters() != 1000 {
			t.Fatalf("wrote %d entries with %d waiters, want 0 and 1000", now-index, n.Waiters())
		}
		for i := range 5 {
			n.Must("RPUSH", "k", fmt.Sprint(i))
			all[i].Want(t, fmt.Sprint(i))
			if n.Waiters() != 999-i {
				t.Fatalf("%d waiters remain after push %d, want one served per push", n.Waiters(), i)
			}
		}
		if now, _ := n.Digest(); now != index+5 {
			t.Errorf("wrote %d entries for 5 pushes, want 5", now-index)
		}
		var args []string
		for i := range 995 {
			args = append(args, fmt.Sprint(5+i))
		}
		n.Must(append([]string{"RPUSH", "k"}, args...)...)
		for i, w := range all[5:] {
			w.Want(t, fmt.Sprint(i+5))
		}
		if now, _ := n.Digest(); now != index+6 {
			t.Errorf("wrote %d entries for 6 pushes, want 6", now-index)
		}
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain, want 0", n.Waiters())
		}
		r.AwaitConvergence()
	})
}

// RENAME creates a whole list, whose length its arguments do not reveal. It must still serve one waiter per
// element.
func TestRenamedListServesOneWaiterPerElement(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		var args []string
		for i := range 300 {
			args = append(args, fmt.Sprint(i))
		}
		n.Must(append([]string{"RPUSH", "from"}, args...)...)
		var all []*grouptest.BlockedCall
		for i := range 350 {
			all = append(all, n.WaitFor(uint64(i+1), "BLPOP", "k", "0"))
		}
		n.Must("RENAME", "from", "k")
		for i, w := range all[:300] {
			w.Want(t, fmt.Sprint(i))
		}
		for _, w := range all[300:] {
			w.Want(t, "")
		}
	})
}

func TestBlockedPopIsServedByEveryCommandThatAddsElements(t *testing.T) {
	for _, tt := range []struct {
		name string
		make []string // command that is executed before the blocking call
		do   []string
		wait []string
		want string
	}{
		{
			name: "push",
			do:   []string{"LPUSH", "k", "a", "b"},
			wait: []string{"BLPOP", "k", "0"},
			want: "b",
		},
		{
			name: "several keys",
			do:   []string{"RPUSH", "l", "a"},
			wait: []string{"BLPOP", "k", "l", "0"},
			want: "a",
		},
		{
			name: "swapdb",
			make: []string{"RPUSH", "k", "a"},
			do:   []string{"SWAPDB", "0", "1"},
			wait: []string{"BLPOP", "k", "0"},
			want: "a",
		},
		{
			name: "rename",
			make: []string{"RPUSH", "from", "a"},
			do:   []string{"RENAME", "from", "k"},
			wait: []string{"BLPOP", "k", "0"},
			want: "a",
		},
		{
			name: "move",
			make: []string{"RPUSH", "k", "a"},
			do:   []string{"MOVE", "k", "1"},
			wait: []string{"BLPOP", "k", "0"},
			want: "a",
		},
		{
			name: "copy",
			make: []string{"RPUSH", "from", "a"},
			do:   []string{"COPY", "from", "k"},
			wait: []string{"BLPOP", "k", "0"},
			want: "a",
		},
		{
			name: "sort",
			make: []string{"RPUSH", "from", "2", "1"},
			do:   []string{"SORT", "from", "STORE", "k"},
			wait: []string{"BLPOP", "k", "0"},
			want: "1",
		},
		{
			name: "lmove",
			make: []string{"RPUSH", "from", "a"},
			do:   []string{"LMOVE", "from", "k", "LEFT", "LEFT"},
			wait: []string{"BLPOP", "k", "0"},
			want: "a",
		},
		{
			name: "zadd",
			do:   []string{"ZADD", "k", "1", "a"},
			wait: []string{"BZPOPMIN", "k", "0"},
			want: "a",
		},
		{
			name: "zunionstore",
			make: []string{"ZADD", "from", "1", "a"},
			do:   []string{"ZUNIONSTORE", "k", "1", "from"},
			wait: []string{"BZPOPMAX", "k", "0"},
			want: "a",
		},
		{
			name: "blmove",
			do:   []string{"RPUSH", "k", "a"},
			wait: []string{"BLMOVE", "k", "to", "LEFT", "RIGHT", "0"},
			want: "a",
		},
		{
			name: "blmpop",
			do:   []string{"RPUSH", "k", "a"},
			wait: []string{"BLMPOP", "0", "2", "j", "k", "LEFT"},
		},
		{
			name: "another type",
			do:   []string{"ZADD", "k", "1", "a"},
			wait: []string{"BLPOP", "k", "0"},
		},
		{
			name: "a string",
			do:   []string{"SET", "k", "a"},
			wait: []string{"BLPOP", "k", "0"},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
				wait := grouptest.NewWait(1, tt.wait...)
				if tt.name == "swapdb" || tt.name == "move" { // these commands move the key to database 1, so wait there
					wait.Call.DB = 1
				}
				if tt.make != nil {
					n.Must(tt.make...)
				}
				n.SubmitWait(wait)
				wait.Want(t, "")
				n.Must(tt.do...)
				if tt.name == "blmpop" {
					time.Sleep(time.Second)
					if len(wait.Got) != 1 {
						t.Error("BLMPOP got no reply")
					}
					return
				}
				wait.Want(t, tt.want)
			})
		})
	}
}

func TestRestoreCommandServesBlockedPop(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		n.Must("RPUSH", "from", "a")
		dump := n.Read(grouptest.OneCall("DUMP", "from"))[0].Str
		w := n.WaitFor(1, "BLPOP", "k", "0")
		n.Must("RESTORE", "k", "0", dump)
		w.Want(t, "a")
	})
}

// A blocking pop gets an element that is already in the list, or that an entry in flight is about to push.
func TestBlockingPopFindsExistingOrInFlightElement(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		n.Must("RPUSH", "k", "there")
		n.WaitFor(1, "BLPOP", "k", "0").Want(t, "there")
		onItsWay := n.Propose(n.Request(grouptest.Call("RPUSH", "k", "late")))
		w := n.WaitFor(2, "BLPOP", "k", "0")
		if out := <-onItsWay; out.Err != nil {
			t.Fatal(out.Err)
		}
		w.Want(t, "late")
		n.WaitFor(3, "BLPOP", "first", "0").Want(t, resp.ErrWrongType.Str)
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain, want 0", n.Waiters())
		}
	})
}

func TestWaitersAreServedOldestFirst(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		young := grouptest.NewWait(1, "BLPOP", "a", "b", "0")
		old := grouptest.NewWait(2, "BLPOP", "b", "0")
		old.Since = old.Since.Add(-time.Hour) // the call already waited on a previous leader
		oldest := grouptest.NewWait(3, "BLPOP", "b", "0")
		oldest.Since = old.Since.Add(-time.Hour)
		for _, w := range []*grouptest.BlockedCall{young, old, oldest} {
			n.SubmitWait(w)
		}
		// The request first deletes key a, on which only the newest of the blocked calls waits.
		out := <-n.Propose(n.Request(grouptest.Call("DEL", "a"), grouptest.Call("RPUSH", "b", "1"),
			grouptest.Call("RPUSH", "b", "2"), grouptest.Call("RPUSH", "b", "3")))
		if out.Err != nil {
			t.Fatal(out.Err)
		}
		oldest.Want(t, "1")
		old.Want(t, "2")
		young.Want(t, "3")
	})
}

func TestWaitersAreServedOnlyAfterWholeTransaction(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		w := n.WaitFor(1, "BLPOP", "k", "0")
		v := n.WaitFor(2, "BLPOP", "k", "0")
		req := n.Request(grouptest.Call("RPUSH", "k", "a"), grouptest.Call("RPUSH", "k", "b"),
			grouptest.Call("LPUSH", "k", "c"), grouptest.Call("RPOP", "k"))
		req.Kind = oplog.Exec
		if out := <-n.Propose(req); out.Err != nil || out.Replies[3].Str != "b" {
			t.Fatalf("EXEC = %+v, want RPOP to return b", out)
		}
		w.Want(t, "c")
		v.Want(t, "a")
		// In a pipeline, waiters are served after each command.
		u := n.WaitFor(3, "BLPOP", "k", "0")
		if out := <-n.Propose(n.Request(grouptest.Call("RPUSH", "k", "a"), grouptest.Call("LLEN", "k"))); out.Err != nil || out.Replies[1].Int != 0 {
			t.Fatalf("pipeline = %+v, want LLEN to return 0", out)
		}
		u.Want(t, "a")
	})
}

// A chain: one call moves an element to the list for which another call waits.
func TestBLMoveChainIsServedInOneEntry(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		last := n.WaitFor(1, "BLPOP", "c", "0")
		first := n.WaitFor(2, "BLMOVE", "a", "b", "LEFT", "LEFT", "0")
		middle := n.WaitFor(3, "BLMOVE", "b", "c", "LEFT", "LEFT", "0")
		index, _ := n.Digest()
		n.Must("RPUSH", "a", "x")
		for _, w := range []*grouptest.BlockedCall{last, first, middle} {
			w.Want(t, "x")
		}
		if now, _ := n.Digest(); now != index+1 {
			t.Errorf("wrote %d entries, want 1", now-index)
		}
	})
}

func TestCancelledBlockingPopConsumesNoElement(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		w, v := n.WaitFor(1, "BLPOP", "k", "0"), n.WaitFor(2, "BLPOP", "k", "0")
		n.CancelWait(w.Wait)
		w.Want(t, groupapi.ErrUncertain.Error())
		n.Must("RPUSH", "k", "a")
		v.Want(t, "a")
		w.Want(t, "") // the call gets no second reply

		// A call that is cancelled while in flight gets the outcome of its entry.
		served, empty := n.WaitFor(3, "BLPOP", "k", "0"), n.WaitFor(4, "BLPOP", "j", "0")
		r.Disks[n.Node].SetLatency(time.Microsecond)
		written := n.Propose(n.Request(grouptest.Call("RPUSH", "k", "b"), grouptest.Call("DEL", "j")))
		synctest.Wait() // the entry waits for the disk
		n.CancelWait(served.Wait)
		n.CancelWait(empty.Wait)
		<-written
		served.Want(t, "b")
		empty.Want(t, groupapi.ErrCancelled.Error())
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain, want 0", n.Waiters())
		}
	})
}

// A blocking call gets an available element however short its timeout, even if it times out while its entry is
// being proposed.
func TestTimedOutBlockingPopStillGetsAvailableElement(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		n.Must("RPUSH", "k", "a", "b", "c")
		ended := n.WaitFor(1, "BLPOP", "k", "0")
		cancelled := n.WaitFor(2, "BLPOP", "k", "0")
		again := grouptest.NewWait(3, "BLPOP", "k", "0")
		n.EndWait(ended.Wait)
		n.CancelWait(cancelled.Wait)
		n.WaitFor(3, "BLPOP", "k", "0")
		again.Ended = true
		n.SubmitWait(again)
		ended.Want(t, "a")
		cancelled.Want(t, groupapi.ErrUncertain.Error())
		again.Want(t, "b")
		if v := n.Must("LRANGE", "k", "0", "-1"); len(v.Elems) != 1 || n.Waiters() != 0 {
			t.Errorf("%d elements and %d waiters remain, want 1 and 0", len(v.Elems), n.Waiters())
		}
	})
}

// A resent pop gets the element that its first attempt popped. A pop that times out before it reaches a leader
// still gets an available element.
func TestResentBlockingPopIsDeduplicated(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		before := n.WaitFor(1, "BLPOP", "k", "0")
		again := grouptest.NewWait(1, "BLPOP", "k", "0")
		n.SubmitWait(again)
		before.Want(t, groupapi.ErrUncertain.Error())
		n.CancelWait(before.Wait) // the connection of the first attempt breaks
		n.Must("RPUSH", "k", "a")
		again.Want(t, "a")
		// A third attempt of the same call gets the same reply.
		third := grouptest.NewWait(1, "BLPOP", "k", "0")
		n.SubmitWait(third)
		third.Want(t, "a")
		over := grouptest.NewWait(1, "BLPOP", "k", "0")
		over.Ended = true
		n.SubmitWait(over)
		over.Want(t, "a")
		// A call may time out before any leader has received it.
		n.Must("RPUSH", "l", "a")
		for i, key := range []string{"l", "l", "first"} {
			late := grouptest.NewWait(uint64(2+i), "BLPOP", key, "0")
			late.Ended = true
			n.SubmitWait(late)
			late.Want(t, []string{"a", groupapi.ErrCancelled.Error(), resp.ErrWrongType.Str}[i])
		}
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain, want 0", n.Waiters())
		}
	})
}

func TestWaitersFailWithNotLeaderWhenLeadershipIsLost(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		var all []*grouptest.BlockedCall
		for i := range 10 {
			all = append(all, n.WaitFor(uint64(i+1), "BLPOP", "k", "0"))
			time.Sleep(time.Millisecond)
		}
		r.Net.Isolate(n.Node)
		push := n.Propose(n.Request(grouptest.Call("RPUSH", "k", "lost"))) // this entry also contains the oldest blocked pops
		time.Sleep(time.Minute)
		if out := <-push; out.Err == nil {
			t.Fatal("a partitioned leader acknowledged a write")
		}
		for _, w := range all {
			w.Want(t, groupapi.ErrNotLeader.Error())
		}
		late := n.WaitFor(99, "BLPOP", "k", "0")
		late.Want(t, groupapi.ErrNotLeader.Error())

		next := r.Leader(n.Node)
		next.Must("SET", "another", "request")
		for _, i := range []int{3, 1, 2, 0, 4} { // resend the calls out of order
			w := grouptest.NewWait(uint64(i+1), "BLPOP", "k", "0")
			w.Since = all[i].Since
			all[i] = w
			next.SubmitWait(w)
		}
		next.Must("RPUSH", "k", "0", "1", "2", "3", "4")
		for i, w := range all[:5] {
			w.Want(t, fmt.Sprint(i))
		}
	})
}

// The leader crashes while it serves a waiter. The element must be delivered exactly once.
func TestBlockingPopDeliversExactlyOnceAcrossLeaderCrash(t *testing.T) {
	for after := range 8 {
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
				first := n.WaitFor(1, "BLPOP", "k", "0")
				const proposerID = 1 << 42
				<-n.Propose(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: proposerID})
				push := oplog.Request{Kind: oplog.Run, ProposerID: proposerID, Seq: 1, Calls: grouptest.OneCall("RPUSH", "k", "x")}
				n.Propose(push)
				time.Sleep(time.Duration(after) * time.Millisecond / 2)
				r.Crash(n.Node)
				next := r.Leader(n.Node)
				if out := <-next.Propose(push); out.Err != nil {
					t.Fatal(out.Err)
				}
				got := first.Poll()
				again := grouptest.NewWait(1, "BLPOP", "k", "0")
				next.SubmitWait(again)
				again.Want(t, "x") // the same element, whether or not the first reply arrived
				if got != "" && got != "x" && got != groupapi.ErrNotLeader.Error() && got != groupapi.ErrStopped.Error() {
					t.Errorf("first attempt got %q, want x or a leadership error", got)
				}
				if left := next.Must("LLEN", "k").Int; left != 0 {
					t.Errorf("LLEN = %d, want 0", left)
				}
			})
		})
	}
}

// A list moved in from another database serves its waiter before the next command can see it.
func TestListMovedFromOtherDatabaseServesBlockedPopBeforeNextCommand(t *testing.T) {
	for _, bring := range [][]string{{"SWAPDB", "0", "1"}, {"MOVE", "k", "1"}, {"COPY", "k", "k", "DB", "1"}} {
		t.Run(bring[0], func(t *testing.T) {
			grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
				n.Must("RPUSH", "k", "a")
				wait := grouptest.NewWait(1, "BLPOP", "k", "0")
				wait.Call.DB = 1
				n.SubmitWait(wait)
				behind := grouptest.Call("LLEN", "k")
				behind.DB = 1
				out := <-n.Propose(n.Request(grouptest.Call(bring...), behind))
				if out.Err != nil || out.Replies[1].Int != 0 {
					t.Errorf("request = %+v, want LLEN to return 0", out)
				}
				wait.Want(t, "a")
			})
		})
	}
}

// incomingKeys reports every key as migrating to the test's group.
type incomingKeys struct{}

func (incomingKeys) Of([]byte) (from, to string, slot int) { return "us", "eu", 1 }

// A lock's holder retries with a short timeout while the lock is migrating to this group. It must be
// redirected, although other clients are queued ahead of it.
func TestLockWaitOnMigratingKeyIsRedirected(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = func(c *group.Config) {
			c.Machine.ParsePlan = func(string) (fsm.MigrationPlan, error) { return incomingKeys{}, nil }
		}
		r.OpenAll()
		n := r.Leader()
		n.Must("MOVE.BEGIN", "1", "all")
		n.RegisterWaitProposer()
		other := n.WaitFor(1, "LOCK.ACQUIRE", "k", "you", "1000", "WAIT", "0")
		holder := n.WaitFor(2, "LOCK.ACQUIRE", "k", "me", "60000", "WAIT", "1")
		n.EndWait(holder.Wait)
		other.Want(t, "ELSEWHERE 1 eu 0")
		holder.Want(t, "ELSEWHERE 1 eu 0")
	}, "a", "b", "c")
}

package group

import (
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

// waitProposer is the proposer ID of the blocking calls in these tests.
const waitProposer = 1 << 41

// blockedCall is a blocking call and the channel of its replies.
type blockedCall struct {
	*groupapi.Wait
	reply func(answer.Answer)
	got   chan result
}

// registerWaitProposer registers waitProposer with the group.
func (n *replica) registerWaitProposer() {
	n.harness.t.Helper()
	if out := <-n.submit(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: waitProposer, Node: n.name}); out.err != nil {
		n.harness.t.Fatal(out.err)
	}
}

// waitFor submits a blocking call with sequence number seq to this replica.
func (n *replica) waitFor(seq uint64, args ...string) *blockedCall {
	w := newWait(seq, args...)
	n.waiters.Submit(w.Wait, w.reply)
	return w
}

func newWait(seq uint64, args ...string) *blockedCall {
	w := &blockedCall{got: make(chan result, 2)}
	w.Wait = &groupapi.Wait{ProposerID: waitProposer, Seq: seq, Call: fsm.ParseBlocking(call(args...)), Since: time.Now()}
	w.reply = func(a answer.Answer) {
		replies, err := a.Unpack()
		w.got <- result{append(slices.Clip(replies), resp.Value{})[:1], err}
	}
	return w
}

// poll returns the call's reply once all goroutines are idle, or "" if there is none.
func (w *blockedCall) poll() string {
	synctest.Wait()
	select {
	case out := <-w.got:
		switch v := out.replies[0]; {
		case out.err != nil:
			return out.err.Error()
		case v.IsError():
			return v.Str
		case v.Kind == resp.Array && v.Elems[1].Kind == resp.Integer: // a lock grant: return its TTL in ms
			return strconv.FormatInt(v.Elems[1].Int, 10)
		case v.Kind == resp.Array:
			return v.Elems[1].Str
		default:
			return v.Str
		}
	default:
		return ""
	}
}

// eventually waits three seconds, and then returns the call's reply, or "" if there is none.
func (w *blockedCall) eventually() string {
	time.Sleep(3 * time.Second)
	return w.poll()
}

func (w *blockedCall) want(t *testing.T, want string) {
	t.Helper()
	if got := w.eventually(); got != want {
		t.Errorf("waiter %d got %q, want %q", w.Seq, got, want)
	}
}

// runWaitTest is [runScripted] with waitProposer registered.
func runWaitTest(t *testing.T, test func(r *harness, n *replica)) {
	t.Helper()
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "first", "request")
		n.registerWaitProposer()
		test(r, n)
	})
}

//test:long
func TestBlockedPopsWriteNoLogEntries(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	runWaitTest(t, func(r *harness, n *replica) {
		var all []*blockedCall
		index, _ := n.Digest()
		for i := range 1000 {
			all = append(all, n.waitFor(uint64(i+1), "BLPOP", "k", "0"))
		}
		time.Sleep(5 * time.Second)
		if now, _ := n.Digest(); now != index || n.Waiters() != 1000 {
			t.Fatalf("wrote %d entries with %d waiters, want 0 and 1000", now-index, n.Waiters())
		}
		for i := range 5 {
			n.must("RPUSH", "k", fmt.Sprint(i))
			all[i].want(t, fmt.Sprint(i))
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
		n.must(append([]string{"RPUSH", "k"}, args...)...)
		for i, w := range all[5:] {
			w.want(t, fmt.Sprint(i+5))
		}
		if now, _ := n.Digest(); now != index+6 {
			t.Errorf("wrote %d entries for 6 pushes, want 6", now-index)
		}
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain, want 0", n.Waiters())
		}
		r.awaitConvergence()
	})
}

// RENAME creates a whole list, whose length its arguments do not reveal. It must still serve one waiter per
// element.
func TestRenamedListServesOneWaiterPerElement(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		var args []string
		for i := range 300 {
			args = append(args, fmt.Sprint(i))
		}
		n.must(append([]string{"RPUSH", "from"}, args...)...)
		var all []*blockedCall
		for i := range 350 {
			all = append(all, n.waitFor(uint64(i+1), "BLPOP", "k", "0"))
		}
		n.must("RENAME", "from", "k")
		for i, w := range all[:300] {
			w.want(t, fmt.Sprint(i))
		}
		for _, w := range all[300:] {
			w.want(t, "")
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
		{"push", nil, []string{"LPUSH", "k", "a", "b"}, []string{"BLPOP", "k", "0"}, "b"},
		{"several keys", nil, []string{"RPUSH", "l", "a"}, []string{"BLPOP", "k", "l", "0"}, "a"},
		{"swapdb", []string{"RPUSH", "k", "a"}, []string{"SWAPDB", "0", "1"}, []string{"BLPOP", "k", "0"}, "a"},
		{"rename", []string{"RPUSH", "from", "a"}, []string{"RENAME", "from", "k"}, []string{"BLPOP", "k", "0"}, "a"},
		{"move", []string{"RPUSH", "k", "a"}, []string{"MOVE", "k", "1"}, []string{"BLPOP", "k", "0"}, "a"},
		{"copy", []string{"RPUSH", "from", "a"}, []string{"COPY", "from", "k"}, []string{"BLPOP", "k", "0"}, "a"},
		{"sort", []string{"RPUSH", "from", "2", "1"}, []string{"SORT", "from", "STORE", "k"}, []string{"BLPOP", "k", "0"}, "1"},
		{"lmove", []string{"RPUSH", "from", "a"}, []string{"LMOVE", "from", "k", "LEFT", "LEFT"}, []string{"BLPOP", "k", "0"}, "a"},
		{"zadd", nil, []string{"ZADD", "k", "1", "a"}, []string{"BZPOPMIN", "k", "0"}, "a"},
		{"zunionstore", []string{"ZADD", "from", "1", "a"}, []string{"ZUNIONSTORE", "k", "1", "from"}, []string{"BZPOPMAX", "k", "0"}, "a"},
		{"blmove", nil, []string{"RPUSH", "k", "a"}, []string{"BLMOVE", "k", "to", "LEFT", "RIGHT", "0"}, "a"},
		{"blmpop", nil, []string{"RPUSH", "k", "a"}, []string{"BLMPOP", "0", "2", "j", "k", "LEFT"}, ""},
		{"another type", nil, []string{"ZADD", "k", "1", "a"}, []string{"BLPOP", "k", "0"}, ""},
		{"a string", nil, []string{"SET", "k", "a"}, []string{"BLPOP", "k", "0"}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runWaitTest(t, func(r *harness, n *replica) {
				wait := newWait(1, tt.wait...)
				if tt.name == "swapdb" || tt.name == "move" { // these commands move the key to database 1, so wait there
					wait.Call.DB = 1
				}
				if tt.make != nil {
					n.must(tt.make...)
				}
				n.waiters.Submit(wait.Wait, wait.reply)
				wait.want(t, "")
				n.must(tt.do...)
				if tt.name == "blmpop" {
					time.Sleep(time.Second)
					if len(wait.got) != 1 {
						t.Error("BLMPOP got no reply")
					}
					return
				}
				wait.want(t, tt.want)
			})
		})
	}
}

func TestRestoreCommandServesBlockedPop(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		n.must("RPUSH", "from", "a")
		dump := n.Read(oneCall("DUMP", "from"))[0].Str
		w := n.waitFor(1, "BLPOP", "k", "0")
		n.must("RESTORE", "k", "0", dump)
		w.want(t, "a")
	})
}

// A blocking pop gets an element that is already in the list, or that an entry in flight is about to push.
func TestBlockingPopFindsExistingOrInFlightElement(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		n.must("RPUSH", "k", "there")
		n.waitFor(1, "BLPOP", "k", "0").want(t, "there")
		onItsWay := n.submit(n.request(call("RPUSH", "k", "late")))
		w := n.waitFor(2, "BLPOP", "k", "0")
		if out := <-onItsWay; out.err != nil {
			t.Fatal(out.err)
		}
		w.want(t, "late")
		n.waitFor(3, "BLPOP", "first", "0").want(t, resp.ErrWrongType.Str)
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain, want 0", n.Waiters())
		}
	})
}

func TestWaitersAreServedOldestFirst(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		young := newWait(1, "BLPOP", "a", "b", "0")
		old := newWait(2, "BLPOP", "b", "0")
		old.Since = old.Since.Add(-time.Hour) // the call already waited on a previous leader
		oldest := newWait(3, "BLPOP", "b", "0")
		oldest.Since = old.Since.Add(-time.Hour)
		for _, w := range []*blockedCall{young, old, oldest} {
			n.waiters.Submit(w.Wait, w.reply)
		}
		// The request first deletes key a, on which only the newest of the blocked calls waits.
		out := <-n.submit(n.request(call("DEL", "a"), call("RPUSH", "b", "1"), call("RPUSH", "b", "2"), call("RPUSH", "b", "3")))
		if out.err != nil {
			t.Fatal(out.err)
		}
		oldest.want(t, "1")
		old.want(t, "2")
		young.want(t, "3")
	})
}

func TestWaitersAreServedOnlyAfterWholeTransaction(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		w := n.waitFor(1, "BLPOP", "k", "0")
		v := n.waitFor(2, "BLPOP", "k", "0")
		req := n.request(call("RPUSH", "k", "a"), call("RPUSH", "k", "b"), call("LPUSH", "k", "c"), call("RPOP", "k"))
		req.Kind = oplog.Exec
		if out := <-n.submit(req); out.err != nil || out.replies[3].Str != "b" {
			t.Fatalf("EXEC = %+v, want RPOP to return b", out)
		}
		w.want(t, "c")
		v.want(t, "a")
		// In a pipeline, waiters are served after each command.
		u := n.waitFor(3, "BLPOP", "k", "0")
		if out := <-n.submit(n.request(call("RPUSH", "k", "a"), call("LLEN", "k"))); out.err != nil || out.replies[1].Int != 0 {
			t.Fatalf("pipeline = %+v, want LLEN to return 0", out)
		}
		u.want(t, "a")
	})
}

// A chain: one call moves an element to the list for which another call waits.
func TestBLMoveChainIsServedInOneEntry(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		last := n.waitFor(1, "BLPOP", "c", "0")
		first := n.waitFor(2, "BLMOVE", "a", "b", "LEFT", "LEFT", "0")
		middle := n.waitFor(3, "BLMOVE", "b", "c", "LEFT", "LEFT", "0")
		index, _ := n.Digest()
		n.must("RPUSH", "a", "x")
		for _, w := range []*blockedCall{last, first, middle} {
			w.want(t, "x")
		}
		if now, _ := n.Digest(); now != index+1 {
			t.Errorf("wrote %d entries, want 1", now-index)
		}
	})
}

func TestCancelledBlockingPopConsumesNoElement(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		w, v := n.waitFor(1, "BLPOP", "k", "0"), n.waitFor(2, "BLPOP", "k", "0")
		n.CancelWait(w.Wait)
		w.want(t, groupapi.ErrUncertain.Error())
		n.must("RPUSH", "k", "a")
		v.want(t, "a")
		w.want(t, "") // the call gets no second reply

		// A call that is cancelled while in flight gets the outcome of its entry.
		served, empty := n.waitFor(3, "BLPOP", "k", "0"), n.waitFor(4, "BLPOP", "j", "0")
		r.disks[n.name].setLatency(time.Microsecond)
		written := n.submit(n.request(call("RPUSH", "k", "b"), call("DEL", "j")))
		synctest.Wait() // the entry waits for the disk
		n.CancelWait(served.Wait)
		n.CancelWait(empty.Wait)
		<-written
		served.want(t, "b")
		empty.want(t, groupapi.ErrCancelled.Error())
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain, want 0", n.Waiters())
		}
	})
}

// A blocking call gets an available element however short its timeout, even if it times out while its entry is
// being proposed.
func TestTimedOutBlockingPopStillGetsAvailableElement(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		n.must("RPUSH", "k", "a", "b", "c")
		ended := n.waitFor(1, "BLPOP", "k", "0")
		cancelled := n.waitFor(2, "BLPOP", "k", "0")
		again := newWait(3, "BLPOP", "k", "0")
		n.EndWait(ended.Wait)
		n.CancelWait(cancelled.Wait)
		n.waitFor(3, "BLPOP", "k", "0")
		again.Ended = true
		n.waiters.Submit(again.Wait, again.reply)
		ended.want(t, "a")
		cancelled.want(t, groupapi.ErrUncertain.Error())
		again.want(t, "b")
		if v := n.must("LRANGE", "k", "0", "-1"); len(v.Elems) != 1 || n.Waiters() != 0 {
			t.Errorf("%d elements and %d waiters remain, want 1 and 0", len(v.Elems), n.Waiters())
		}
	})
}

// A resent pop gets the element that its first attempt popped. A pop that times out before it reaches a leader
// still gets an available element.
func TestResentBlockingPopIsDeduplicated(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		before := n.waitFor(1, "BLPOP", "k", "0")
		again := newWait(1, "BLPOP", "k", "0")
		n.waiters.Submit(again.Wait, again.reply)
		before.want(t, groupapi.ErrUncertain.Error())
		n.CancelWait(before.Wait) // the connection of the first attempt breaks
		n.must("RPUSH", "k", "a")
		again.want(t, "a")
		// A third attempt of the same call gets the same reply.
		third := newWait(1, "BLPOP", "k", "0")
		n.waiters.Submit(third.Wait, third.reply)
		third.want(t, "a")
		over := newWait(1, "BLPOP", "k", "0")
		over.Ended = true
		n.waiters.Submit(over.Wait, over.reply)
		over.want(t, "a")
		// A call may time out before any leader has received it.
		n.must("RPUSH", "l", "a")
		for i, key := range []string{"l", "l", "first"} {
			late := newWait(uint64(2+i), "BLPOP", key, "0")
			late.Ended = true
			n.waiters.Submit(late.Wait, late.reply)
			late.want(t, []string{"a", groupapi.ErrCancelled.Error(), resp.ErrWrongType.Str}[i])
		}
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain, want 0", n.Waiters())
		}
	})
}

func TestWaitersFailWithNotLeaderWhenLeadershipIsLost(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		var all []*blockedCall
		for i := range 10 {
			all = append(all, n.waitFor(uint64(i+1), "BLPOP", "k", "0"))
			time.Sleep(time.Millisecond)
		}
		r.net.Isolate(n.name)
		push := n.submit(n.request(call("RPUSH", "k", "lost"))) // this entry also contains the oldest blocked pops
		time.Sleep(time.Minute)
		if out := <-push; out.err == nil {
			t.Fatal("a partitioned leader acknowledged a write")
		}
		for _, w := range all {
			w.want(t, groupapi.ErrNotLeader.Error())
		}
		late := n.waitFor(99, "BLPOP", "k", "0")
		late.want(t, groupapi.ErrNotLeader.Error())

		next := r.leader(n.name)
		next.must("SET", "another", "request")
		for _, i := range []int{3, 1, 2, 0, 4} { // resend the calls out of order
			w := newWait(uint64(i+1), "BLPOP", "k", "0")
			w.Since = all[i].Since
			all[i] = w
			next.waiters.Submit(w.Wait, w.reply)
		}
		next.must("RPUSH", "k", "0", "1", "2", "3", "4")
		for i, w := range all[:5] {
			w.want(t, fmt.Sprint(i))
		}
	})
}

// The leader crashes while it serves a waiter. The element must be delivered exactly once.
func TestBlockingPopDeliversExactlyOnceAcrossLeaderCrash(t *testing.T) {
	for after := range 8 {
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			runWaitTest(t, func(r *harness, n *replica) {
				first := n.waitFor(1, "BLPOP", "k", "0")
				const proposerID = 1 << 42
				<-n.submit(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: proposerID})
				push := oplog.Request{Kind: oplog.Run, ProposerID: proposerID, Seq: 1, Calls: oneCall("RPUSH", "k", "x")}
				n.submit(push)
				time.Sleep(time.Duration(after) * time.Millisecond / 2)
				r.crash(n.name)
				next := r.leader(n.name)
				if out := <-next.submit(push); out.err != nil {
					t.Fatal(out.err)
				}
				got := first.poll()
				again := newWait(1, "BLPOP", "k", "0")
				next.waiters.Submit(again.Wait, again.reply)
				again.want(t, "x") // the same element, whether or not the first reply arrived
				if got != "" && got != "x" && got != groupapi.ErrNotLeader.Error() && got != groupapi.ErrStopped.Error() {
					t.Errorf("first attempt got %q, want x or a leadership error", got)
				}
				if left := next.must("LLEN", "k").Int; left != 0 {
					t.Errorf("LLEN = %d, want 0", left)
				}
			})
		})
	}
}

func TestFullDiskRejectsNewBlockingCallsButKeepsWaitingOnes(t *testing.T) {
	runGroup(t, func(r *harness) {
		var level atomic.Uint32
		r.config = func(c *Config) {
			c.Space = func() status.Space { return status.Space{Level: status.SpaceLevel(level.Load()), Room: 1 << 30} }
		}
		n := r.open("v")
		r.leader()
		n.must("SET", "first", "request")
		n.registerWaitProposer()
		n.must("RPUSH", "there", "a")
		w, ready := n.waitFor(1, "BLPOP", "k", "0"), newWait(6, "BLPOP", "there", "0")
		n.inOneBatch(func() { // the disk fills up before the entry for the ready call is proposed
			n.waiters.Submit(ready.Wait, ready.reply)
			level.Store(uint32(status.SpaceFull))
		})
		n.waitFor(2, "BLPOP", "there", "0").want(t, n.admission.DisksFull().Error())
		n.waitFor(3, "BLPOP", "k", "0").want(t, n.admission.DisksFull().Error())
		ready.want(t, "")
		index, _ := n.Digest()
		level.Store(uint32(status.SpaceOK))
		ready.want(t, "a")
		if now, _ := n.Digest(); now != index+1 {
			t.Errorf("wrote %d entries after space was freed, want 1 for the ready key", now-index)
		}
		n.must("RPUSH", "k", "b")
		w.want(t, "b")
		n.must("RPUSH", "k", "c")
		level.Store(uint32(status.SpaceLow))
		n.waitFor(4, "BLMOVE", "k", "j", "LEFT", "LEFT", "0").want(t, n.admission.SpaceError().Error())
		n.waitFor(5, "BLPOP", "k", "0").want(t, "c")
	}, "v")
}

// A list moved in from another database serves its waiter before the next command can see it.
func TestListMovedFromOtherDatabaseServesBlockedPopBeforeNextCommand(t *testing.T) {
	for _, bring := range [][]string{{"SWAPDB", "0", "1"}, {"MOVE", "k", "1"}, {"COPY", "k", "k", "DB", "1"}} {
		t.Run(bring[0], func(t *testing.T) {
			runWaitTest(t, func(r *harness, n *replica) {
				n.must("RPUSH", "k", "a")
				wait := newWait(1, "BLPOP", "k", "0")
				wait.Call.DB = 1
				n.waiters.Submit(wait.Wait, wait.reply)
				behind := call("LLEN", "k")
				behind.DB = 1
				out := <-n.submit(n.request(call(bring...), behind))
				if out.err != nil || out.replies[1].Int != 0 {
					t.Errorf("request = %+v, want LLEN to return 0", out)
				}
				wait.want(t, "a")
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
	runGroup(t, func(r *harness) {
		r.config = func(c *Config) {
			c.Machine.ParsePlan = func(string) (fsm.MigrationPlan, error) { return incomingKeys{}, nil }
		}
		r.openAll()
		n := r.leader()
		n.must("MOVE.BEGIN", "1", "all")
		n.registerWaitProposer()
		other := n.waitFor(1, "LOCK.ACQUIRE", "k", "you", "1000", "WAIT", "0")
		holder := n.waitFor(2, "LOCK.ACQUIRE", "k", "me", "60000", "WAIT", "1")
		n.EndWait(holder.Wait)
		other.want(t, "ELSEWHERE 1 eu 0")
		holder.want(t, "ELSEWHERE 1 eu 0")
	}, "a", "b", "c")
}

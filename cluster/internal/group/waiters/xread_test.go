package waiters_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/redisproto/resp"
)

// entries returns the reply to a blocked stream read: the key and entry IDs, an error, or "" if there is none
// yet.
func entries(w *grouptest.BlockedCall) (text string) {
	synctest.Wait()
	select {
	case out := <-w.Got:
		switch v := out.Replies[0]; {
		case out.Err != nil:
			return out.Err.Error()
		case v.IsError():
			return v.Str
		case v.Kind != resp.Entries:
			return fmt.Sprintf("%+v", v)
		default:
			for _, e := range v.Elems[1].Elems {
				text += e.Elems[0].Str + " "
			}
			return v.Elems[0].Str + " " + text
		}
	default:
		return ""
	}
}

func wantEntries(w *grouptest.BlockedCall, t *testing.T, want string) {
	t.Helper()
	time.Sleep(3 * time.Second)
	if got := entries(w); got != want {
		t.Errorf("waiter %d got %q, want %q", w.Seq, got, want)
	}
}

// XREAD costs no log entries, whether it blocks or is served, and one XADD serves all readers.
//
//test:long
func TestOneXAddServesAllBlockedXReads(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	grouptest.RunWaitTest(t, func(_ *grouptest.Harness, n *grouptest.Replica) {
		n.Must("XADD", "s", "1-1", "a", "b")
		index, _ := n.Digest()
		wantEntries(n.WaitFor(1, "XREAD", "BLOCK", "0", "STREAMS", "s", "0"), t, "s 1-1 ")
		var all []*grouptest.BlockedCall
		for i := range 500 {
			all = append(all, n.WaitFor(uint64(i+2), "XREAD", "BLOCK", "0", "STREAMS", "other", "s", "0", "1-1"))
		}
		time.Sleep(5 * time.Second)
		if now, _ := n.Digest(); now != index || n.Waiters() != 500 {
			t.Fatalf("wrote %d entries with %d waiters, want 0 and 500", now-index, n.Waiters())
		}
		n.Must("XADD", "s", "2-2", "a", "b")
		for _, w := range all {
			wantEntries(w, t, "s 2-2 ")
		}
		if now, _ := n.Digest(); now != index+1 || n.Waiters() != 0 {
			t.Errorf("one XADD wrote %d entries and left %d waiters, want 1 and 0", now-index, n.Waiters())
		}
	})
}

// XREAD stays blocked until an entry with a higher ID arrives or its wait ends.
func TestXReadStaysBlockedUntilNewerEntryArrives(t *testing.T) {
	grouptest.RunWaitTest(t, func(_ *grouptest.Harness, n *grouptest.Replica) {
		w := n.WaitFor(1, "XREAD", "BLOCK", "0", "STREAMS", "s", "5")
		for _, args := range [][]string{
			{"XADD", "s", "1", "a", "b"},
			{"XDEL", "s", "1-0"},
			{"DEL", "s"},
			{"SET", "s", "v"},
			{"DEL", "s"},
			{"XADD", "s", "5", "a", "b"},
		} {
			n.Must(args...)
			wantEntries(w, t, "")
		}
		n.EndWait(w.Wait)
		wantEntries(w, t, groupapi.ErrCancelled.Error())
		n.Must("DEL", "s")
		replaced := n.WaitFor(5, "XREAD", "BLOCK", "0", "STREAMS", "s", "5")
		n.Must("SET", "s", "v")
		n.EndWait(replaced.Wait)
		wantEntries(replaced, t, groupapi.ErrCancelled.Error())
		n.Must("DEL", "s")
		n.Must("XADD", "s", "5", "a", "b")
		again := n.WaitFor(2, "XREAD", "BLOCK", "0", "STREAMS", "s", "5")
		repeated := grouptest.NewWait(2, "XREAD", "BLOCK", "0", "STREAMS", "s", "5")
		n.SubmitWait(repeated)
		wantEntries(again, t, groupapi.ErrUncertain.Error())
		n.Must("XADD", "s", "6", "a", "b")
		wantEntries(repeated, t, "s 6-0 ")
		// A call is tried once, however short its timeout.
		for _, tt := range []struct{ id, want string }{{"5", "s 6-0 "}, {"6", groupapi.ErrCancelled.Error()}} {
			ended := grouptest.NewWait(3, "XREAD", "BLOCK", "1", "STREAMS", "s", tt.id)
			ended.Ended = true
			n.SubmitWait(ended)
			wantEntries(ended, t, tt.want)
		}
		n.Must("SET", "text", "v")
		wantEntries(n.WaitFor(4, "XREAD", "BLOCK", "0", "STREAMS", "text", "0"), t, resp.ErrWrongType.Str)
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain, want 0", n.Waiters())
		}
	})
}

// The leader may have been deposed between an earlier round and the timeout, and its successor may have added an entry.
func TestXReadDoesNotTimeOutOnAnEarlierReadIndexRound(t *testing.T) {
	const oneWay = 50 * time.Millisecond
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		n.Must("XADD", "s", "1", "a", "b")
		for other := range r.Running {
			r.Net.Delay(n.Node, other, oneWay)
			r.Net.Delay(other, n.Node, oneWay)
		}

		// The call is ready when it arrives, which starts a round. The stream is gone when that round ends.
		deleted := n.Propose(n.Request(grouptest.Call("DEL", "s")))
		w := n.WaitFor(1, "XREAD", "BLOCK", "100", "STREAMS", "s", "0")
		grouptest.Must(t, (<-deleted).Err)
		n.EndWait(w.Wait)
		ended := time.Now()

		if got := <-w.Got; !errors.Is(got.Err, groupapi.ErrCancelled) {
			t.Fatalf("the call got %+v, want ErrCancelled", got)
		}
		if took, round := time.Since(ended), 4*oneWay; took < round { // the harness dials for each heartbeat
			t.Errorf("the call was cancelled %v after its timeout, but a round takes %v", took, round)
		}
	})
}

// Each new stream entry goes to the longest-waiting consumer of each consumer group, even if many consumers of
// another group are older.
func TestXReadGroupServesOldestConsumerOfEachGroup(t *testing.T) {
	grouptest.RunWaitTest(t, func(_ *grouptest.Harness, n *grouptest.Replica) {
		for _, group := range []string{"", "late"} {
			n.Must("XGROUP", "CREATE", "s", group, "0", "MKSTREAM")
		}
		index, _ := n.Digest()
		var all []*grouptest.BlockedCall
		for i := range 100 {
			all = append(all, n.WaitFor(uint64(i+1), "XREADGROUP", "GROUP", "", fmt.Sprint(i), "BLOCK", "0", "STREAMS", "s", ">"))
			time.Sleep(time.Millisecond)
		}
		late := n.WaitFor(101, "XREADGROUP", "GROUP", "late", "c", "BLOCK", "0", "STREAMS", "s", ">")
		time.Sleep(time.Second)
		if now, _ := n.Digest(); now != index {
			t.Fatalf("blocking wrote %d entries, want 0", now-index)
		}
		for i := range 3 {
			n.Must("XADD", "s", fmt.Sprint(i+1), "a", "b")
			wantEntries(all[i], t, fmt.Sprintf("s %d-0 ", i+1))
			wantEntries(all[i+1], t, "")
		}
		wantEntries(late, t, "s 1-0 ")
		if now, _ := n.Digest(); now != index+3 {
			t.Errorf("wrote %d entries for 3 XADDs, want 3", now-index)
		}
		n.Must("XGROUP", "DESTROY", "s", "")
		wantEntries(all[3], t, "NOGROUP the consumer group this client was blocked on no longer exists")
		left := n.WaitFor(102, "XREADGROUP", "GROUP", "late", "c", "BLOCK", "0", "STREAMS", "s", ">")
		wantEntries(left, t, "s 2-0 3-0 ")
		left = n.WaitFor(103, "XREADGROUP", "GROUP", "late", "c", "BLOCK", "0", "STREAMS", "s", ">")
		n.Must("DEL", "s")
		wantEntries(left, t, "UNBLOCKED the stream key no longer exists")
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain, want 0", n.Waiters())
		}
	})
}

// A blocked XREAD is resent to the next leader.
func TestBlockedXReadIsServedByNextLeader(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		wantEntries(n.WaitFor(1, "XREAD", "BLOCK", "0", "STREAMS", "s", "0"), t, "")
		r.Crash(n.Node)
		next := r.Leader()
		w := next.WaitFor(1, "XREAD", "BLOCK", "0", "STREAMS", "s", "0")
		next.Must("XADD", "s", "1", "a", "b")
		wantEntries(w, t, "s 1-0 ")
	})
}

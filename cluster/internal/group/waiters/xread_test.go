package group

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/redisproto/resp"
)

// entries returns the reply to a blocked stream read: the key and entry IDs, an error, or "" if there is none
// yet.
func (w *blockedCall) entries() (text string) {
	synctest.Wait()
	select {
	case out := <-w.got:
		switch v := out.replies[0]; {
		case out.err != nil:
			return out.err.Error()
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

func (w *blockedCall) wantEntries(t *testing.T, want string) {
	t.Helper()
	time.Sleep(3 * time.Second)
	if got := w.entries(); got != want {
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
	runWaitTest(t, func(_ *harness, n *replica) {
		n.must("XADD", "s", "1-1", "a", "b")
		index, _ := n.Digest()
		n.waitFor(1, "XREAD", "BLOCK", "0", "STREAMS", "s", "0").wantEntries(t, "s 1-1 ")
		var all []*blockedCall
		for i := range 500 {
			all = append(all, n.waitFor(uint64(i+2), "XREAD", "BLOCK", "0", "STREAMS", "other", "s", "0", "1-1"))
		}
		time.Sleep(5 * time.Second)
		if now, _ := n.Digest(); now != index || n.Waiters() != 500 {
			t.Fatalf("wrote %d entries with %d waiters, want 0 and 500", now-index, n.Waiters())
		}
		n.must("XADD", "s", "2-2", "a", "b")
		for _, w := range all {
			w.wantEntries(t, "s 2-2 ")
		}
		if now, _ := n.Digest(); now != index+1 || n.Waiters() != 0 {
			t.Errorf("one XADD wrote %d entries and left %d waiters, want 1 and 0", now-index, n.Waiters())
		}
	})
}

// XREAD stays blocked until an entry with a higher ID arrives or its wait ends.
func TestXReadStaysBlockedUntilNewerEntryArrives(t *testing.T) {
	runWaitTest(t, func(_ *harness, n *replica) {
		w := n.waitFor(1, "XREAD", "BLOCK", "0", "STREAMS", "s", "5")
		for _, args := range [][]string{{"XADD", "s", "1", "a", "b"}, {"XDEL", "s", "1-0"}, {"DEL", "s"}, {"SET", "s", "v"}, {"DEL", "s"}, {"XADD", "s", "5", "a", "b"}} {
			n.must(args...)
			w.wantEntries(t, "")
		}
		n.EndWait(w.Wait)
		w.wantEntries(t, groupapi.ErrCancelled.Error())
		n.must("DEL", "s")
		replaced := n.waitFor(5, "XREAD", "BLOCK", "0", "STREAMS", "s", "5")
		n.must("SET", "s", "v")
		n.EndWait(replaced.Wait)
		replaced.wantEntries(t, groupapi.ErrCancelled.Error())
		n.must("DEL", "s")
		n.must("XADD", "s", "5", "a", "b")
		again := n.waitFor(2, "XREAD", "BLOCK", "0", "STREAMS", "s", "5")
		repeated := newWait(2, "XREAD", "BLOCK", "0", "STREAMS", "s", "5")
		n.waiters.Submit(repeated.Wait, repeated.reply)
		again.wantEntries(t, groupapi.ErrUncertain.Error())
		n.must("XADD", "s", "6", "a", "b")
		repeated.wantEntries(t, "s 6-0 ")
		for _, tt := range []struct{ id, want string }{{"5", "s 6-0 "}, {"6", groupapi.ErrCancelled.Error()}} { // a call is tried once, however short its timeout
			ended := newWait(3, "XREAD", "BLOCK", "1", "STREAMS", "s", tt.id)
			ended.Ended = true
			n.waiters.Submit(ended.Wait, ended.reply)
			ended.wantEntries(t, tt.want)
		}
		n.must("SET", "text", "v")
		n.waitFor(4, "XREAD", "BLOCK", "0", "STREAMS", "text", "0").wantEntries(t, resp.ErrWrongType.Str)
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain, want 0", n.Waiters())
		}
	})
}

// Each new stream entry goes to the longest-waiting consumer of each consumer group, even if many consumers of
// another group are older.
func TestXReadGroupServesOldestConsumerOfEachGroup(t *testing.T) {
	runWaitTest(t, func(_ *harness, n *replica) {
		for _, group := range []string{"", "late"} {
			n.must("XGROUP", "CREATE", "s", group, "0", "MKSTREAM")
		}
		index, _ := n.Digest()
		var all []*blockedCall
		for i := range 100 {
			all = append(all, n.waitFor(uint64(i+1), "XREADGROUP", "GROUP", "", fmt.Sprint(i), "BLOCK", "0", "STREAMS", "s", ">"))
			time.Sleep(time.Millisecond)
		}
		late := n.waitFor(101, "XREADGROUP", "GROUP", "late", "c", "BLOCK", "0", "STREAMS", "s", ">")
		time.Sleep(time.Second)
		if now, _ := n.Digest(); now != index {
			t.Fatalf("blocking wrote %d entries, want 0", now-index)
		}
		for i := range 3 {
			n.must("XADD", "s", fmt.Sprint(i+1), "a", "b")
			all[i].wantEntries(t, fmt.Sprintf("s %d-0 ", i+1))
			all[i+1].wantEntries(t, "")
		}
		late.wantEntries(t, "s 1-0 ")
		if now, _ := n.Digest(); now != index+3 {
			t.Errorf("wrote %d entries for 3 XADDs, want 3", now-index)
		}
		n.must("XGROUP", "DESTROY", "s", "")
		all[3].wantEntries(t, "NOGROUP the consumer group this client was blocked on no longer exists")
		left := n.waitFor(102, "XREADGROUP", "GROUP", "late", "c", "BLOCK", "0", "STREAMS", "s", ">")
		left.wantEntries(t, "s 2-0 3-0 ")
		left = n.waitFor(103, "XREADGROUP", "GROUP", "late", "c", "BLOCK", "0", "STREAMS", "s", ">")
		n.must("DEL", "s")
		left.wantEntries(t, "UNBLOCKED the stream key no longer exists")
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain, want 0", n.Waiters())
		}
	})
}

// A blocked XREAD is resent to the next leader.
func TestBlockedXReadIsServedByNextLeader(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		n.waitFor(1, "XREAD", "BLOCK", "0", "STREAMS", "s", "0").wantEntries(t, "")
		r.crash(n.name)
		next := r.leader()
		w := next.waitFor(1, "XREAD", "BLOCK", "0", "STREAMS", "s", "0")
		next.must("XADD", "s", "1", "a", "b")
		w.wantEntries(t, "s 1-0 ")
	})
}

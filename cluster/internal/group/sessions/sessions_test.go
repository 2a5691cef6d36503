package sessions_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/grouptest"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// keepAlive sends a keep-alive for a session and returns the reply.
func keepAlive(n *grouptest.Replica, id string) (resp.Value, error) {
	return n.Query("SESSION.ALIVE", id)
}

// Keep-alives cost no log entries. Sessions expire one TTL after their keep-alives stop, and not earlier.
//
//test:long
func TestSessionKeepAlivesWriteNoLogEntries(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		const sessions = 2000
		var ids []string
		for i := range sessions {
			ids = append(ids, n.OpenSession(fmt.Sprint("s-", i), "10000"))
		}
		index, _ := n.Digest()
		for range 20 {
			time.Sleep(3 * time.Second)
			for _, id := range ids {
				if v, err := keepAlive(n, id); err != nil || v.Kind != resp.Array || v.Elems[0].Int != 10000 {
					t.Fatalf("keep-alive of %s = %+v, %v; want its TTL", id, v, err)
				}
			}
		}
		if now, _ := n.Digest(); now != index {
			t.Errorf("wrote %d entries to keep %d sessions alive, want 0", now-index, sessions)
		}
		time.Sleep(9900 * time.Millisecond)
		if c := openSessions(n); c != sessions {
			t.Fatalf("%d sessions are alive just before their TTL, want %d", c, sessions)
		}
		time.Sleep(200 * time.Millisecond)
		if c := openSessions(n); c != 0 {
			t.Fatalf("%d sessions outlived their TTL", c)
		}
		if now, _ := n.Digest(); now-index != (sessions+grouptest.MaxSessionsPerEntry-1)/grouptest.MaxSessionsPerEntry {
			t.Errorf("wrote %d entries to expire %d sessions, want full batches", now-index, sessions)
		}
		if v, err := keepAlive(n, ids[0]); err != nil || !v.IsError() {
			t.Errorf("keep-alive of an expired session = %+v, %v; want an error reply", v, err)
		}
	})
}

func openSessions(n *grouptest.Replica) (count int) {
	n.View(func(s fsm.State) { count = s.(fsm.Statistics).SessionCount() })
	return count
}

// lockMany makes a session acquire the locks prefix-0, prefix-1, and so on.
func lockMany(n *grouptest.Replica, id, prefix string, locks int) {
	for k := 0; k < locks; {
		var keys []string
		for ; k < locks && len(keys) < 500; k++ {
			keys = append(keys, fmt.Sprint(prefix, "-", k))
		}
		n.Must(slices.Concat([]string{"LOCK.MULTI", fmt.Sprint(len(keys))}, keys, []string{"me", "0", "SESSION", id})...)
	}
}

func TestExpiredSessionsReleaseManyLocksOverSeveralEntries(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n := r.Leader()
		for i := range 4 {
			lockMany(n, n.OpenSession(fmt.Sprint("s-", i), "5000"), fmt.Sprint("k-", i), fsm.DrainLimit/2+1)
		}
		index, _ := n.Digest()
		time.Sleep(6 * time.Second)
		if now, _ := n.Digest(); now-index != 3 || openSessions(n) != 0 || n.Must("DBSIZE").Int != 0 {
			t.Errorf("wrote %d entries and left %d sessions; want 3 and nothing left", now-index, openSessions(n))
		}
	}, "a", "b", "c")
}

// The entry that closes a session grants its locks to the next waiters. A waiter whose own session has closed
// gets a reply regardless of its queue position.
func TestLocksOfExpiredSessionGoToNextWaiters(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		dying, going := n.OpenSession("dying", "5000"), n.OpenSession("going", "86400000")
		n.Must("LOCK.ACQUIRE", "k", "me", "0", "SESSION", dying)
		n.Must("LOCK.ACQUIRE", "l", "me", "0", "SESSION", dying)
		n.Must("SEM.ACQUIRE", "s", "me", "0", "LIMIT", "1", "SESSION", dying)
		n.Must("REF.ACQUIRE", "R", "me", "SESSION", dying)
		began := time.Now()
		first := n.WaitFor(1, "LOCK.ACQUIRE", "k", "first", "60000", "WAIT", "0")
		dead := n.WaitFor(2, "LOCK.ACQUIRE", "k", "dead", "0", "SESSION", dying, "WAIT", "0")
		last := n.WaitFor(3, "LOCK.ACQUIRE", "k", "last", "60000", "WAIT", "0")
		both := n.WaitFor(4, "LOCK.MULTI", "2", "l", "m", "both", "60000", "WAIT", "0")
		permit := n.WaitFor(5, "SEM.ACQUIRE", "s", "other", "60000", "LIMIT", "1", "WAIT", "0")
		elected := n.WaitFor(6, "REF.WAITLAST", "R", "successor", "SESSION", going, "WAIT", "0")
		index, _ := n.Digest()
		all := []*grouptest.BlockedCall{first, both, permit, elected}
		for len(first.Got) == 0 {
			time.Sleep(10 * time.Millisecond)
			if time.Since(began) > time.Minute {
				t.Fatal("lock was not granted to the next waiter")
			}
		}
		if since := time.Since(began); since < 5*time.Second || since > 5500*time.Millisecond {
			t.Errorf("lock was granted after %v, want 5s to 5.5s", since)
		}
		synctest.Wait()
		if now, _ := n.Digest(); now > index+3 { // three entries: the session's expiry, the error for its blocked call, and the next lock grant
			t.Errorf("wrote %d entries, want at most 3", now-index)
		}
		for _, w := range all {
			if len(w.Got) != 1 {
				t.Fatalf("waiter %d got no reply", w.Seq)
			}
		}
		first.Want(t, "60000")
		both.Want(t, "60000")
		permit.Want(t, "60000")
		if out := <-elected.Got; out.Err != nil || len(out.Replies[0].Elems) != 4 {
			t.Errorf("REF.WAITLAST = %+v, want the waiter to be elected", out)
		}
		dead.Want(t, "NOSESSION no such session, or it has expired or been closed; open a new one with SESSION.OPEN")
		last.Want(t, "")
		n.Must("DEL", "k")
		last.Want(t, "60000")
	})
}

// No other client may take the lock between the close of the holder's session and the grant to the next waiter.
func TestSessionCloseAndNextLockGrantShareOneEntry(t *testing.T) {
	for _, end := range []string{"silence", "SESSION.END"} {
		t.Run(end, func(t *testing.T) {
			grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
				id := n.OpenSession("s", "2000")
				n.Must("LOCK.ACQUIRE", "k", "me", "0", "SESSION", id)
				next := n.WaitFor(1, "LOCK.ACQUIRE", "k", "next", "60000", "WAIT", "0")
				index, _ := n.Digest()
				if end == "silence" {
					time.Sleep(2500 * time.Millisecond)
				} else {
					n.Must("SESSION.END", id, "")
				}
				if got := next.Poll(); got != "60000" {
					t.Errorf("next waiter got %q, want a grant of 60000 ms", got)
				}
				if now, _ := n.Digest(); now != index+1 {
					t.Errorf("wrote %d entries, want 1", now-index)
				}
			})
		})
	}
}

// A session that was alive under the old leader gets its full TTL from the election of the new one.
func TestSessionTTLRestartsAfterLeaderChange(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		id := n.OpenSession("s", "5000")
		n.Must("LOCK.ACQUIRE", "k", "me", "0", "SESSION", id)
		for range 4 {
			time.Sleep(4 * time.Second)
			if v, err := keepAlive(n, id); err != nil || v.IsError() {
				t.Fatalf("keep-alive = %+v, %v; want success", v, err)
			}
		}
		responses := time.Now()
		time.Sleep(3 * time.Second)
		r.Crash(n.Node)
		next := r.Leader(n.Node)
		led := time.Now()
		for openSessions(next) > 0 {
			time.Sleep(10 * time.Millisecond)
		}
		if since := time.Since(responses); since < 5*time.Second {
			t.Errorf("session expired %v after its last keep-alive, want at least 5s", since)
		}
		if since := time.Since(led); since > 5*time.Second+500*time.Millisecond {
			t.Errorf("session expired %v after the election, want at most 5.5s", since)
		}
		if v, err := next.Get("k"); err != nil || v.Kind != resp.Null.Kind {
			t.Errorf("GET of the expired session's lock = %+v, %v; want nil", v, err)
		}
	})
}

// A partitioned leader receives no keep-alives, but must not expire any session.
func TestPartitionedLeaderExpiresNoSessions(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		id := n.OpenSession("s", "2000")
		r.Net.Isolate(n.Node)
		next := r.Leader(n.Node)
		for range 30 {
			time.Sleep(500 * time.Millisecond)
			if v, err := keepAlive(next, id); err != nil || v.IsError() {
				t.Fatalf("keep-alive on the new leader = %+v, %v; want success", v, err)
			}
			if v, err := keepAlive(n, id); err == nil {
				t.Fatalf("deposed leader acknowledged a keep-alive: %+v", v)
			}
		}
		r.Net.HealAll()
		for range 10 {
			time.Sleep(500 * time.Millisecond)
			if v, err := keepAlive(r.Leader(), id); err != nil || v.IsError() {
				t.Fatalf("keep-alive after the partition healed = %+v, %v; want success", v, err)
			}
		}
	})
}

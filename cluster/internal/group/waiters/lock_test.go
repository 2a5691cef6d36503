package waiters_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

// lockWait makes owner wait for the lock k. The reply is the granted TTL in ms.
func lockWait(n *grouptest.Replica, seq uint64, owner, ttl string, more ...string) *grouptest.BlockedCall {
	return n.WaitFor(seq, slices.Concat([]string{"LOCK.ACQUIRE", "k", owner, ttl, "WAIT", "0"}, more)...)
}

// holderToken returns the token of the holder with index i.
func holderToken(n *grouptest.Replica, i int) string {
	info := n.Must("LOCK.INFO", "k").Elems
	return strconv.FormatInt(info[len(info)-3].Elems[i].Elems[3].Int, 10)
}

func TestLockIsGrantedToWaitersInFIFOOrder(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		token := n.Take("first", "60000")
		var all []*grouptest.BlockedCall
		index, _ := n.Digest()
		for i := range 100 {
			all = append(all, lockWait(n, uint64(i+1), fmt.Sprint("w-", i), "60000"))
		}
		time.Sleep(5 * time.Second)
		if now, _ := n.Digest(); now != index || n.Waiters() != 100 {
			t.Fatalf("wrote %d entries with %d waiters, want 0 and 100", now-index, n.Waiters())
		}
		for i, w := range all {
			n.Must("LOCK.RELEASE", "k", token)
			synctest.Wait()
			if len(w.Got) != 1 || n.Waiters() != 99-i {
				t.Fatalf("waiter %d got %d replies and %d waiters remain, want one grant per release", i, len(w.Got), n.Waiters())
			}
			out := <-w.Got
			token = strconv.FormatInt(out.Replies[0].Elems[0].Int, 10)
		}
		// Each release is one entry, which also grants the lock to the next waiter.
		if now, _ := n.Digest(); now-index != 100 {
			t.Errorf("wrote %d entries for 100 grants, want 100", now-index)
		}
		n.Must("LOCK.RELEASE", "k", token)
		if n.Waiters() != 0 {
			t.Errorf("%d waiters remain in the table, want 0", n.Waiters())
		}
	})
}

// An owner that resends its call through another node keeps its queue position, and both calls get the same
// grant.
func TestLockWaitResentViaAnotherNodeKeepsQueuePosition(t *testing.T) {
	for _, before := range []string{"the grant", "the end of the first wait"} {
		t.Run(before, func(t *testing.T) {
			grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
				token := n.Take("holder", "60000")
				first := lockWait(n, 1, "owner", "60000")
				time.Sleep(time.Second)
				other := lockWait(n, 2, "other", "60000")
				time.Sleep(time.Second)
				again := lockWait(n, 3, "owner", "60000")
				if before != "the grant" {
					n.CancelWait(first.Wait)
					<-first.Got
				}
				n.Must("LOCK.RELEASE", "k", token)
				synctest.Wait()
				if n.Granted() != "owner" || len(again.Got) != 1 || len(other.Got) != 0 {
					t.Fatalf("lock holder = %s, resent call got %d replies, other waiter got %d; want owner, 1, 0", n.Granted(), len(again.Got), len(other.Got))
				}
				token = holderToken(n, 0)
				if got := <-again.Got; strconv.FormatInt(got.Replies[0].Elems[0].Int, 10) != token {
					t.Errorf("resent call = %+v, want token %s", got, token)
				}
				if before == "the grant" && len(first.Got) != 1 {
					t.Error("the original call got no reply")
				}
				n.Must("LOCK.RELEASE", "k", token)
				synctest.Wait()
				if len(other.Got) != 1 || n.Waiters() != 0 {
					t.Errorf("next waiter got %d replies and %d waiters remain, want 1 and 0", len(other.Got), n.Waiters())
				}
			})
		})
	}
}

// A client's second call gets the lock, however short its timeout, while the entry that grants the lock to its
// first call is still in flight.
func TestLockAcquireDoesNotWaitBehindCallOfSameOwner(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		first, again := lockWait(n, 1, "owner", "60000"), lockWait(n, 2, "owner", "60000")
		other := lockWait(n, 3, "other", "60000")
		n.EndWait(again.Wait)
		n.EndWait(other.Wait)
		first.Want(t, "60000")
		again.Want(t, "60000")
		other.Want(t, groupapi.ErrCancelled.Error())
	})
}

// A client times out while an entry grants the lock to another. It must not learn that the lock is taken before
// the grant is visible to reads.
func TestLockWaitTimesOutOnlyAfterNewHolderIsVisibleToReads(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		first, late := lockWait(n, 1, "first", "60000"), grouptest.NewWait(2, "LOCK.ACQUIRE", "k", "late", "60000", "WAIT", "1")
		reply, holder := late.Reply, ""
		late.Reply = func(a groupapi.Result) {
			holder = n.Read(grouptest.OneCall("GET", "k"))[0].Str
			reply(a)
		}
		n.SubmitWait(late)
		n.EndWait(late.Wait)
		late.Want(t, groupapi.ErrCancelled.Error())
		if holder != "first" {
			t.Errorf("holder at the time of the timeout = %q, want first", holder)
		}
		first.Want(t, "60000")
	})
}

// A client times out behind a waiter whose session ends before its grant is committed. The lock is free
// throughout, so the client must get it.
func TestLockWaitDoesNotTimeOutBehindWaiterThatFails(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		session := n.OpenSession("s", "60000")
		r.Disks[n.Node].SetLatency(time.Microsecond)
		n.Propose(n.Request(grouptest.Call("SESSION.END", session, "")))
		synctest.Wait() // the entry that ends the session is in flight
		doomed, late := lockWait(n, 1, "doomed", "60000", "SESSION", session), lockWait(n, 2, "late", "60000")
		n.EndWait(late.Wait)
		late.Want(t, "60000")
		if got := doomed.Poll(); !strings.HasPrefix(got, "NOSESSION") {
			t.Errorf("waiter of the closed session got %q, want NOSESSION", got)
		}
	})
}

// The entry that expires a lock, or a holder's permits, also grants them to the next waiter.
func TestLockExpiryAndNextGrantShareOneEntry(t *testing.T) {
	for _, kind := range []string{"lock", "permits"} {
		t.Run(kind, func(t *testing.T) {
			grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
				var next *grouptest.BlockedCall
				if kind == "lock" {
					n.Take("first", "50")
					next = lockWait(n, 1, "next", "60000")
				} else {
					n.Must("SEM.ACQUIRE", "k", "other", "60000", "LIMIT", "2")
					n.Must("SEM.ACQUIRE", "k", "first", "50")
					next = n.WaitFor(1, "SEM.ACQUIRE", "k", "next", "60000", "WAIT", "0")
				}
				index, _ := n.Digest()
				time.Sleep(time.Second)
				next.Want(t, "60000")
				if now, _ := n.Digest(); now != index+1 {
					t.Errorf("wrote %d entries, want 1", now-index)
				}
			})
		})
	}
}

// However a lock is released, the next waiter gets it immediately.
func TestEveryKindOfLockReleaseServesNextWaiter(t *testing.T) {
	for _, how := range []string{
		"DEL k", "LOCK.FORCE k TOKEN", "FLUSHALL", "FLUSHDB", "PEXPIRE k 20", "RENAME k other", "SWAPDB 0 1", "SET k plain PX 20", "LOCK.RENEW k TOKEN 20",
		"MOVE k 1", "EVAL DEL k", "",
	} {
		t.Run(how, func(t *testing.T) {
			grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
				ttl := "60000"
				if how == "" {
					ttl = "50" // short TTL, so that the lock is released by expiry
				}
				token := n.Take("first", ttl)
				w := lockWait(n, 1, "next", "60000")
				if got := w.Poll(); got != "" {
					t.Fatalf("waiter got %q while the lock was held", got)
				}
				switch how {
				case "EVAL DEL k":
					n.Eval("DEL KEYS[1]", "k")
				case "":
				default:
					var args []string
					for a := range strings.FieldsSeq(how) {
						if a == "TOKEN" {
							a = token
						}
						args = append(args, a)
					}
					n.Must(args...)
				}
				w.Want(t, "60000")
				if n.Granted() != "next" {
					t.Errorf("lock holder = %q, want next", n.Granted())
				}
			})
		})
	}
}

// New calls never overtake waiters: a shared request queues behind an exclusive one, and SET NX behind any.
func TestNewCallsDoNotOvertakeLockWaiters(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		first := n.Take("r1", "60000", "SHARED")
		second := n.Take("r2", "60000", "SHARED")
		writer := lockWait(n, 1, "w", "60000")
		r3 := lockWait(n, 2, "r3", "60000", "SHARED")
		r4 := lockWait(n, 3, "r4", "60000", "SHARED")
		last := lockWait(n, 4, "w2", "60000")
		if v := n.Must("LOCK.ACQUIRE", "k", "r5", "60000", "SHARED"); len(v.Elems) != 0 {
			t.Errorf("a reader overtook a waiting writer: %+v", v)
		}
		if v := n.Must("LOCK.ACQUIRE", "k", "r1", "60000", "SHARED"); len(v.Elems) == 0 {
			t.Error("a holder's repeated LOCK.ACQUIRE was rejected")
		}
		again := lockWait(n, 5, "r2", "60000", "SHARED")
		again.Want(t, "60000")
		for _, w := range []*grouptest.BlockedCall{writer, r3, r4, last} {
			w.Want(t, "")
		}
		n.Must("LOCK.RELEASE", "k", first)
		writer.Want(t, "")
		n.Must("LOCK.RELEASE", "k", second)
		writer.Want(t, "60000")
		token := holderToken(n, 0)
		n.Must("LOCK.RELEASE", "k", token)
		r3.Want(t, "60000") // all readers up to the next writer get the lock together
		r4.Want(t, "60000")
		last.Want(t, "")
		a, b := holderToken(n, 0), holderToken(n, 1)
		n.Must("LOCK.RELEASE", "k", a)
		n.Must("LOCK.RELEASE", "k", b)
		last.Want(t, "60000")
		waits := lockWait(n, 6, "next", "60000")
		freed := n.Propose(n.Request(grouptest.Call("DEL", "k"), grouptest.Call("SET", "k", "thief", "NX")))
		<-freed
		waits.Want(t, "60000")
		if n.Granted() != "next" {
			t.Errorf("lock holder = %q, want next", n.Granted())
		}
	})
}

func TestDowngradingLockToSharedAdmitsWaitingReaders(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		n.Take("me", "60000")
		reader := lockWait(n, 1, "reader", "60000", "SHARED")
		n.Take("me", "60000", "SHARED")
		reader.Want(t, "60000")
	})
}

func TestLockIsNotGrantedToCancelledWaiter(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		token := n.Take("me", "60000")
		gone := lockWait(n, 1, "gone", "60000")
		over := lockWait(n, 2, "over", "60000")
		next := lockWait(n, 3, "next", "60000")
		n.CancelWait(gone.Wait)
		n.EndWait(over.Wait)
		gone.Want(t, groupapi.ErrUncertain.Error())
		over.Want(t, groupapi.ErrCancelled.Error())
		n.Must("LOCK.RELEASE", "k", token)
		next.Want(t, "60000")
	})
}

// When a writer stops waiting, the readers behind it can be served.
func TestSharedWaitersProceedWhenExclusiveWaiterLeaves(t *testing.T) {
	for _, how := range []string{"cancelled", "over", "over at another connection"} {
		t.Run(how, func(t *testing.T) {
			grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
				n.Take("r1", "60000", "SHARED")
				writer := lockWait(n, 1, "w", "60000")
				reader := lockWait(n, 2, "r2", "60000", "SHARED")
				last := lockWait(n, 3, "w2", "60000")
				switch how {
				case "cancelled":
					n.CancelWait(writer.Wait)
				case "over":
					n.EndWait(writer.Wait)
				default:
					again := grouptest.NewWait(1, "LOCK.ACQUIRE", "k", "w", "60000", "WAIT", "0")
					again.Ended = true
					n.SubmitWait(again)
				}
				reader.Want(t, "60000")
				last.Want(t, "")
				n.CancelWait(last.Wait)
				lockWait(n, 4, "r3", "60000", "SHARED").Want(t, "60000")
			})
		})
	}
}

func TestWaitOnFreeLockIsGrantedImmediately(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		index, _ := n.Digest()
		lockWait(n, 1, "me", "60000").Want(t, "60000")
		if now, _ := n.Digest(); now != index+1 {
			t.Errorf("wrote %d entries, want 1", now-index)
		}
		lockWait(n, 2, "me", "x").Want(t, "ERR value is not an integer or out of range")
	})
}

// The entry of a slow script has the timestamp from before the script ran. If it granted the lock to a client that
// has arrived since, the lock would expire earlier than its holder expects.
func TestLockTTLDoesNotStartBeforeWaiterArrived(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		n.Take("holder", "600000")
		exclusive := grouptest.Call("LOCK.ACQUIRE", "other", "me", "600000") // makes the log wait for the request
		n.Evaluate(n.Request(grouptest.Call("EVAL", "sleep 2s\nDEL KEYS[1]", "1", "k"), exclusive))
		time.Sleep(time.Second)
		arrived := n.LeaderClock()
		lockWait(n, 1, "late", "60000").Want(t, "60000")
		if from := n.NextDeadline() - 60000; from < arrived {
			t.Errorf("the TTL started %d ms before the call arrived", arrived-from)
		}
	})
}

func TestWaiterIsToldOfItsSessionsEndAtAnyPosition(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		token := n.Take("holder", "60000")
		n.Must("session.put", "s@eu", "60000", "", "", "", "", "0")
		_, first := n.SendWait(1, "LOCK.ACQUIRE", "k", "first", "60000", "WAIT", "0")
		_, second := n.SendWait(2, "LOCK.ACQUIRE", "k", "second", "60000", "WAIT", "0", "SESSION", "s@eu")
		n.Must("session.end", "s@eu", "closed")
		select {
		case out := <-second:
			if out.Err != nil || !strings.HasPrefix(out.Replies[0].Str, "NOSESSION") || n.Waiters() != 1 {
				t.Errorf("the second waiter got %+v, and %d are queued; want NOSESSION and 1", out, n.Waiters())
			}
		case <-time.After(100 * time.Millisecond):
			t.Error("the second waiter is still queued")
		}
		n.Must("LOCK.RELEASE", "k", token)
		if out := <-first; out.Err != nil || n.Granted() != "first" {
			t.Errorf("the first waiter got %+v, want the lock", out)
		}
	})
}

func TestTransactionWithScriptDoesNotOvertakeLockWaiter(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		n.Take("reader", "60000", "SHARED")
		n.SendWait(1, "LOCK.ACQUIRE", "k", "writer", "60000", "WAIT", "0")
		req := n.Request(grouptest.Call("EVAL", "INCR n", "0"), grouptest.Call("LOCK.ACQUIRE", "k", "late", "60000", "SHARED"))
		req.Kind = oplog.Exec
		if out := <-n.Send(req, false); out.Err != nil || out.Replies[1].Kind != resp.NilArray {
			t.Errorf("EXEC = %+v, want no grant", out)
		}
		if holders := n.Must("LOCK.INFO", "k").Field("holders").Elems; len(holders) != 1 {
			t.Errorf("the lock has %d holders, want 1", len(holders))
		}
	})
}

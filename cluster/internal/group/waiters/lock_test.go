package group

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
)

// lockWait makes owner wait for the lock k. The reply is the granted TTL in ms.
func (n *replica) lockWait(seq uint64, owner, ttl string, more ...string) *blockedCall {
	return n.waitFor(seq, slices.Concat([]string{"LOCK.ACQUIRE", "k", owner, ttl, "WAIT", "0"}, more)...)
}

// granted returns the owner that holds the lock.
func (n *replica) granted() string { return n.must("GET", "k").Str }

// take acquires the lock and returns its token.
func (n *replica) take(owner, ttl string, more ...string) string {
	v := n.must(slices.Concat([]string{"LOCK.ACQUIRE", "k", owner, ttl}, more)...)
	return strconv.FormatInt(v.Elems[0].Int, 10)
}

// holderToken returns the token of the holder with index i.
func (n *replica) holderToken(i int) string {
	info := n.must("LOCK.INFO", "k").Elems
	return strconv.FormatInt(info[len(info)-3].Elems[i].Elems[3].Int, 10)
}

func TestLockIsGrantedToWaitersInFIFOOrder(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		token := n.take("first", "60000")
		var all []*blockedCall
		index, _ := n.Digest()
		for i := range 100 {
			all = append(all, n.lockWait(uint64(i+1), fmt.Sprint("w-", i), "60000"))
		}
		time.Sleep(5 * time.Second)
		if now, _ := n.Digest(); now != index || n.Waiters() != 100 {
			t.Fatalf("wrote %d entries with %d waiters, want 0 and 100", now-index, n.Waiters())
		}
		for i, w := range all {
			n.must("LOCK.RELEASE", "k", token)
			synctest.Wait()
			if len(w.got) != 1 || n.Waiters() != 99-i {
				t.Fatalf("waiter %d got %d replies and %d waiters remain, want one grant per release", i, len(w.got), n.Waiters())
			}
			out := <-w.got
			token = strconv.FormatInt(out.replies[0].Elems[0].Int, 10)
		}
		// Each release is one entry, which also grants the lock to the next waiter.
		if now, _ := n.Digest(); now-index != 100 {
			t.Errorf("wrote %d entries for 100 grants, want 100", now-index)
		}
		n.must("LOCK.RELEASE", "k", token)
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
			runWaitTest(t, func(r *harness, n *replica) {
				token := n.take("holder", "60000")
				first := n.lockWait(1, "owner", "60000")
				time.Sleep(time.Second)
				other := n.lockWait(2, "other", "60000")
				time.Sleep(time.Second)
				again := n.lockWait(3, "owner", "60000")
				if before != "the grant" {
					n.CancelWait(first.Wait)
					<-first.got
				}
				n.must("LOCK.RELEASE", "k", token)
				synctest.Wait()
				if n.granted() != "owner" || len(again.got) != 1 || len(other.got) != 0 {
					t.Fatalf("lock holder = %s, resent call got %d replies, other waiter got %d; want owner, 1, 0", n.granted(), len(again.got), len(other.got))
				}
				token = n.holderToken(0)
				if got := <-again.got; strconv.FormatInt(got.replies[0].Elems[0].Int, 10) != token {
					t.Errorf("resent call = %+v, want token %s", got, token)
				}
				if before == "the grant" && len(first.got) != 1 {
					t.Error("the original call got no reply")
				}
				n.must("LOCK.RELEASE", "k", token)
				synctest.Wait()
				if len(other.got) != 1 || n.Waiters() != 0 {
					t.Errorf("next waiter got %d replies and %d waiters remain, want 1 and 0", len(other.got), n.Waiters())
				}
			})
		})
	}
}

// A client's second call gets the lock, however short its timeout, while the entry that grants the lock to its
// first call is still in flight.
func TestLockAcquireDoesNotWaitBehindCallOfSameOwner(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		first, again := n.lockWait(1, "owner", "60000"), n.lockWait(2, "owner", "60000")
		other := n.lockWait(3, "other", "60000")
		n.EndWait(again.Wait)
		n.EndWait(other.Wait)
		first.want(t, "60000")
		again.want(t, "60000")
		other.want(t, groupapi.ErrCancelled.Error())
	})
}

// A client times out while an entry grants the lock to another. It must not learn that the lock is taken before
// the grant is visible to reads.
func TestLockWaitTimesOutOnlyAfterNewHolderIsVisibleToReads(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		first, late := n.lockWait(1, "first", "60000"), newWait(2, "LOCK.ACQUIRE", "k", "late", "60000", "WAIT", "1")
		reply, holder := late.reply, ""
		late.reply = func(a answer.Answer) {
			holder = n.Read(oneCall("GET", "k"))[0].Str
			reply(a)
		}
		n.waiters.Submit(late.Wait, late.reply)
		n.EndWait(late.Wait)
		late.want(t, groupapi.ErrCancelled.Error())
		if holder != "first" {
			t.Errorf("holder at the time of the timeout = %q, want first", holder)
		}
		first.want(t, "60000")
	})
}

// A client times out behind a waiter whose session ends before its grant is committed. The lock is free
// throughout, so the client must get it.
func TestLockWaitDoesNotTimeOutBehindWaiterThatFails(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		session := n.openSession("s", "60000")
		r.disks[n.name].setLatency(time.Microsecond)
		n.submit(n.request(call("SESSION.END", session, "")))
		synctest.Wait() // the entry that ends the session is in flight
		doomed, late := n.lockWait(1, "doomed", "60000", "SESSION", session), n.lockWait(2, "late", "60000")
		n.EndWait(late.Wait)
		late.want(t, "60000")
		if got := doomed.poll(); !strings.HasPrefix(got, "NOSESSION") {
			t.Errorf("waiter of the closed session got %q, want NOSESSION", got)
		}
	})
}

// The entry that expires a lock, or a holder's permits, also grants them to the next waiter.
func TestLockExpiryAndNextGrantShareOneEntry(t *testing.T) {
	for _, kind := range []string{"lock", "permits"} {
		t.Run(kind, func(t *testing.T) {
			runWaitTest(t, func(r *harness, n *replica) {
				var next *blockedCall
				if kind == "lock" {
					n.take("first", "50")
					next = n.lockWait(1, "next", "60000")
				} else {
					n.must("SEM.ACQUIRE", "k", "other", "60000", "LIMIT", "2")
					n.must("SEM.ACQUIRE", "k", "first", "50")
					next = n.waitFor(1, "SEM.ACQUIRE", "k", "next", "60000", "WAIT", "0")
				}
				index, _ := n.Digest()
				time.Sleep(time.Second)
				next.want(t, "60000")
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
			runWaitTest(t, func(r *harness, n *replica) {
				ttl := "60000"
				if how == "" {
					ttl = "50" // short TTL, so that the lock is released by expiry
				}
				token := n.take("first", ttl)
				w := n.lockWait(1, "next", "60000")
				if got := w.poll(); got != "" {
					t.Fatalf("waiter got %q while the lock was held", got)
				}
				switch how {
				case "EVAL DEL k":
					n.eval("DEL KEYS[1]", "k")
				case "":
				default:
					var args []string
					for _, a := range strings.Fields(how) {
						if a == "TOKEN" {
							a = token
						}
						args = append(args, a)
					}
					n.must(args...)
				}
				w.want(t, "60000")
				if n.granted() != "next" {
					t.Errorf("lock holder = %q, want next", n.granted())
				}
			})
		})
	}
}

// New calls never overtake waiters: a shared request queues behind an exclusive one, and SET NX behind any.
func TestNewCallsDoNotOvertakeLockWaiters(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		first := n.take("r1", "60000", "SHARED")
		second := n.take("r2", "60000", "SHARED")
		writer := n.lockWait(1, "w", "60000")
		r3 := n.lockWait(2, "r3", "60000", "SHARED")
		r4 := n.lockWait(3, "r4", "60000", "SHARED")
		last := n.lockWait(4, "w2", "60000")
		if v := n.must("LOCK.ACQUIRE", "k", "r5", "60000", "SHARED"); len(v.Elems) != 0 {
			t.Errorf("a reader overtook a waiting writer: %+v", v)
		}
		if v := n.must("LOCK.ACQUIRE", "k", "r1", "60000", "SHARED"); len(v.Elems) == 0 {
			t.Error("a holder's repeated LOCK.ACQUIRE was rejected")
		}
		again := n.lockWait(5, "r2", "60000", "SHARED")
		again.want(t, "60000")
		for _, w := range []*blockedCall{writer, r3, r4, last} {
			w.want(t, "")
		}
		n.must("LOCK.RELEASE", "k", first)
		writer.want(t, "")
		n.must("LOCK.RELEASE", "k", second)
		writer.want(t, "60000")
		token := n.holderToken(0)
		n.must("LOCK.RELEASE", "k", token)
		r3.want(t, "60000") // all readers up to the next writer get the lock together
		r4.want(t, "60000")
		last.want(t, "")
		a, b := n.holderToken(0), n.holderToken(1)
		n.must("LOCK.RELEASE", "k", a)
		n.must("LOCK.RELEASE", "k", b)
		last.want(t, "60000")
		waits := n.lockWait(6, "next", "60000")
		freed := n.submit(n.request(call("DEL", "k"), call("SET", "k", "thief", "NX")))
		<-freed
		waits.want(t, "60000")
		if n.granted() != "next" {
			t.Errorf("lock holder = %q, want next", n.granted())
		}
	})
}

func TestDowngradingLockToSharedAdmitsWaitingReaders(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		n.take("me", "60000")
		reader := n.lockWait(1, "reader", "60000", "SHARED")
		n.take("me", "60000", "SHARED")
		reader.want(t, "60000")
	})
}

func TestLockIsNotGrantedToCancelledWaiter(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		token := n.take("me", "60000")
		gone := n.lockWait(1, "gone", "60000")
		over := n.lockWait(2, "over", "60000")
		next := n.lockWait(3, "next", "60000")
		n.CancelWait(gone.Wait)
		n.EndWait(over.Wait)
		gone.want(t, groupapi.ErrUncertain.Error())
		over.want(t, groupapi.ErrCancelled.Error())
		n.must("LOCK.RELEASE", "k", token)
		next.want(t, "60000")
	})
}

// When a writer stops waiting, the readers behind it can be served.
func TestSharedWaitersProceedWhenExclusiveWaiterLeaves(t *testing.T) {
	for _, how := range []string{"cancelled", "over", "over at another connection"} {
		t.Run(how, func(t *testing.T) {
			runWaitTest(t, func(r *harness, n *replica) {
				n.take("r1", "60000", "SHARED")
				writer := n.lockWait(1, "w", "60000")
				reader := n.lockWait(2, "r2", "60000", "SHARED")
				last := n.lockWait(3, "w2", "60000")
				switch how {
				case "cancelled":
					n.CancelWait(writer.Wait)
				case "over":
					n.EndWait(writer.Wait)
				default:
					again := newWait(1, "LOCK.ACQUIRE", "k", "w", "60000", "WAIT", "0")
					again.Ended = true
					n.waiters.Submit(again.Wait, again.reply)
				}
				reader.want(t, "60000")
				last.want(t, "")
				n.CancelWait(last.Wait)
				n.lockWait(4, "r3", "60000", "SHARED").want(t, "60000")
			})
		})
	}
}

func TestWaitOnFreeLockIsGrantedImmediately(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		index, _ := n.Digest()
		n.lockWait(1, "me", "60000").want(t, "60000")
		if now, _ := n.Digest(); now != index+1 {
			t.Errorf("wrote %d entries, want 1", now-index)
		}
		n.lockWait(2, "me", "x").want(t, "ERR value is not an integer or out of range")
	})
}

// The entry of a slow script has the timestamp from before the script ran. If it granted the lock to a client that
// has arrived since, the lock would expire earlier than its holder expects.
func TestLockTTLDoesNotStartBeforeWaiterArrived(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		n.take("holder", "600000")
		exclusive := call("LOCK.ACQUIRE", "other", "me", "600000") // makes the log wait for the request
		n.evaluate(n.request(call("EVAL", "sleep 2s\nDEL KEYS[1]", "1", "k"), exclusive))
		time.Sleep(time.Second)
		arrived := n.lead.Now()
		n.lockWait(1, "late", "60000").want(t, "60000")
		if from := n.state.NextDeadline() - 60000; from < arrived {
			t.Errorf("the TTL started %d ms before the call arrived", arrived-from)
		}
	})
}

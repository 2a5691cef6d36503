package route

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/peer/rpc"
	"phonond/redisproto/resp"
)

// wait executes a blocking command through a node's router.
func (n *node) wait(timeout time.Duration, args ...string) (reply resp.Value, ok bool) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return n.Wait(ctx, calls(args)[0], ignoreStall)
}

// waiting returns the number of waiters in a group.
func (r *harness) waiting(group string) int { return r.nodes[r.leads[group]].groups[group].Waiters() }

func TestBlockingCallWorksLocallyAndForwarded(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		for _, name := range []string{"e", "w", "x"} {
			n, key := r.nodes[name], r.keyIn("east", 0)
			if _, ok := n.wait(time.Second, "BLPOP", key, "0"); ok {
				t.Errorf("via %s: BLPOP on an empty list was served", name)
			}
			done := make(chan string, 1)
			go func() {
				reply, ok := n.wait(time.Hour, "BLPOP", key, "0")
				done <- fmt.Sprint(ok, reply.Elems)
			}()
			time.Sleep(time.Minute)
			if r.waiting("east") != 1 {
				t.Errorf("unexpected number of waiters in the group: %d", r.waiting("east"))
			}
			r.nodes["w"].do("RPUSH", key, "v")
			if got, want := <-done, fmt.Sprint(true, []resp.Value{resp.Str(key), resp.Str("v")}); got != want {
				t.Errorf("via %s: BLPOP = %s, want the pushed element", name, got)
			}
			r.nodes["e"].do("SET", key, "string")
			if reply, ok := n.wait(time.Hour, "BLPOP", key, "0"); !ok || reply.Str != resp.ErrWrongType.Str {
				t.Errorf("via %s: BLPOP = %+v, want WRONGTYPE or CROSSSLOT", name, reply)
			}
			r.nodes["e"].do("DEL", key)
			if reply, _ := n.wait(time.Hour, "BLPOP", key, r.keyIn("west", 0), "0"); !isCrossSlot(reply, key, r.keyIn("west", 0)) {
				t.Errorf("via %s: BLPOP = %+v, want WRONGTYPE or CROSSSLOT", name, reply)
			}
		}
	})
}

// A node without a replica registers at the node that replied "unknown proposer", which must be the leader.
func TestBlockingCallRegistersProposerAtLeader(t *testing.T) {
	bubble(t, func(r *harness) {
		var elsewhere, opened atomic.Int32
		for _, name := range []string{"a", "b", "c"} {
			r.fakeNode(name, func(byte) ([]byte, bool) {
				elsewhere.Add(1)
				return rpc.Reply{Result: groupapi.Result{Err: groupapi.ErrNotLeader}, Leader: "leader"}.Append(nil), true
			})
		}
		r.fakeNode("leader", func(kind byte) ([]byte, bool) {
			a := errReply(groupapi.ErrUnknownProposer)
			switch {
			case kind == frameWrite:
				opened.Add(1)
				a = okReply()
			case opened.Load() > 0:
				a = okReply(resp.Str("v"))
			}
			return a, true
		})
		cfg := r.config("x", nil)
		metadataOf(cfg).leaderCandidates = func(string) []string { return []string{"leader", "a", "b", "c"} }
		n := &node{Router: New(cfg)}
		defer n.peers.Close()
		if reply, ok := n.wait(time.Second, "BLPOP", r.keyIn("east", 0), "0"); !ok || reply.Str != "v" {
			t.Errorf("BLPOP = %+v, %v; want v", reply, ok)
		}
		if elsewhere.Load() != 1 || opened.Load() != 1 {
			t.Errorf("contacted followers %d times and registered %d times, want once each", elsewhere.Load(), opened.Load())
		}
	})
}

// Thousands of clients time out while their calls wait on a remote leader.
func TestTimedOutWaitersAreRemovedFromLeader(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x, key := r.nodes["x"], r.keyIn("east", 0)
		var clients sync.WaitGroup
		for i := range 3000 {
			clients.Go(func() { x.wait(time.Duration(1+i%500)*time.Millisecond, "BLPOP", key, "0") })
		}
		time.Sleep(100 * time.Microsecond)
		clients.Wait()
		synctest.Wait()
		if n := r.waiting("east"); n != 0 {
			t.Errorf("unexpected number of waiters in the group: %d", n)
		}
	})
}

// The group keeps a blocking call's reply until a later call acknowledges it. None may be kept forever.
func TestRepliesOfServedBlockingCallsAreNotKeptForever(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "x")
		x, key := r.nodes["x"], r.keyIn("east", 0)
		served := func() {
			var clients sync.WaitGroup
			for range 1000 {
				clients.Go(func() {
					if _, ok := x.wait(time.Hour, "BLPOP", key, "0"); !ok {
						t.Error("BLPOP was not served")
					}
				})
			}
			time.Sleep(time.Second)
			push := []string{"RPUSH", key}
			for i := range 1000 {
				push = append(push, strconv.Itoa(i))
			}
			x.do(push...)
			clients.Wait()
		}
		for range 12 {
			served()
		}
		if n := len(x.waitIDs.byGroup["east"].done); n > 1000 {
			t.Errorf("%d finished calls are unacknowledged, want at most 1000", n)
		}
	})
}

// The network loses replies and delivers calls after their timeout. Each element must go to exactly one client
// or stay in the list.
func TestBLPopDeliversEachElementOnceOnLossyNetwork(t *testing.T) {
	withLossyNetwork(t, 12, 7, func(t *testing.T, r *harness, l *lossy) {
		var clients sync.WaitGroup
		r.start("e", "x")
		x, e, key := r.nodes["x"], r.nodes["e"], r.keyIn("east", 0)
		var got []string
		for range 5 {
			clients.Go(func() {
				for range 40 {
					l.mu.Lock()
					timeout := time.Duration(1+l.rnd.IntN(300)) * time.Millisecond
					l.mu.Unlock()
					reply, ok := x.wait(timeout, "BLPOP", key, "0")
					if ok && reply.Kind != resp.Array {
						t.Errorf("BLPOP = %+v, want an element", reply)
					} else if ok {
						l.mu.Lock()
						got = append(got, reply.Elems[1].Str)
						l.mu.Unlock()
					}
				}
			})
		}
		const elements = 100
		for i := range elements {
			time.Sleep(70 * time.Millisecond)
			e.do("RPUSH", key, strconv.Itoa(i))
		}
		clients.Wait()
		l.end(r)
		for _, v := range e.do("LRANGE", key, "0", "-1").Elems {
			got = append(got, v.Str)
		}
		slices.Sort(got)
		if n := len(slices.Compact(slices.Clone(got))); len(got) != elements || n != elements {
			t.Errorf("got %d elements (%d distinct), want %d", len(got), n, elements)
		}
		if n := r.waiting("east"); n != 0 {
			t.Errorf("%d waiters remain, want 0", n)
		}
	})
}

func ignoreStall(resp.Value) {}

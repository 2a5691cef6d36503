package route

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/fsm"
	"phonond/redisproto/resp"
)

// TestRequestsApplyExactlyOnceOnLossyNetwork sends commands over links that lose answers, and deliver requests
// late and twice. Increments have no gap and no repetition. A free lock is granted, not refused
// because an earlier attempt of the same request holds it. A released lock stays released.
func TestRequestsApplyExactlyOnceOnLossyNetwork(t *testing.T) {
	withLossyNetwork(t, 20, 3, func(t *testing.T, r *harness, l *lossy) {
		r.start("e", "w", "x")
		x := r.nodes["x"]
		var clients sync.WaitGroup
		for i := range 6 {
			region := []string{"east", "west"}[i%2]
			counter, lock := r.keyIn(region, i), r.keyIn(region, 10+i)
			clients.Go(func() {
				for n := range 25 {
					if v := x.do("INCR", counter); v.Int != int64(n+1) {
						t.Errorf("increment %d of %s: %+v", n+1, counter, v)
						return
					}
					if v := x.do("SET", lock, strconv.Itoa(n), "NX", "PX", "600000"); v.Str != "OK" {
						t.Errorf("a free lock: %+v", v)
					}
					if v := x.do("SET", lock, "other", "NX"); v.Kind != resp.Nil {
						t.Errorf("a lock that is held: %+v", v)
					}
					if v := x.do("DEL", lock); v.Int != 1 {
						t.Errorf("the release of a lock: %+v", v)
					}
				}
			})
		}
		clients.Wait()
		l.end(r)
		for i := range 6 {
			region := []string{"east", "west"}[i%2]
			if v := x.do("GET", r.keyIn(region, i)); v.Str != "25" {
				t.Errorf("counter %d is %+v", i, v)
			}
			if v := x.do("EXISTS", r.keyIn(region, 10+i)); v.Int != 0 {
				t.Errorf("lock %d came back", i)
			}
		}
	})
}

// TestConcurrentRequestsRegisterProposerOnce: many first requests find out together that the group does not know this
// node, and only one of them registers it.
func TestConcurrentRequestsRegisterProposerOnce(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "x")
		r.net.Latency("e", "x", 2*time.Millisecond)
		var wg sync.WaitGroup
		for range 100 {
			wg.Go(func() {
				if v := r.nodes["x"].do("INCR", r.keyIn("east", 0)); v.IsError() {
					t.Errorf("%+v", v)
				}
			})
		}
		wg.Wait()
		// One refused attempt of each request, one registration, one applied attempt of each
		// request.
		if n := r.nodes["e"].groups["east"].Status().Requests; n > 100+1+100 || n < 101 {
			t.Errorf("100 first requests cost %d", n)
		}
		before := r.nodes["e"].groups["east"].Status().Requests
		r.nodes["x"].do("INCR", r.keyIn("east", 0))
		if n := r.nodes["e"].groups["east"].Status().Requests - before; n != 1 {
			t.Errorf("the next request costs %d", n)
		}
	})
}

// TestReplyFromLeaderBeforeRecoveryIsIgnored: a group is recovered while a request is on its way to a leader that does not know that.
// The answer of this leader does not count.
func TestReplyFromLeaderBeforeRecoveryIsIgnored(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x := r.nodes["x"]
		increment := func() ([]resp.Value, error) { return x.Run(context.Background(), "east", calls([]string{"INCR", "n"})) }
		if replies, err := increment(); err != nil || replies[0].Int != 1 {
			t.Fatalf("%+v, %v", replies, err)
		}
		const oneWay = 100 * time.Millisecond
		r.net.Delay("x", "e", oneWay)
		time.AfterFunc(oneWay/2, func() { x.generation.Store(1) })
		var e *Error
		if replies, err := increment(); !errors.As(err, &e) || !e.Maybe {
			t.Errorf("%+v, %v", replies, err)
		}
	})
}

// toWest is a move of all keys of the group "east" to the group "west".
type toWest struct{ *Table }

func (p toWest) Of(key []byte) (from, to string, slot int) {
	return p.Region(key), "west", 0
}

// TestPipelineKeepsOrderDuringMigration: while keys are on their way to another group, the calls for them wait, and so do all calls after
// them for the same keys. Some calls wait for all before them: new scripts, and calls for several groups.
func TestPipelineKeepsOrderDuringMigration(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x, ctx := r.nodes["x"], context.Background()
		moves, stays := r.keyIn("east", 0), r.keyIn("west", 0)
		if _, err := x.Run(ctx, "east", calls([]string{"MOVE.BEGIN", "1", "all to west"}, []string{"MOVE.CLOSE", "1", "1"})); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Second, func() {
			table, err := NewTable(2, ranges("west", "west"), nil, nil)
			if err != nil {
				t.Error(err)
			}
			r.table.Store(table)
		})
		began := time.Now()
		replies := x.Do(ctx, calls([]string{"INCR", moves}, []string{"INCR", stays}, []string{"EVAL", "INCR KEYS[1]", "1", moves}, []string{"DBSIZE"}, []string{"INCR", moves}))
		for i, want := range []int64{1, 1, 2, 2, 3} {
			if replies[i].Int != want {
				t.Errorf("reply %d is %+v, want %d", i, replies[i], want)
			}
		}
		if took := time.Since(began); took < time.Second || took > 2*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

// TestScriptErrorIsNotMistakenForRedirect: a script runs once, although its reply looks like that of a group whose keys have moved. It makes no
// difference whether the leader is here, or another node.
func TestScriptErrorIsNotMistakenForRedirect(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		for i, via := range []string{"e", "x"} {
			n, key := r.nodes[via], r.keyIn("east", i)
			if v := n.do("EVAL", "pretend", "1", key); v.Str != "ELSEWHERE 1 a 1" {
				t.Errorf("%+v", v)
			}
			if v := n.do("GET", key); v.Str != "1" {
				t.Errorf("over %s the script has run %s times", via, v.Str)
			}
		}
	})
}

// TestScriptErrorFromOldLeaderIsNotMistakenForRedirect: nodes of release 0.2 do not mark the replies of scripts. One that only begins like that of a
// group without the keys goes to the client.
func TestScriptErrorFromOldLeaderIsNotMistakenForRedirect(t *testing.T) {
	bubble(t, func(r *harness) {
		const text = "ELSEWHERE is better"
		r.fakeNode("e", func(byte) ([]byte, bool) {
			return okReply(resp.Err(text)), true
		})
		r.start("x")
		if v := r.nodes["x"].do("EVALSHA", shaOf(nil), "1", r.keyIn("east", 0)); v.Str != text {
			t.Errorf("%+v", v)
		}
	})
}

// TestSplitKeysTimeoutExcludesEarlierSlowCalls: a call waits for its keys to be in one group again, however long the calls before it take.
func TestSplitKeysTimeoutExcludesEarlierSlowCalls(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w")
		var places Places
		for region, table := range map[string]**Table{"east": &places.Before, "west": &places.After} {
			var err error
			if *table, err = NewTable(1, ranges(region), nil, nil); err != nil {
				t.Fatal(err)
			}
		}
		progress := NewProgress(1)
		r.table.Store(places.During(progress))
		first, last := "a", "b"
		if slotOf(Tag([]byte(first))) > slotOf(Tag([]byte(last))) {
			first, last = last, first
		}
		progress.Record(&fsm.WrongGroup{Move: 1, Group: "east", Closed: int(slotOf(Tag([]byte(first)))) + 1})
		time.AfterFunc(2*splitTimeout+splitTimeout/2, func() {
			progress.Record(&fsm.WrongGroup{Move: 1, Group: "east", Closed: fsm.AllSlots})
		})
		replies := r.nodes["w"].Do(context.Background(), calls([]string{"EVAL", "sleep 2s", "1", last}, []string{"RENAME", first, last}))
		if replies[0].Str != "OK" || replies[1].Str != "ERR no such key" {
			t.Errorf("%+v", replies)
		}
	})
}

// TestForwardedLargeRepliesMatchLocalOnes compares long replies over another node with those of the leader's node.
func TestForwardedLargeRepliesMatchLocalOnes(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "x")
		text, hash := r.keyIn("east", 0), r.keyIn("east", 1)
		r.nodes["e"].do("SET", text, strings.Repeat("0123456789", 500_000))
		args := []string{"HSET", hash}
		for i := range 30_000 {
			args = append(args, fmt.Sprint("field ", i), fmt.Sprint("value ", i))
		}
		r.nodes["e"].do(args...)
		all := calls([]string{"GET", text}, []string{"HGETALL", hash}, []string{"STRLEN", text}, []string{"GETRANGE", text, "10", "200000"})
		here, there := r.nodes["e"].Do(context.Background(), all), r.nodes["x"].Do(context.Background(), all)
		if !reflect.DeepEqual(here, there) {
			t.Error("the replies over another node differ")
		}
		if len(here[0].Str) != 5_000_000 || len(here[1].Elems) != 60_000 {
			t.Errorf("the replies have %d bytes and %d elements", len(here[0].Str), len(here[1].Elems))
		}
	})
}

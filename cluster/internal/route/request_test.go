package route

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/fsm"
	"phonond/redisproto/resp"
)

// The network loses replies and delivers requests late and twice. Increments must have no gaps or repeats, a
// retry must not be blocked by the lock that its own earlier attempt acquired, and a released lock must stay
// released.
//
//test:long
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
						t.Errorf("INCR number %d of %s = %+v", n+1, counter, v)
						return
					}
					if v := x.do("SET", lock, strconv.Itoa(n), "NX", "PX", "600000"); v.Str != "OK" {
						t.Errorf("SET NX on a free lock = %+v, want OK", v)
					}
					if v := x.do("SET", lock, "other", "NX"); v.Kind != resp.Nil {
						t.Errorf("SET NX on a held lock = %+v, want nil", v)
					}
					if v := x.do("DEL", lock); v.Int != 1 {
						t.Errorf("DEL of a held lock = %+v, want 1", v)
					}
				}
			})
		}
		clients.Wait()
		l.end(r)
		for i := range 6 {
			region := []string{"east", "west"}[i%2]
			if v := x.do("GET", r.keyIn(region, i)); v.Str != "25" {
				t.Errorf("counter %d = %+v, want 25", i, v)
			}
			if v := x.do("EXISTS", r.keyIn(region, 10+i)); v.Int != 0 {
				t.Errorf("lock %d reappeared after its release", i)
			}
		}
	})
}

// Many first requests fail together because the proposer id is unknown; only one of them may register it.
func TestConcurrentRequestsRegisterProposerOnce(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "x")
		r.net.Latency("e", "x", 2*time.Millisecond)
		before := r.nodes["e"].groups["east"].Status().Requests
		var wg sync.WaitGroup
		for range 100 {
			wg.Go(func() {
				if v := r.nodes["x"].do("INCR", r.keyIn("east", 0)); v.IsError() {
					t.Errorf("unexpected reply %+v", v)
				}
			})
		}
		wg.Wait()
		// Each request takes at most one rejected and one applied attempt, and the proposer registers once.
		if n := r.nodes["e"].groups["east"].Status().Requests - before; n > 100+1+100 || n < 101 {
			t.Errorf("100 first commands took %d requests, want 101 to 201", n)
		}
		before = r.nodes["e"].groups["east"].Status().Requests
		r.nodes["x"].do("INCR", r.keyIn("east", 0))
		if n := r.nodes["e"].groups["east"].Status().Requests - before; n != 1 {
			t.Errorf("the next command took %d requests, want 1", n)
		}
	})
}

// The group is recovered while a request is in flight to a leader from before the recovery. That leader's reply
// must not count as an acknowledgement.
func TestReplyFromLeaderBeforeRecoveryIsIgnored(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x := r.nodes["x"]
		increment := func() ([]resp.Value, error) { return x.Run(context.Background(), "east", calls([]string{"INCR", "n"})) }
		if replies, err := increment(); err != nil || replies[0].Int != 1 {
			t.Fatalf("INCR: unexpected result %+v, %v", replies, err)
		}
		const oneWay = 100 * time.Millisecond
		r.net.Delay("x", "e", oneWay)
		time.AfterFunc(oneWay/2, func() { x.generation.Store(1) })
		var e *Error
		if replies, err := increment(); !errors.As(err, &e) || !e.Maybe {
			t.Errorf("INCR: unexpected result %+v, %v", replies, err)
		}
	})
}

// toWest describes a migration of all keys from group east to group west.
type toWest struct{ *Table }

func (p toWest) Of(key []byte) (from, to string, slot int) {
	return p.Region(key), "west", 0
}

// Calls for migrating keys wait, and so do all later calls for those keys. New scripts and multi-group calls
// wait for all earlier calls.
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
		replies := x.Do(ctx, calls(
			[]string{"INCR", moves},
			[]string{"INCR", stays},
			[]string{"EVAL", "INCR KEYS[1]", "1", moves},
			[]string{"DBSIZE"},
			[]string{"INCR", moves},
		))
		for i, want := range []int64{1, 1, 2, 2, 3} {
			if replies[i].Int != want {
				t.Errorf("reply %d = %+v, want %d", i, replies[i], want)
			}
		}
		if took := time.Since(began); took < time.Second || took > 2*time.Second {
			t.Errorf("pipeline took %v, want 1s to 2s", took)
		}
	})
}

// The node learns that a key has migrated between two calls on it. If it sent the second to the new group at once, that
// would overtake the first, which the old group redirects.
func TestPipelineKeepsOrderWhenItsNodeLearnsOfAMigratedKey(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x, ctx, key := r.nodes["x"], context.Background(), r.keyIn("east", 0)
		if _, err := x.Run(ctx, "east", calls([]string{"MOVE.BEGIN", "1", "all to west"}, []string{"MOVE.CLOSE", "1", "1"})); err != nil {
			t.Fatal(err)
		}
		after, err := NewTable(1, ranges("west"), nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		table := Places{Before: r.table.Load(), After: after}.During(NewProgress(1))
		x.cfg.Table = new(atomic.Pointer[Table])
		x.cfg.Table.Store(table)
		scriptsOf(x.cfg).compile = func(string, string) resp.Value { // runs while the round is built
			table.Progress().Record(&fsm.WrongGroup{Move: 1, Group: "east", Closed: fsm.AllSlots})
			return resp.Err("ERR syntax")
		}
		replies := x.Do(ctx, calls([]string{"INCR", key}, []string{"EVAL", "?", "0"}, []string{"INCR", key}))
		if replies[0].Int != 1 || replies[2].Int != 2 {
			t.Errorf("the increments returned %d and %d, want 1 and 2", replies[0].Int, replies[2].Int)
		}
	})
}

// A script whose error reply looks like a wrong-group redirect must run only once, with a local or a remote
// leader.
func TestScriptErrorIsNotMistakenForRedirect(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		for i, via := range []string{"e", "x"} {
			n, key := r.nodes[via], r.keyIn("east", i)
			if v := n.do("EVAL", "pretend", "1", key); v.Str != "ELSEWHERE 1 a 1" {
				t.Errorf("unexpected reply %+v", v)
			}
			if v := n.do("GET", key); v.Str != "1" {
				t.Errorf("via %s: script ran %s times, want 1", via, v.Str)
			}
		}
	})
}

// A RENAME whose keys a migration has put into different groups gets its full timeout after a slow script.
func TestRenameOfMigratingKeysGetsFullTimeoutAfterSlowScript(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w")
		var places Places
		for region, table := range map[string]**Table{"east": &places.Before, "west": &places.After} {
			var err error
			*table, err = NewTable(1, ranges(region), nil, nil)
			if err != nil {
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
			t.Errorf("unexpected reply %+v", replies)
		}
	})
}

// TestForwardedLargeRepliesMatchLocalOnes covers replies that are large enough to be chunked.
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
			t.Error("forwarded replies differ from local ones")
		}
		if len(here[0].Str) != 5_000_000 || len(here[1].Elems) != 60_000 {
			t.Errorf("got %d bytes and %d elements, want 5000000 and 60000", len(here[0].Str), len(here[1].Elems))
		}
	})
}

func TestPipelineIsSplitBetweenScriptsAndExclusiveCommands(t *testing.T) {
	script := []string{"EVAL", "return 1", "0"}
	lock := []string{"LOCK.ACQUIRE", "k", "o", "1000"}
	set := []string{"SET", "k", "v"}
	for _, tc := range []struct {
		calls [][]string
		want  int
	}{
		{[][]string{script, set, script}, 3},
		{[][]string{lock, set, lock}, 3},
		{[][]string{set, script, set, lock, script}, 3},
		{[][]string{lock, script}, 1},
	} {
		if got := unmixedPrefix(calls(tc.calls...)); got != tc.want {
			t.Errorf("the first request of %q has %d calls, want %d", tc.calls, got, tc.want)
		}
	}
}

func TestSearchAfterWriteStaysOutOfTheLog(t *testing.T) {
	p := pipeline{calls: calls([]string{"SET", "k", "v"}, []string{"GET", "k"}, []string{"KEYS", "*"}, []string{"DEL", "k"})}
	for i, c := range p.calls {
		p.add("east", i, c)
	}
	if !slices.Equal(p.retry, []int{2, 3}) {
		t.Errorf("calls %v wait for the next round, want KEYS and DEL", p.retry)
	}
}

package scripts_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/status"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

func TestConcurrentScriptsShareLogEntries(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "0")
		entries, requests := n.Entries(), 0
		var all []<-chan grouptest.Result
		for range 200 {
			all = append(all, n.Evaluate(n.Request(grouptest.Call("EVAL", "INCR KEYS[1]", "1", "k"))))
			requests++
		}
		for i, done := range all {
			if out := <-done; out.Err != nil || out.Replies[0].Int != int64(i+1) {
				t.Fatalf("script %d = %+v, want its 1-based position", i, out)
			}
		}
		if used := n.Entries() - entries; used > 10 {
			t.Errorf("wrote %d entries for %d scripts, want at most 10", used, requests)
		}
		if n.Status().ScriptRetries != 0 {
			t.Errorf("%d scripts were retried, want 0", n.Status().ScriptRetries)
		}
		r.AwaitConvergence()
	})
}

func TestScriptThatChangesNothingWritesNoLogEntry(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "held")
		n.Eval("SET KEYS[1] mine NX", "k") // this first EVAL also caches the script for EVALSHA
		index, _ := n.Digest()
		for range 10 {
			if out := n.Eval("SET KEYS[1] mine NX", "k"); out.Err != nil || out.Replies[0].Kind != resp.Nil {
				t.Fatalf("SET NX in a script = %+v, want nil", out)
			}
		}
		if now, _ := n.Digest(); now != index {
			t.Errorf("wrote %d entries for scripts without effects, want 0", now-index)
		}
	})
}

func TestSlowScriptDoesNotBlockOtherWrites(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "1")
		slow := n.EvaluateAsOtherProposer(grouptest.Call("EVAL", "GET KEYS[1]\nsleep 500ms\nAPPEND KEYS[1] -$", "1", "k"))
		began := time.Now()
		for i := range 20 {
			n.Must("SET", "other", fmt.Sprint(i))
		}
		if took := time.Since(began); took > 200*time.Millisecond {
			t.Errorf("20 writes took %v during a slow script, want at most 200ms", took)
		}
		n.Must("SET", "k", "2") // conflicts with the script's read
		if out := <-slow; out.Err != nil || out.Replies[0].Int != 3 {
			t.Fatalf("slow script = %+v, want 3", out)
		}
		if v := n.Must("GET", "k"); v.Str != "2-2" {
			t.Errorf("GET k = %q, want 2-2", v.Str)
		}
		if n.Status().ScriptRetries != 1 {
			t.Errorf("script was retried %d times, want 1", n.Status().ScriptRetries)
		}
	})
}

// A request that arrives while the proposer waits for a script must get a later timestamp than the script.
// Otherwise a lock would expire earlier than its holder expects.
func TestRequestTimestampIsNotEarlierThanItsArrival(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "held", "1", "PX", "1000")
		held := n.NextDeadline()
		exclusive := grouptest.Call("LOCK.ACQUIRE", "lock", "me", "60000") // makes the log wait for the request
		scriptDone := n.Evaluate(n.Request(grouptest.Call("EVAL", "sleep 50ms\nSET KEYS[1] 1", "1", "k"), exclusive))
		time.Sleep(25 * time.Millisecond)
		now := n.LeaderClock()
		left := n.Propose(n.Request(grouptest.Call("PTTL", "held")))
		n.Must("SET", "short", "1", "PX", "100")
		if from := n.NextDeadline() - 100; from < now {
			t.Errorf("TTL started %d ms before its request arrived", now-from)
		}
		if out := <-left; out.Err != nil || out.Replies[0].Int > held-now {
			t.Errorf("PTTL = %+v, want at most %d", out, held-now)
		}
		if out := <-scriptDone; out.Err != nil {
			t.Error(out.Err)
		}
	})
}

// On a disk that is low on space, a script can be rejected only at its first write, never half way through.
func TestLowDiskSpaceRejectsScriptOnlyAtItsFirstWrite(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		s := grouptest.WithSpace(r)
		space := r.Configure
		r.Configure = func(cfg *group.Config) {
			space(cfg)
			cfg.Scripts.Engine = grouptest.LineScripts{}
		}
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "v")
		s.All(status.SpaceLow)
		if out := n.Eval("SET KEYS[1] w", "k"); out.Err != nil || !strings.HasPrefix(out.Replies[0].Str, "MISCONF") {
			t.Errorf("script starting with SET = %+v, want MISCONF", out)
		}
		if out := n.Eval("GETDEL KEYS[1]\nSET KEYS[1]-moved $", "k"); out.Err != nil || out.Replies[0].IsError() {
			t.Errorf("SET after a script's first write = %+v, want success", out)
		}
		if v, err := n.Get("k-moved"); err != nil || v.Str != "v" {
			t.Errorf("GET k-moved = %+v, %v; want v", v, err)
		}
	}, "a", "b", "c")
}

// An entry cannot reach a quorum, a key is due to expire, and a script waits for the entry in flight. The
// proposer must not spin meanwhile.
func TestProposerDoesNotSpinWhileScriptsWait(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "1")
		n.Must("SET", "short", "1", "PX", "50")
		for _, s := range r.Servers {
			if name := string(s.ID); name != n.Node {
				r.Disks[name].Stall()
			}
		}
		write := n.Propose(n.Request(grouptest.Call("INCR", "k")))
		synctest.Wait() // the write is in flight
		script := n.Evaluate(n.Request(grouptest.Call("EVAL", "INCR KEYS[1]", "1", "k")))
		time.Sleep(3 * grouptest.ClockLogInterval)
		for _, d := range r.Disks {
			d.Repair()
		}
		<-write
		<-script // wait for the script; its outcome does not matter
	})
}

func TestSlowScriptCompletesWhileItsKeysKeepChanging(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "0")
		slow := n.EvaluateAsOtherProposer(grouptest.Call("EVAL", "GET KEYS[1]\nsleep 100ms\nSET KEYS[1]-seen $", "1", "k"))
		for {
			select {
			case out := <-slow:
				if out.Err != nil {
					t.Fatal(out.Err)
				}
				if tries := n.Status().ScriptRetries; tries != grouptest.MaxConflicts {
					t.Errorf("the script was retried %d times, want %d", tries, grouptest.MaxConflicts)
				}
				return
			default:
				n.Must("INCR", "k")
				time.Sleep(time.Millisecond) // let virtual time advance
			}
		}
	})
}

func TestScriptInTransactionSeesEarlierWritesAndHonorsWatch(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "1")
		version := n.Machine().Version(0, []byte("k"))
		req := n.Request(grouptest.Call("INCR", "k"), grouptest.Call("EVAL", "GET KEYS[1]\nSET copy $", "1", "k"), grouptest.Call("GET", "copy"))
		req.Kind, req.Reads = oplog.Exec, []command.KeyVersion{{Key: []byte("k"), Version: version}}
		out := <-n.Evaluate(req)
		if out.Err != nil || len(out.Replies) != 3 || out.Replies[2].Str != "2" {
			t.Fatalf("EXEC = %+v, want 3 replies ending in 2", out)
		}
		again := n.Request(grouptest.Call("EVAL", "SET copy no", "0"))
		again.Kind, again.Reads = oplog.Exec, req.Reads
		if out := <-n.Evaluate(again); !errors.Is(out.Err, groupapi.ErrConflict) {
			t.Fatalf("EXEC after a watched key changed = %+v, want ErrConflict", out)
		}
		if v := n.Must("GET", "copy"); v.Str != "2" {
			t.Errorf("GET copy = %q, want 2", v.Str)
		}
	})
}

func TestSPopInScriptRemovesTheMemberItReturned(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		for i := range 50 {
			n.Must("SADD", "k", fmt.Sprint(i))
		}
		for range 50 {
			out := n.Eval("SPOP KEYS[1]\nRPUSH drawn $\nGETSET last -\nSET last $", "k")
			if out.Err != nil || out.Replies[0].IsError() {
				t.Fatalf("EVAL = %+v, want success", out)
			}
		}
		if left := n.Must("SCARD", "k").Int; left != 0 {
			t.Errorf("SCARD = %d, want 0", left)
		}
		drawn := n.Must("LRANGE", "drawn", "0", "-1").Elems
		seen := map[string]bool{}
		for _, v := range drawn {
			seen[v.Str] = true
		}
		if len(drawn) != 50 || len(seen) != 50 {
			t.Errorf("popped %d members, %d of them distinct; want 50 and 50", len(drawn), len(seen))
		}
		r.AwaitConvergence()
	})
}

func TestScriptRetriedOnNewLeaderRunsOnce(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		first := r.Leader()
		first.Must("SET", "k", "0")
		req := first.Request(grouptest.Call("EVAL", "INCR KEYS[1]", "1", "k"))
		if out := <-first.Evaluate(req); out.Err != nil {
			t.Fatal(out.Err)
		}
		r.Crash(first.Node)
		next := r.Leader()
		if out := <-next.Send(req, true); out.Err != nil || out.Replies[0].Int != 1 {
			t.Fatalf("retried script = %+v, want the first reply, 1", out)
		}
		if v := next.Must("GET", "k"); v.Str != "1" {
			t.Errorf("GET k = %s, want 1: the script must run once", v.Str)
		}
	})
}

func TestBlockedPopIsServedBetweenTwoScripts(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		w := n.WaitFor(1, "BLPOP", "k", "0")
		push := n.Evaluate(n.Request(grouptest.Call("EVAL", "RPUSH KEYS[1] a\nRPUSH KEYS[1] b", "1", "k")))
		pop := n.Evaluate(n.Request(grouptest.Call("EVAL", "LPOP KEYS[1]", "1", "k")))
		if out := <-push; out.Err != nil || out.Replies[0].Int != 2 {
			t.Fatalf("push script = %+v, want 2", out)
		}
		if out := <-pop; out.Err != nil || out.Replies[0].Str != "b" {
			t.Fatalf("pop script = %+v, want b", out)
		}
		w.Want(t, "a")
		if n.Status().ScriptRetries != 0 {
			t.Errorf("%d scripts were retried, want 0", n.Status().ScriptRetries)
		}
	})
}

func TestClosingGroupAbortsRunningScript(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "1")
		slow := n.EvaluateAsOtherProposer(grouptest.Call("EVAL", "SET KEYS[1] 2\nsleep 1h\nSET KEYS[1] 3", "1", "k"))
		time.Sleep(time.Second)
		began := time.Now()
		r.Crash(n.Node)
		if took := time.Since(began); took > time.Minute {
			t.Errorf("Close took %v, want at most 1m", took)
		}
		if out := <-slow; out.Err == nil {
			t.Errorf("aborted script = %+v, want an error", out)
		}
		if v := r.Leader().Must("GET", "k"); v.Str != "1" {
			t.Errorf("GET k = %q, want 1: an aborted script must have no effect", v.Str)
		}
	})
}

// The leadership is lost and regained while a slow script runs. The state that the script read may never have
// been committed.
func TestScriptResultIsDiscardedAfterLeadershipLoss(t *testing.T) {
	for _, text := range []string{"GET KEYS[1]\nsleep 20s", "GET KEYS[1]\nsleep 20s\nSET KEYS[1] late"} {
		grouptest.RunScripted(t, func(r *grouptest.Harness) {
			n := r.Leader()
			n.Must("SET", "k", "1")
			n.Eval(text[:12], "k")
			slow := n.EvaluateAsOtherProposer(grouptest.Call("EVAL", text, "1", "k"))
			time.Sleep(time.Second)
			term, _ := n.LeaderTerm()
			for now := term; now == term; now, _ = n.LeaderTerm() {
				r.Net.Isolate(n.Node)
				next := r.Leader(n.Node)
				next.Must("SET", "k", "2")
				r.Net.HealAll()
				r.Wait("the first leader to be re-elected", func() bool {
					if next := r.Leader(); next != n {
						next.TransferLeadership(context.Background(), n.Node)
						time.Sleep(200 * time.Millisecond)
						return false
					}
					return true
				})
			}
			if out := <-slow; !errors.Is(out.Err, groupapi.ErrNotLeader) {
				t.Errorf("script from a lost leadership = %+v, want ErrNotLeader", out)
			}
			if v := n.Must("GET", "k"); v.Str != "2" {
				t.Errorf("GET k = %q, want 2", v.Str)
			}
		})
	}
}

func TestScriptFlagsDecideWhatRunsAtMemoryLimit(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		var full atomic.Bool
		r.Configure = func(cfg *group.Config) { cfg.Scripts.Engine, cfg.MemoryFull = grouptest.LineScripts{}, full.Load }
		n := r.Open("v")
		r.Leader()
		n.Must("SET", "k", "v")
		full.Store(true)
		oom := resp.ErrNoMemory.Str
		for _, tt := range []struct{ text, want string }{
			{"SET KEYS[1] w", oom},
			{"GET KEYS[1]", "v"},
			{"DEL none\nSET KEYS[1] x", "OK"}, // after its first write (DEL), a script is not stopped at the memory limit
			{"#declared\nGET KEYS[1]", oom},
			{"#readonly\nGET KEYS[1]", "x"},
			{"#oom\nSET KEYS[1] y", "OK"},
		} {
			if out := n.Eval(tt.text, "k"); out.Err != nil || out.Replies[0].Str != tt.want {
				t.Errorf("%q: %+v, want %s", tt.text, out, tt.want)
			}
		}
		req := n.Request(grouptest.Call("SET", "k", "no"), grouptest.Call("EVAL", "GET KEYS[1]", "1", "k"))
		if out := <-n.Evaluate(req); !errors.Is(out.Err, groupapi.ErrNoMemory) {
			t.Errorf("SET next to a script at the memory limit = %+v, want ErrNoMemory", out)
		}
	}, "v")
}

// A script's effects are limited to 64 MiB, and its reply to 16 MiB.
func TestScriptExceedingSizeLimitIsRolledBack(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", strings.Repeat("x", 1<<20))
		long := strings.Repeat("GET KEYS[1]\nRPUSH other $\n", 65)
		for text, want := range map[string]string{
			long + "GET none": "ERR script wrote more than 64 MiB and was rolled back; split it into smaller scripts",
			"SET other x\nMGET" + strings.Repeat(" KEYS[1]", 17): "ERR the script's reply exceeds 16 MiB, so the script was rolled back; return less data",
		} {
			for _, kind := range []oplog.RequestKind{oplog.Run, oplog.Exec} {
				before := n.Must("INCR", "n").Int
				req := n.Request(grouptest.Call("EVAL", text, "1", "k"), grouptest.Call("INCR", "n"))
				req.Kind = kind
				out := <-n.Evaluate(req)
				if out.Err != nil || out.Replies[0].Str != want {
					t.Errorf("oversized script = %v, %.100s; want %s", out.Err, out.Replies[0].Str, want)
				}
				if last := out.Replies[1]; kind == oplog.Run && last.Kind != resp.None || kind == oplog.Exec && last.Int != before+1 {
					t.Errorf("call after the oversized script = %+v, want it executed only in a transaction", last)
				}
			}
			if left := n.Must("EXISTS", "other"); left.Int != 0 {
				t.Errorf("script that failed with %q was not rolled back", want)
			}
		}
		r.AwaitConvergence()
	})
}

// Pipelined scripts beyond the limit on total reply size get empty replies, so that the router resends them.
func TestPipelinedScriptsShareOneReplySizeLimit(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", strings.Repeat("x", 1<<20))
		req := n.Request()
		for range 20 {
			req.Calls = append(req.Calls, grouptest.Call("EVAL", "INCR n\nGET KEYS[1]", "1", "k"))
		}
		out := <-n.Evaluate(req)
		if out.Err != nil {
			t.Fatal(out.Err)
		}
		done := slices.IndexFunc(out.Replies, func(v resp.Value) bool { return v.Kind == resp.None })
		if done < 10 || n.Must("GET", "n").Str != fmt.Sprint(done) {
			t.Errorf("%d scripts got replies and %s ran, want the same number, at least 10", done, n.Must("GET", "n").Str)
		}
		r.AwaitConvergence()
	})
}

// A script reads another script's writes before they are in the log, although they may never be committed.
func TestScriptSucceedsAfterReadingUncommittedWriteOfAnotherScript(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "0")
		first := n.Evaluate(n.Request(grouptest.Call("EVAL", "INCR KEYS[1]", "1", "k")))
		second := n.EvaluateAsOtherProposer(grouptest.Call("EVAL", "sleep 50ms\nGET KEYS[1]", "1", "k"))
		if out := <-first; out.Err != nil {
			t.Fatal(out.Err)
		}
		n.Must("INCR", "k")
		if out := <-second; out.Err != nil || out.Replies[0].Str == "" {
			t.Fatalf("EVAL = %+v, want success", out)
		}
		r.AwaitConvergence()
	})
}

func TestPExpireLTInSlowScriptStillSetsTTL(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "v", "PX", "60000")
		slow := n.EvaluateAsOtherProposer(grouptest.Call("EVAL", "PEXPIRE KEYS[1] 59900 LT\nsleep 5s", "1", "k"))
		if out := <-slow; out.Err != nil {
			t.Fatal(out.Err)
		}
		if ttl := n.Must("PTTL", "k").Int; ttl < 59_000 {
			t.Errorf("PTTL = %d, want about the 59900 that the script set", ttl)
		}
	})
}

func TestScriptSucceedsAfterSwapDBInSameRequest(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "0")
		there := grouptest.Call("SET", "k", "there")
		there.DB = 1
		out := <-n.Evaluate(n.Request(there, grouptest.Call("SWAPDB", "0", "1"), grouptest.Call("GET", "k"),
			grouptest.Call("EVAL", "SET copy KEYS[1]", "1", "k")))
		if out.Err != nil || out.Replies[2].Str != "there" {
			t.Fatalf("request = %+v, want GET to see the swapped database", out)
		}
		if again := n.Status().ScriptRetries; again != 0 {
			t.Errorf("script was retried %d times, want 0", again)
		}
	})
}

// At the new level, the state machine could refuse a write that the script saw succeed.
func TestScriptRunsAgainAfterTheEntryThatRaisesTheLevel(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		var level, runs atomic.Int64
		level.Store(feature.Lowest)
		r.Configure = func(cfg *group.Config) {
			cfg.FeatureLevel = func() int { return int(level.Load()) }
			cfg.Scripts.Engine = grouptest.LineScripts{}
			cfg.Scripts.CheckLengths = func(*command.Spec, [][]byte) (errReply resp.Value) {
				runs.Add(1)
				return errReply
			}
		}
		n := r.Open("v")
		r.Leader()
		n.Must("SET", "other", "1")
		level.Store(feature.Lowest + 1)
		if out := n.Eval("INCR KEYS[1]", "k"); out.Err != nil || out.Replies[0].Int != 1 || runs.Load() != 2 {
			t.Errorf("the script got %+v after %d runs, want 1 after 2", out, runs.Load())
		}
		if got := n.Machine().Level(); got != feature.Lowest+1 {
			t.Errorf("the logged level is %d, want %d", got, feature.Lowest+1)
		}
	}, "v")
}

// A request cannot depend on the state version 0, which stands for no dependency.
func TestSlowScriptThatCountsKeysOfNewGroupSeesConcurrentWrite(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		slow := n.EvaluateAsOtherProposer(grouptest.Call("EVAL", "DBSIZE\nsleep 50ms\nSET mine 1\nDBSIZE", "0"))
		time.Sleep(2 * grouptest.SlowScript)
		n.Must("SET", "other", "1")
		before := n.Must("DBSIZE").Int
		if out := <-slow; out.Err != nil || before != 1 || out.Replies[0].Int != 2 {
			t.Errorf("DBSIZE = %d, and then the script = %+v; want 1 and 2", before, out)
		}
	})
}

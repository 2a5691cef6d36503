package group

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

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// lineScripts is a test script engine. Each line is a command or "sleep DURATION". KEYS[1] stands for the key,
// and $ for the previous reply. A script returns its last reply.
type lineScripts struct{}

func (lineScripts) Compile(_, text string) resp.Value {
	if text == "" {
		return resp.Err("ERR nothing to run")
	}
	return resp.Value{}
}

func (lineScripts) Flags(text string) scripts.Flags {
	return scripts.Flags{
		Declared: strings.HasPrefix(text, "#"), NoWrites: strings.HasPrefix(text, "#readonly"), AllowOOM: strings.HasPrefix(text, "#oom"),
	}
}

const killedReply = "ERR Script killed by user with SCRIPT KILL..."

// release is a placeholder text that the test engine treats as redis-py's lock release script.
const release = "release it if it is mine"

func (lineScripts) LockScript(_, text string) string {
	if text == release {
		return fsm.LockScripts()[1]
	}
	return ""
}

func (lineScripts) Function(string) (f scripts.Function, ok bool) { return f, false }
func (lineScripts) Refresh(done func())                           { done() }

func (lineScripts) run(ctx context.Context, _ string, call func([][]byte) resp.Value, _, text string, keys, argv [][]byte) (reply resp.Value) {
	if text == release {
		reply = call([][]byte{[]byte("GET"), keys[0]})
		switch {
		case reply.IsError():
			return reply
		case reply.Str != string(argv[0]):
			return resp.Int(0)
		}
		return call([][]byte{[]byte("DEL"), keys[0]})
	}
	for line := range strings.Lines(text) {
		var args [][]byte
		for word := range strings.FieldsSeq(line) {
			word = strings.NewReplacer("KEYS[1]", string(append(keys, nil)[0]), "$", reply.Str).Replace(word)
			args = append(args, []byte(word))
		}
		switch {
		case strings.HasPrefix(line, "#"):
		case string(args[0]) == "sleep":
			d, err := time.ParseDuration(string(args[1]))
			if err != nil {
				return resp.Err("ERR " + err.Error())
			}
			select {
			case <-time.After(d):
			case <-ctx.Done():
				return resp.Err("ERR " + context.Cause(ctx).Error())
			}
		default:
			reply = call(args)
			if reply.IsError() {
				return reply
			}
		}
	}
	return reply
}

func (l lineScripts) Run(ctx context.Context, user string, call func([][]byte) resp.Value, sha, text string, keys, argv [][]byte) (reply resp.Value, complete bool) {
	reply = l.run(ctx, user, call, sha, text, keys, argv)
	return reply, ctx.Err() == nil
}

// runScripted is [runGroup] with three voters that can run scripts.
func runScripted(t *testing.T, test func(r *harness)) {
	t.Helper()
	runGroup(t, func(r *harness) {
		r.config = func(cfg *Config) { cfg.Scripts.Engine = lineScripts{} }
		r.heartbeats = true
		r.openAll()
		test(r)
	}, "a", "b", "c")
}

// evaluate submits a request with scripts.
func (n *replica) evaluate(req oplog.Request) <-chan result {
	done := make(chan result, 2)
	n.scripts.Submit(req, false, sendTo(done))
	return done
}

// evaluateAsOtherProposer is like evaluate but uses a separate proposer ID, so that the replica's later
// requests do not acknowledge this one while it runs.
func (n *replica) evaluateAsOtherProposer(calls ...command.Call) <-chan result {
	n.harness.t.Helper()
	const proposerID = 1 << 40
	if out := <-n.submit(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: proposerID, Node: n.name}); out.err != nil {
		n.harness.t.Fatal(out.err)
	}
	return n.evaluate(oplog.Request{Kind: oplog.Run, ProposerID: proposerID, Seq: 1, Acked: 1, Calls: calls})
}

// eval runs a script with one key.
func (n *replica) eval(text, key string) result {
	return <-n.evaluate(n.request(call("EVAL", text, "1", key)))
}

func TestConcurrentScriptsShareLogEntries(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "0")
		entries, requests := n.Entries(), 0
		var all []<-chan result
		for range 200 {
			all = append(all, n.evaluate(n.request(call("EVAL", "INCR KEYS[1]", "1", "k"))))
			requests++
		}
		for i, done := range all {
			if out := <-done; out.err != nil || out.replies[0].Int != int64(i+1) {
				t.Fatalf("script %d = %+v, want its 1-based position", i, out)
			}
		}
		if used := n.Entries() - entries; used > 10 {
			t.Errorf("wrote %d entries for %d scripts, want at most 10", used, requests)
		}
		if n.Status().ScriptRetries != 0 {
			t.Errorf("%d scripts were retried, want 0", n.Status().ScriptRetries)
		}
		r.awaitConvergence()
	})
}

func TestScriptThatChangesNothingWritesNoLogEntry(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "held")
		n.eval("SET KEYS[1] mine NX", "k") // this first EVAL also caches the script for EVALSHA
		index, _ := n.Digest()
		for range 10 {
			if out := n.eval("SET KEYS[1] mine NX", "k"); out.err != nil || out.replies[0].Kind != resp.Nil {
				t.Fatalf("SET NX in a script = %+v, want nil", out)
			}
		}
		if now, _ := n.Digest(); now != index {
			t.Errorf("wrote %d entries for scripts without effects, want 0", now-index)
		}
	})
}

func TestSlowScriptDoesNotBlockOtherWrites(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "1")
		slow := n.evaluateAsOtherProposer(call("EVAL", "GET KEYS[1]\nsleep 500ms\nAPPEND KEYS[1] -$", "1", "k"))
		began := time.Now()
		for i := range 20 {
			n.must("SET", "other", fmt.Sprint(i))
		}
		if took := time.Since(began); took > 200*time.Millisecond {
			t.Errorf("20 writes took %v during a slow script, want at most 200ms", took)
		}
		n.must("SET", "k", "2") // conflicts with the script's read
		if out := <-slow; out.err != nil || out.replies[0].Int != 3 {
			t.Fatalf("slow script = %+v, want 3", out)
		}
		if v := n.must("GET", "k"); v.Str != "2-2" {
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
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "held", "1", "PX", "1000")
		held := n.state.NextDeadline()
		exclusive := call("LOCK.ACQUIRE", "lock", "me", "60000") // makes the log wait for the request
		scriptDone := n.evaluate(n.request(call("EVAL", "sleep 50ms\nSET KEYS[1] 1", "1", "k"), exclusive))
		time.Sleep(25 * time.Millisecond)
		now := n.lead.Current().Now()
		left := n.submit(n.request(call("PTTL", "held")))
		n.must("SET", "short", "1", "PX", "100")
		if from := n.state.NextDeadline() - 100; from < now {
			t.Errorf("TTL started %d ms before its request arrived", now-from)
		}
		if out := <-left; out.err != nil || out.replies[0].Int > held-now {
			t.Errorf("PTTL = %+v, want at most %d", out, held-now)
		}
		if out := <-scriptDone; out.err != nil {
			t.Error(out.err)
		}
	})
}

// On a disk that is low on space, a script can be rejected only at its first write, never half way through.
func TestLowDiskSpaceRejectsScriptOnlyAtItsFirstWrite(t *testing.T) {
	runGroup(t, func(r *harness) {
		s := withSpace(r)
		space := r.config
		r.config = func(cfg *Config) {
			space(cfg)
			cfg.Scripts.Engine = lineScripts{}
		}
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "v")
		s.all(status.SpaceLow)
		if out := n.eval("SET KEYS[1] w", "k"); out.err != nil || !strings.HasPrefix(out.replies[0].Str, "MISCONF") {
			t.Errorf("script starting with SET = %+v, want MISCONF", out)
		}
		if out := n.eval("GETDEL KEYS[1]\nSET KEYS[1]-moved $", "k"); out.err != nil || out.replies[0].IsError() {
			t.Errorf("SET after a script's first write = %+v, want success", out)
		}
		if v, err := n.get("k-moved"); err != nil || v.Str != "v" {
			t.Errorf("GET k-moved = %+v, %v; want v", v, err)
		}
	}, "a", "b", "c")
}

// An entry cannot reach a quorum, a key is due to expire, and a script waits for the entry in flight. The
// proposer must not spin meanwhile.
func TestProposerDoesNotSpinWhileScriptsWait(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "1")
		n.must("SET", "short", "1", "PX", "50")
		for _, s := range r.servers {
			if name := string(s.ID); name != n.name {
				r.disks[name].stall()
			}
		}
		write := n.submit(n.request(call("INCR", "k")))
		synctest.Wait() // the write is in flight
		script := n.evaluate(n.request(call("EVAL", "INCR KEYS[1]", "1", "k")))
		time.Sleep(3 * clockLogInterval)
		for _, d := range r.disks {
			d.repair()
		}
		<-write
		<-script // wait for the script; its outcome does not matter
	})
}

func TestSlowScriptCompletesWhileItsKeysKeepChanging(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "0")
		slow := n.evaluateAsOtherProposer(call("EVAL", "GET KEYS[1]\nsleep 100ms\nSET KEYS[1]-seen $", "1", "k"))
		for {
			select {
			case out := <-slow:
				if out.err != nil {
					t.Fatal(out.err)
				}
				if tries := n.Status().ScriptRetries; tries != maxConflicts {
					t.Errorf("the script was retried %d times, want %d", tries, maxConflicts)
				}
				return
			default:
				n.must("INCR", "k")
				time.Sleep(time.Millisecond) // let virtual time advance
			}
		}
	})
}

func TestScriptInTransactionSeesEarlierWritesAndHonorsWatch(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "1")
		version := n.machine().Version(0, []byte("k"))
		req := n.request(call("INCR", "k"), call("EVAL", "GET KEYS[1]\nSET copy $", "1", "k"), call("GET", "copy"))
		req.Kind, req.Reads = oplog.Exec, []command.KeyVersion{{Key: []byte("k"), Version: version}}
		out := <-n.evaluate(req)
		if out.err != nil || len(out.replies) != 3 || out.replies[2].Str != "2" {
			t.Fatalf("EXEC = %+v, want 3 replies ending in 2", out)
		}
		again := n.request(call("EVAL", "SET copy no", "0"))
		again.Kind, again.Reads = oplog.Exec, req.Reads
		if out := <-n.evaluate(again); !errors.Is(out.err, groupapi.ErrConflict) {
			t.Fatalf("EXEC after a watched key changed = %+v, want ErrConflict", out)
		}
		if v := n.must("GET", "copy"); v.Str != "2" {
			t.Errorf("GET copy = %q, want 2", v.Str)
		}
	})
}

func TestSPopInScriptRemovesTheMemberItReturned(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		for i := range 50 {
			n.must("SADD", "k", fmt.Sprint(i))
		}
		for range 50 {
			out := n.eval("SPOP KEYS[1]\nRPUSH drawn $\nGETSET last -\nSET last $", "k")
			if out.err != nil || out.replies[0].IsError() {
				t.Fatalf("EVAL = %+v, want success", out)
			}
		}
		if left := n.must("SCARD", "k").Int; left != 0 {
			t.Errorf("SCARD = %d, want 0", left)
		}
		drawn := n.must("LRANGE", "drawn", "0", "-1").Elems
		seen := map[string]bool{}
		for _, v := range drawn {
			seen[v.Str] = true
		}
		if len(drawn) != 50 || len(seen) != 50 {
			t.Errorf("popped %d members, %d of them distinct; want 50 and 50", len(drawn), len(seen))
		}
		r.awaitConvergence()
	})
}

func TestScriptRetriedOnNewLeaderRunsOnce(t *testing.T) {
	runScripted(t, func(r *harness) {
		first := r.leader()
		first.must("SET", "k", "0")
		req := first.request(call("EVAL", "INCR KEYS[1]", "1", "k"))
		if out := <-first.evaluate(req); out.err != nil {
			t.Fatal(out.err)
		}
		r.crash(first.name)
		next := r.leader()
		if out := <-next.send(req, true); out.err != nil || out.replies[0].Int != 1 {
			t.Fatalf("retried script = %+v, want the first reply, 1", out)
		}
		if v := next.must("GET", "k"); v.Str != "1" {
			t.Errorf("GET k = %s, want 1: the script must run once", v.Str)
		}
	})
}

func TestBlockedPopIsServedBetweenTwoScripts(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		w := n.waitFor(1, "BLPOP", "k", "0")
		push := n.evaluate(n.request(call("EVAL", "RPUSH KEYS[1] a\nRPUSH KEYS[1] b", "1", "k")))
		pop := n.evaluate(n.request(call("EVAL", "LPOP KEYS[1]", "1", "k")))
		if out := <-push; out.err != nil || out.replies[0].Int != 2 {
			t.Fatalf("push script = %+v, want 2", out)
		}
		if out := <-pop; out.err != nil || out.replies[0].Str != "b" {
			t.Fatalf("pop script = %+v, want b", out)
		}
		w.want(t, "a")
		if n.Status().ScriptRetries != 0 {
			t.Errorf("%d scripts were retried, want 0", n.Status().ScriptRetries)
		}
	})
}

func TestClosingGroupAbortsRunningScript(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "1")
		slow := n.evaluateAsOtherProposer(call("EVAL", "SET KEYS[1] 2\nsleep 1h\nSET KEYS[1] 3", "1", "k"))
		time.Sleep(time.Second)
		began := time.Now()
		r.crash(n.name)
		if took := time.Since(began); took > time.Minute {
			t.Errorf("Close took %v, want at most 1m", took)
		}
		if out := <-slow; out.err == nil {
			t.Errorf("aborted script = %+v, want an error", out)
		}
		if v := r.leader().must("GET", "k"); v.Str != "1" {
			t.Errorf("GET k = %q, want 1: an aborted script must have no effect", v.Str)
		}
	})
}

func TestKilledScriptHasNoEffect(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "1")
		if killed := n.scripts.Kill(); killed != 0 {
			t.Errorf("Kill = %d with no script running, want 0", killed)
		}
		for _, kind := range []oplog.RequestKind{oplog.Run, oplog.Exec} {
			req := n.request(call("INCR", "k"), call("EVAL", "SET KEYS[1] x\nsleep 1h\nSET KEYS[1] 3", "1", "k"), call("INCR", "k"))
			req.Kind = kind
			slow := n.evaluate(req)
			r.wait("the script to become killable", func() bool { return n.scripts.Kill() > 0 })
			out := <-slow
			if out.err != nil || out.replies[1].Str != killedReply {
				t.Fatalf("killed script = %+v, want the SCRIPT KILL error", out)
			}
			if last := out.replies[2]; kind == oplog.Run && last.Kind != resp.None || kind == oplog.Exec && last.Int != 4 {
				t.Errorf("call after the killed script = %+v, want it executed only in a transaction", last)
			}
		}
		if v := n.must("GET", "k"); v.Str != "4" {
			t.Errorf("GET k = %q, want 4", v.Str)
		}
		r.awaitConvergence()
	})
}

// The leadership is lost and regained while a slow script runs. The state that the script read may never have
// been committed.
func TestScriptResultIsDiscardedAfterLeadershipLoss(t *testing.T) {
	for _, text := range []string{"GET KEYS[1]\nsleep 20s", "GET KEYS[1]\nsleep 20s\nSET KEYS[1] late"} {
		runScripted(t, func(r *harness) {
			n := r.leader()
			n.must("SET", "k", "1")
			n.eval(text[:12], "k")
			slow := n.evaluateAsOtherProposer(call("EVAL", text, "1", "k"))
			time.Sleep(time.Second)
			lead := n.lead.Current()
			for n.lead.Current() == lead {
				r.net.Isolate(n.name)
				next := r.leader(n.name)
				next.must("SET", "k", "2")
				r.net.HealAll()
				r.wait("the first leader to be re-elected", func() bool {
					if next := r.leader(); next != n {
						next.TransferLeadership(context.Background(), n.name)
						time.Sleep(200 * time.Millisecond)
						return false
					}
					return true
				})
			}
			if out := <-slow; !errors.Is(out.err, groupapi.ErrNotLeader) {
				t.Errorf("script from a lost leadership = %+v, want ErrNotLeader", out)
			}
			if v := n.must("GET", "k"); v.Str != "2" {
				t.Errorf("GET k = %q, want 2", v.Str)
			}
		})
	}
}

// A node of an older release would stop on an unknown command in the log.
func TestScriptCannotCallNewCommandUntilAllNodesSupportIt(t *testing.T) {
	runGroup(t, func(r *harness) {
		var all atomic.Bool
		r.config = func(cfg *Config) {
			cfg.Scripts.Engine, cfg.Scripts.CheckFeatureLevel = lineScripts{}, func(int) (rejection resp.Value) {
				if !all.Load() {
					rejection = resp.ErrVersionGated
				}
				return rejection
			}
		}
		n := r.open("v")
		r.leader()
		n.must("SET", "other", "v") // a first write registers the proposer ID, which scripts require
		if out := n.eval("PFADD KEYS[1] a", "k"); out.err != nil || out.replies[0].Str != resp.ErrVersionGated.Str {
			t.Errorf("PFADD before all nodes support it = %+v, want a feature level error", out)
		}
		all.Store(true)
		if out := n.eval("PFADD KEYS[1] a", "k"); out.err != nil || out.replies[0].Int != 1 {
			t.Errorf("PFADD once all nodes support it = %+v, want 1", out)
		}
	}, "v")
}

func TestScriptFlagsDecideWhatRunsAtMemoryLimit(t *testing.T) {
	runGroup(t, func(r *harness) {
		var full atomic.Bool
		r.config = func(cfg *Config) { cfg.Scripts.Engine, cfg.MemoryFull = lineScripts{}, full.Load }
		n := r.open("v")
		r.leader()
		n.must("SET", "k", "v")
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
			if out := n.eval(tt.text, "k"); out.err != nil || out.replies[0].Str != tt.want {
				t.Errorf("%q: %+v, want %s", tt.text, out, tt.want)
			}
		}
		req := n.request(call("SET", "k", "no"), call("EVAL", "GET KEYS[1]", "1", "k"))
		if out := <-n.evaluate(req); !errors.Is(out.err, groupapi.ErrNoMemory) {
			t.Errorf("SET next to a script at the memory limit = %+v, want ErrNoMemory", out)
		}
	}, "v")
}

// A script's effects are limited to 64 MiB, and its reply to 16 MiB.
func TestScriptExceedingSizeLimitIsRolledBack(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", strings.Repeat("x", 1<<20))
		long := strings.Repeat("GET KEYS[1]\nRPUSH other $\n", 65)
		for text, want := range map[string]string{
			long + "GET none": "ERR script wrote more than 64 MiB and was rolled back; split it into smaller scripts",
			"SET other x\nMGET" + strings.Repeat(" KEYS[1]", 17): "ERR the script's reply exceeds 16 MiB, so the script was rolled back; return less data",
		} {
			for _, kind := range []oplog.RequestKind{oplog.Run, oplog.Exec} {
				before := n.must("INCR", "n").Int
				req := n.request(call("EVAL", text, "1", "k"), call("INCR", "n"))
				req.Kind = kind
				out := <-n.evaluate(req)
				if out.err != nil || out.replies[0].Str != want {
					t.Errorf("oversized script = %v, %.100s; want %s", out.err, out.replies[0].Str, want)
				}
				if last := out.replies[1]; kind == oplog.Run && last.Kind != resp.None || kind == oplog.Exec && last.Int != before+1 {
					t.Errorf("call after the oversized script = %+v, want it executed only in a transaction", last)
				}
			}
			if left := n.must("EXISTS", "other"); left.Int != 0 {
				t.Errorf("script that failed with %q was not rolled back", want)
			}
		}
		r.awaitConvergence()
	})
}

// Pipelined scripts beyond the limit on total reply size get empty replies, so that the router resends them.
func TestPipelinedScriptsShareOneReplySizeLimit(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", strings.Repeat("x", 1<<20))
		req := n.request()
		for range 20 {
			req.Calls = append(req.Calls, call("EVAL", "INCR n\nGET KEYS[1]", "1", "k"))
		}
		out := <-n.evaluate(req)
		if out.err != nil {
			t.Fatal(out.err)
		}
		done := slices.IndexFunc(out.replies, func(v resp.Value) bool { return v.Kind == resp.None })
		if done < 10 || n.must("GET", "n").Str != fmt.Sprint(done) {
			t.Errorf("%d scripts got replies and %s ran, want the same number, at least 10", done, n.must("GET", "n").Str)
		}
		r.awaitConvergence()
	})
}

// A script reads another script's writes before they are in the log, although they may never be committed.
func TestScriptSucceedsAfterReadingUncommittedWriteOfAnotherScript(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "0")
		first := n.evaluate(n.request(call("EVAL", "INCR KEYS[1]", "1", "k")))
		second := n.evaluateAsOtherProposer(call("EVAL", "sleep 50ms\nGET KEYS[1]", "1", "k"))
		if out := <-first; out.err != nil {
			t.Fatal(out.err)
		}
		n.must("INCR", "k")
		if out := <-second; out.err != nil || out.replies[0].Str == "" {
			t.Fatalf("EVAL = %+v, want success", out)
		}
		r.awaitConvergence()
	})
}

func TestPExpireLTInSlowScriptStillSetsTTL(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "v", "PX", "60000")
		slow := n.evaluateAsOtherProposer(call("EVAL", "PEXPIRE KEYS[1] 59900 LT\nsleep 5s", "1", "k"))
		if out := <-slow; out.err != nil {
			t.Fatal(out.err)
		}
		if ttl := n.must("PTTL", "k").Int; ttl < 59_000 {
			t.Errorf("PTTL = %d, want about the 59900 that the script set", ttl)
		}
	})
}

func TestScriptSucceedsAfterSwapDBInSameRequest(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "0")
		there := call("SET", "k", "there")
		there.DB = 1
		out := <-n.evaluate(n.request(there, call("SWAPDB", "0", "1"), call("GET", "k"), call("EVAL", "SET copy KEYS[1]", "1", "k")))
		if out.err != nil || out.replies[2].Str != "there" {
			t.Fatalf("request = %+v, want GET to see the swapped database", out)
		}
		if again := n.Status().ScriptRetries; again != 0 {
			t.Errorf("script was retried %d times, want 0", again)
		}
	})
}

// From feature level 7, HSET refuses the fields of jobs. A script must not be told that it has written one, unless it has.
func TestScriptIsAppliedAtTheFeatureLevelAtWhichItRan(t *testing.T) {
	const key, write = "phonon_r.completions", "SET other 2\nHSET KEYS[1] 1.dead x"
	for name, run := range map[string]func(n *replica, raise func()) result{
		"in the entry that raises the level": func(n *replica, raise func()) result {
			raise()
			return n.eval(write, key)
		},
		"in a later entry": func(n *replica, raise func()) result {
			slow := n.evaluateAsOtherProposer(call("EVAL", "sleep 500ms\n"+write, "1", key))
			time.Sleep(100 * time.Millisecond)
			raise()
			n.must("SET", "raises", "1")
			return <-slow
		},
	} {
		t.Run(name, func(t *testing.T) {
			runGroup(t, func(r *harness) {
				var level atomic.Int64
				level.Store(feature.Jobs)
				r.config = func(cfg *Config) {
					cfg.Scripts.Engine, cfg.Features.Level = lineScripts{}, func() int { return int(level.Load()) }
				}
				n := r.open("v")
				r.leader()
				n.must("SET", "other", "1")
				out := run(n, func() { level.Store(feature.Attempts) })
				if stored := n.must("HLEN", key).Int; out.err != nil || !out.replies[0].IsError() || stored != 0 {
					t.Errorf("the script got %+v, and %d fields are stored; want the refusal of level 7, and none", out, stored)
				}
			}, "v")
		})
	}
}

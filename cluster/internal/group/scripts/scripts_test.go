package scripts

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadertest"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// lines is an engine whose scripts have one command per line, and return the last reply or the first error. A script
// that starts with "#readonly" may not write.
type lines struct{ Engine }

func (lines) Compile(_, _ string) (ok resp.Value) { return ok }
func (lines) LockScript(_, _ string) string       { return "" }
func (lines) Flags(text string) Flags             { return Flags{NoWrites: strings.HasPrefix(text, "#readonly")} }

func (lines) Run(_ context.Context, _ string, call func([][]byte) resp.Value, _, text string, _, _ [][]byte) (reply resp.Value, _ bool) {
	for line := range strings.Lines(strings.TrimPrefix(text, "#readonly\n")) {
		reply = call(leadertest.Call(line).Args)
		if reply.IsError() {
			break
		}
	}
	return reply, true
}

// repeated is an engine that runs a script of one line many times, or until an error.
type repeated struct {
	lines
	times int
}

func (e repeated) Run(_ context.Context, _ string, call func([][]byte) resp.Value, _, text string, _, _ [][]byte) (reply resp.Value, _ bool) {
	args := leadertest.Call(text).Args
	for i := 0; i < e.times && !reply.IsError(); i++ {
		reply = call(args)
	}
	return reply, true
}

// rig is a runner whose proposer is the test.
type rig struct {
	*Runner
	*leadertest.Leader
	Queue
	seq     uint64
	backlog bool
}

func run(t *testing.T, test func(t *testing.T, r *rig)) {
	virtualtime.Test(t, func(t *testing.T) {
		r := &rig{Leader: leadertest.New(fsm.Config{})}
		r.Runner = NewRunner(Config{
			Host: Host{Engine: lines{}}, Table: leadertest.Table, State: &r.State, Lead: r.Lead, Admission: r.Admission, Queue: r,
			Tasks: &tasks.Tasks{Ctx: t.Context()}, Waiters: r,
			EntryBytes: proposer.MaxEntryBytes, SlowAfter: time.Second, MaxSlow: 1,
		})
		test(t, r)
	})
}

func (r *rig) Awaited([]command.Call) bool { return false }
func (r *rig) RequestEntry(backlog bool)   { r.backlog = backlog }
func (r *rig) Submit(*proposer.Proposal)   { panic("no script of these tests is built in") }

// request returns a new request with the given scripts.
func (r *rig) request(kind oplog.RequestKind, texts ...string) oplog.Request {
	r.seq++
	req := oplog.Request{Kind: kind, ProposerID: leadertest.Proposer, Seq: r.seq}
	for _, text := range texts {
		req.Calls = append(req.Calls, leadertest.Table.Call("EVAL", text, "0"))
	}
	return req
}

// submit submits an attempt of a request, and returns a channel for its answer.
func (r *rig) submit(req oplog.Request) chan answer.Answer {
	done := make(chan answer.Answer, 2)
	r.Runner.Submit(req, false, func(a answer.Answer) { done <- a })
	return done
}

// commit runs the next batch, applies its writes and answers its requests. It returns the writes.
func (r *rig) commit() []*proposer.Proposal {
	writes, reads := r.Take().Run(&proposer.NextEntry{Lead: r.Lead.Current(), Timestamp: r.Lead.Now(), Wall: time.Now().UnixMilli()})
	for _, p := range writes {
		p.Done(answer.Logged(r.Apply(p.Request)[0]))
	}
	for _, read := range reads {
		read.Finish(nil)
	}
	return writes
}

func (r *rig) eval(text string) resp.Value {
	done := r.submit(r.request(oplog.Run, text))
	r.commit()
	return (<-done).Replies()[0]
}

// gatedTable is a table in which every command needs the highest feature level.
type gatedTable struct{ fsm.Table }

func (t gatedTable) Lookup(args [][]byte) *command.Spec {
	spec := *t.Table.Lookup(args)
	spec.CallLevel = func([][]byte) int { return feature.Highest }
	return &spec
}

// A node of an older release would stop on an unknown command in the log.
func TestScriptCannotCallNewCommandUntilAllNodesSupportIt(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		level := feature.Highest - 1
		r.cfg.Table = gatedTable{r.cfg.Table}
		r.cfg.Host.CheckFeatureLevel = func(needed int) (errReply resp.Value) {
			if needed > level {
				return resp.ErrVersionGated
			}
			return errReply
		}
		if v := r.eval("INCR k"); v.Str != resp.ErrVersionGated.Str {
			t.Errorf("before all nodes support the command, the script got %+v, want a feature level error", v)
		}
		level = feature.Highest
		if v := r.eval("INCR k"); v.Int != 1 {
			t.Errorf("once all nodes support the command, the script got %+v, want 1", v)
		}
	})
}

func TestScriptRejectsForbiddenAndInvalidCommands(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Do("SET k v")
		for _, tt := range []struct{ text, want string }{
			{"NOSUCH", errScriptUnknown.Str},
			{"EVAL x 0", errScriptForbidden.Str},
			{"GET", errScriptArity.Str},
			{"KEYVERSION k", errScriptUnknown.Str},
			{"ASKING", errScriptUnknown.Str + ": this server has no ASKING,"},
			{"BGSAVE", errScriptForbidden.Str},
			{"SAVE now", errScriptArity.Str},
			{"SHUTDOWN", errScriptForbidden.Str},
			{"ACL WHOAMI", errScriptForbidden.Str},
			{"ACL HELP", errScriptUnknown.Str},
			{"CLUSTER RESET HARD", errScriptForbidden.Str},
			{"CLUSTER NODES", errScriptUnknown.Str},
			{"XREAD BLOCK 0 STREAMS s 0", "ERR XREAD command is not allowed with BLOCK option from scripts"},
			{"MODULE LIST", errScriptForbidden.Str},
			{"MULTI", errScriptForbidden.Str},
			{"MULTI x", errScriptArity.Str},
			{"CLIENT", errScriptArity.Str},
			{"CLIENT ID", errScriptForbidden.Str},
			{"SCRIPT DEBUG NO", errScriptForbidden.Str},
			{"SCRIPT DEBUG", errScriptArity.Str},
			{"client nosuch", errScriptUnknown.Str},
			{"CONFIG SET a", errScriptArity.Str},
			{"#readonly\nSET k w", errScriptReadOnly.Str},
			{"#readonly\nPUBLISH c m", errScriptReadOnly.Str},
			{"LPUSH k x", resp.ErrWrongType.Str},
			{"SELECT 99", resp.ErrDBIndex.Str},
		} {
			if got := r.eval(tt.text).Str; got != tt.want {
				t.Errorf("%q = %s, want %s", tt.text, got, tt.want)
			}
		}
		if reply := r.eval("SELECT 3\nSET k there"); reply.IsError() || r.Do("GET k").Str != "v" {
			t.Errorf("SET in database 3 = %+v, and database 0 has %+v; want OK and v", reply, r.Do("GET k"))
		}
	})
}

func TestAttemptsOfOneRequestShareOneRun(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		req := r.request(oplog.Run, "INCR k")
		first, second := r.submit(req), r.submit(req)
		r.commit()
		runs, _ := r.Runs()
		if a, b := (<-first).Replies()[0].Int, (<-second).Replies()[0].Int; a != 1 || b != 1 || runs != 1 || len(r.retries) != 0 {
			t.Errorf("replies %d and %d after %d runs, with %d requests left; want 1, 1, 1 and 0", a, b, runs, len(r.retries))
		}
	})
}

func TestExclusiveRequestIsBatchedAlone(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		for _, exclusive := range []bool{false, false, true, false} {
			req := r.request(oplog.Run, "INCR k")
			if exclusive {
				req.Calls = append(req.Calls, leadertest.Call("LOCK.ACQUIRE lock me 1000"))
			}
			r.submit(req)
		}
		for i, want := range []int{2, 1, 1} {
			r.backlog = false
			if len(r.commit()) != want || r.backlog != (i < 2) {
				t.Errorf("batch %d does not have %d requests, or wrongly reports backlog=%v", i, want, r.backlog)
			}
		}
	})
}

func TestClosedRunnerAnswersEveryRequest(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		taken := r.submit(r.request(oplog.Run, "GET k"))
		batch := r.Take().(*scriptBatch)
		queued := r.submit(r.request(oplog.Run, "GET k"))
		r.Close(groupapi.ErrStopped)
		r.putBack(batch.requests)
		for _, done := range []chan answer.Answer{taken, queued, r.submit(r.request(oplog.Run, "GET k"))} {
			if err := (<-done).Err(); err != groupapi.ErrStopped {
				t.Errorf("request = %v, want ErrStopped", err)
			}
		}
	})
}

// The manual guarantees that one script can delete 400,000 keys.
func TestOneScriptCanDelete400000Keys(t *testing.T) {
	if size := 400_000 * admission.ArgBytes(leadertest.Call("DEL session:1234567").Args); size > maxEffects {
		t.Errorf("effects take %d bytes, want at most %d", size, maxEffects)
	}
}

// Consecutive DELs of one script are merged in the log, but never with those of another script.
func TestConsecutiveDelsOfScriptAreMerged(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		text := ""
		for i := range 20 {
			r.Do(fmt.Sprintf("SET k%d v", i))
			text += fmt.Sprintf("DEL k%d\n", i)
		}
		r.Do("MSET first v last v")
		version := func() uint64 {
			defer r.State.RUnlock()
			return r.State.RLock().StateVersion()
		}
		before, done := version(), r.submit(r.request(oplog.Exec, "DEL first", text, "DEL last"))
		var keys []int
		for _, c := range r.commit()[0].Calls {
			if c.Spec.Name == "del" {
				keys = append(keys, len(c.Args)-1)
			}
		}
		if want := []int{1, maxMergedDelKeys, maxMergedDelKeys, 20 - 2*maxMergedDelKeys, 1}; !slices.Equal(keys, want) {
			t.Errorf("the logged DELs have %v keys, want %v", keys, want)
		}
		if a := <-done; a.Status() != fsm.Applied || version() != before+22 {
			t.Errorf("deleting 22 keys = %+v, and advanced the state version by %d", a, version()-before)
		}
	})
}

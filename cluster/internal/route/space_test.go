package route

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// Each call of the pipeline must get the reply that it would get alone, locally and forwarded.
func TestPipelineOnLowDiskSpaceRejectsOnlyCommandsThatAddData(t *testing.T) {
	for _, at := range []string{"e", "x"} {
		t.Run(at, func(t *testing.T) {
			bubble(t, func(r *harness) {
				r.start("e", "w", "x")
				a, b, c := r.keyIn("east", 0), r.keyIn("east", 1), r.keyIn("west", 0)
				n := r.nodes[at]
				for _, key := range []string{a, b, c} {
					n.do("SET", key, "v")
				}
				r.level.Store(uint32(status.SpaceLow))
				replies := n.Do(context.Background(), calls(
					[]string{"GET", a}, []string{"SET", a, "w"}, []string{"GET", a}, []string{"DEL", a}, []string{"GET", a},
					[]string{"EVALSHA", "c3f8721cbb97f72bc19e972846bd7aaf91901658", "1", b, "v"}, []string{"INCR", a}, []string{"DEL", b},
					[]string{"SET", c, "w"}, []string{"GETDEL", c}, []string{"DEL", a, c},
				))
				const permanent = "MISCONF"
				for i, want := range []string{"v", permanent, "v", "1", "", "NOSCRIPT", permanent, "1", permanent, "v", "0"} {
					v := replies[i]
					text := v.Str
					if v.Kind == resp.Integer {
						text = string(rune('0' + v.Int))
					}
					if want == "" && v.Kind != resp.Nil || !strings.HasPrefix(text, want) || v.IsError() != (want == permanent || want == "NOSCRIPT") {
						t.Errorf("reply %d = %+v, want %s", i, v, want)
					}
				}
				text := replies[1].Str
				if !strings.Contains(text, "group east") || !strings.Contains(text, "e (7 MiB free)") ||
					!strings.Contains(text, "not applied") {
					t.Errorf("error = %q, want it to name the group and node and say \"not applied\"", text)
				}
				r.level.Store(uint32(status.SpaceOK))
				n.do("MSET", b, "1", c, "2")
				r.level.Store(uint32(status.SpaceFull))
				for _, step := range [][]string{{"DEL", b, c}, {"SET", a, "x"}, {"MSET", a, "1", c, "2"}, {"FLUSHALL"}} {
					if v := n.do(step...); !strings.HasPrefix(v.Str, permanent) {
						t.Errorf("%v on a full disk = %+v, want MISCONF", step, v)
					}
				}
				if v := n.do("GET", a); v.Kind != resp.Nil {
					t.Errorf("GET on a full disk = %+v, want nil", v)
				}
				synctest.Wait() // without this, the leader's cached disk-full state could reject the next SET
				r.level.Store(uint32(status.SpaceOK))
				if v := n.do("SET", a, "x"); v.IsError() {
					t.Errorf("SET after space was freed = %+v, want OK", v)
				}
			})
		})
	}
}

// On a low disk, a long pipeline must finish without taking one request per call.
func TestLongPipelineOnLowDiskTakesTwoRequests(t *testing.T) {
	bubble(t, func(r *harness) {
		asked := 0
		low := errReply(&groupapi.NoSpaceError{Level: status.SpaceLow, Where: "e"})
		r.fakeNode("e", func(byte) ([]byte, bool) { asked++; return low, true })
		r.start("x")
		var all [][]string
		for range 100 {
			all = append(all, []string{"SET", r.keyIn("east", 0), "v"}, []string{"DEL", r.keyIn("east", 0)}, []string{"DEL", r.keyIn("east", 1)})
		}
		for i, v := range r.nodes["x"].Do(context.Background(), calls(all...)) {
			if !strings.HasPrefix(v.Str, "MISCONF ") {
				t.Errorf("reply %d = %+v, want MISCONF", i, v)
			}
		}
		if asked != 2 { // one request for the whole pipeline, and one for the DELs
			t.Errorf("pipeline took %d requests, want 2", asked)
		}
	})
}

// Built-in lock scripts are also admitted one by one, so a lock can be released while none can be acquired.
func TestLockReleaseScriptSucceedsOnLowDisk(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w")
		held, free := r.keyIn("east", 0), r.keyIn("east", 1)
		n := r.nodes["e"]
		const take, release = "SET KEYS[1] v", "DEL KEYS[1]"
		scriptsOf(n.cfg).lockScript = func(_, text string) string {
			for _, known := range fsm.LockScripts() {
				if text == take && strings.Contains(known, "setnx") || text == release && strings.Contains(known, "'del'") {
					return known
				}
			}
			return ""
		}
		for _, text := range []string{take, release, take} {
			if v := n.do("EVAL", text, "1", held, "v", "100000"); v.IsError() {
				t.Fatalf("EVAL %s = %+v, want success", text, v)
			}
		}
		r.level.Store(uint32(status.SpaceLow))
		todo := calls([]string{"EVAL", take, "1", free, "v", "100000"}, []string{"EVAL", release, "1", held, "v"})
		if known := n.withBuiltins(todo); known == nil || known[0].Spec.Name != fsm.EvalAs || known[1].Spec.Name != fsm.EvalAs {
			t.Fatal("scripts were not replaced by built-in ones")
		}
		if replies := n.Do(context.Background(), todo); !replies[0].IsError() || replies[1].Int != 1 {
			t.Errorf("replies = %+v, want the acquire rejected and the release applied", replies)
		}
	})
}

// Sending scripts one per request must not take quadratic time.
func TestScriptPipelineOnLowDiskTakesLinearWork(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w")
		n := r.nodes["e"]
		compiled := 0
		scriptsOf(n.cfg).compile = func(string, string) (errReply resp.Value) { compiled++; return errReply }
		r.level.Store(uint32(status.SpaceLow))
		var all [][]string
		for range 200 {
			all = append(all, []string{"EVAL", fsm.LockScripts()[0], "1", r.keyIn("east", 0), "v", "1000"})
		}
		for i, v := range n.Do(context.Background(), calls(all...)) {
			if !strings.HasPrefix(v.Str, "MISCONF ") {
				t.Errorf("reply %d = %+v, want MISCONF", i, v)
			}
		}
		if compiled > 4*len(all) {
			t.Errorf("%d scripts were compiled %d times, want at most 4 times each", len(all), compiled)
		}
	})
}

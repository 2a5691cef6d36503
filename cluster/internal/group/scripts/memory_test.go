package scripts

import (
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadertest"
	"phonond/cluster/internal/group/proposer"
	"phonond/fsm/errtext"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

const mib = 1 << 20

func setMiB(key string) string { return "SETRANGE " + key + " 1048575 x\n" }

func TestScriptThatOutgrowsTheMemoryIsRolledBackWhole(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Do("SET old 1")
		r.Capacity = groupapi.Capacity{Bytes: 2*mib + mib/2, Reserve: 1000, Groups: 1}
		if v := r.eval("DEL old\n" + setMiB("a") + setMiB("b") + setMiB("c")); !v.Is(resp.ErrNoMemory) {
			t.Errorf("a script that needs 3 MiB got %+v", v)
		}

		done := r.submit(r.request(oplog.Exec, "DEL old\n"+setMiB("a"), setMiB("b")+setMiB("c")))
		r.commit()
		if v := (<-done).Replies(); !v[0].Is(errtext.TransactionNoMemory) || !v[1].Is(errtext.TransactionNoMemory) {
			t.Errorf("a transaction whose scripts need 3 MiB got %+v", v)
		}
		if v := r.Do("EXISTS old a b c"); v.Int != 1 {
			t.Errorf("%d keys exist, want only the old one", v.Int)
		}
		if v := r.eval(setMiB("a") + setMiB("b")); v.IsError() || v.Kind == resp.None {
			t.Errorf("the refused scripts still hold their room: %+v", v)
		}
	})
}

func TestScriptHoldsItsRoomUntilItIsAnswered(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Capacity = groupapi.Capacity{Bytes: mib + mib/2, Reserve: 1000, Groups: 1}
		before := r.Admission.Allowance()
		r.submit(r.request(oplog.Run, setMiB("a")))
		inFlight, _ := r.Take().Run(&proposer.NextEntry{Lead: r.Lead.Current(), Timestamp: r.Lead.Now(), Wall: time.Now().UnixMilli()})
		if v := r.eval(setMiB("b")); v.Kind != resp.None {
			t.Errorf("a script beside one that fills the room got %+v, want it postponed", v)
		}

		proposer.Fail(inFlight, groupapi.ErrNotLeader)
		if after := r.Admission.Allowance(); after.Limit != before.Limit {
			t.Errorf("the limit is %d after the script has failed, want %d", after.Limit, before.Limit)
		}
	})
}

func TestScriptThatBeginsWithADeletionUsesTheReserve(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Capacity = groupapi.Capacity{Bytes: -1000, Reserve: mib + mib/2, Groups: 1}
		for _, tt := range []struct {
			text    string
			refused bool
		}{{"SET k v", true}, {"DEL job\n" + setMiB("a"), false}, {"DEL job\n" + setMiB("b"), true}, {"DEL a\n" + setMiB("b"), false}} {
			if v := r.eval(tt.text); v.Is(resp.ErrNoMemory) != tt.refused || v.Kind == resp.None {
				t.Errorf("%q on a full node got %+v", tt.text, v)
			}
		}
	})
}

func TestScriptsEffectsCountAgainstTheMemory(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Capacity = groupapi.Capacity{Bytes: 20 * mib, Reserve: 1000, Groups: 1}
		overwrite := "SET k " + strings.Repeat("x", 100<<10) + "\n"
		r.cfg.Host.Engine = repeated{times: 400}
		if v := r.eval(overwrite); !v.Is(resp.ErrNoMemory) {
			t.Errorf("40 MiB of writes to one key got %.100s", v.Str)
		}
	})
}

func TestScriptThatPublishesTooMuchIsRolledBack(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.cfg.Host.Engine = repeated{times: 1 << 30}
		for _, payload := range []string{"x", strings.Repeat("x", 100<<10)} {
			done := r.submit(r.request(oplog.Run, "PUBLISH c "+payload))
			for _, w := range r.commit() {
				if len(w.Calls) > 1 { // the one is SCRIPT LOAD
					t.Errorf("%d calls were logged", len(w.Calls))
				}
			}
			if v := (<-done).Replies()[0]; v.Str != "ERR "+errTooManyMessages.Error() {
				t.Errorf("a script that publishes for ever got %+v", v)
			}
		}
	})
}

func TestScriptsLargeReplyWaitsForAcknowledgements(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Do("SETRANGE big 9000000 x")
		const script = "INCR n\nGET big"
		if first, second := r.eval(script), r.eval(script); first.Kind != resp.Bulk || second.Kind != resp.None {
			t.Errorf("the replies have the kinds %d and %d, want a string and none", first.Kind, second.Kind)
		}
		if v := r.eval("INCR n"); v.Int != 2 {
			t.Errorf("a small script got %+v, want 2", v)
		}
	})
}

func TestPipelinedScriptThatFitsAloneIsSentAgain(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Capacity = groupapi.Capacity{Bytes: 200 * mib, Reserve: 1000, Groups: 1}
		var scripts []string
		for key := range strings.SplitSeq("abcdefghijkl", "") {
			scripts = append(scripts, "SETRANGE "+key+" 16000000 x")
		}
		done := r.submit(r.request(oplog.Run, scripts...))
		r.commit()
		if replies := (<-done).Replies(); slices.ContainsFunc(replies, resp.Value.IsError) || replies[len(replies)-1].Kind != resp.None {
			t.Errorf("got %+v, want successes, and no reply to the last script", replies)
		}
	})
}

func TestPostponedDelIsNotLoggedWithTheScriptBeforeIt(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.Capacity = groupapi.Capacity{Bytes: 20 * mib, Reserve: 1000, Groups: 1}
		r.Do("MSET a 1 b 1")
		req := r.request(oplog.Run, "DEL a")
		req.Calls = append(req.Calls, leadertest.Table.Call("DEL", "b", strings.Repeat("k", 30*mib)))
		done := r.submit(req)
		r.commit()
		if replies := (<-done).Replies(); replies[0].Int != 1 || replies[1].Kind != resp.None {
			t.Fatalf("got %+v, want 1 and no reply", replies)
		}
		if v := r.eval("EXISTS b"); v.Int != 1 {
			t.Error("the postponed DEL was applied")
		}
	})
}

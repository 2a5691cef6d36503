package fsm

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// next returns the harness's next request of the given kind, with one call per line.
func (r *harness) next(kind oplog.RequestKind, lines ...string) oplog.Request {
	r.seq++
	req := oplog.Request{Kind: kind, ProposerID: testProposer, Seq: r.seq}
	for _, line := range lines {
		req.Calls = append(req.Calls, callOf(0, strings.Fields(line)...))
	}
	return req
}

// formatOutcomes returns one string per request: its replies, or its status.
func formatOutcomes(outcomes []Outcome) (all []string) {
	for _, o := range outcomes {
		word := fmt.Sprint("status ", o.Status)
		if o.Status == Applied || o.Status == Duplicate {
			word = ""
			for _, v := range o.Replies {
				word += string(respcodec.AppendReply(nil, v, 3))
			}
			word = strings.Join(strings.Fields(word), " ")
		}
		all = append(all, word)
	}
	return all
}

func (r *harness) want(outcomes []Outcome, want ...string) {
	r.t.Helper()
	if got := formatOutcomes(outcomes); !reflect.DeepEqual(got, want) {
		r.t.Errorf("got %q, want %q", got, want)
	}
}

var stillWaiting = fmt.Sprint("status ", Waiting)

func TestExecFailsIfWatchedKeyChanged(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "k", "1")
	exec := r.next(oplog.Exec, "INCR k", "GET k")
	exec.Reads = []command.KeyVersion{{Key: []byte("k"), Version: r.m.Version(0, []byte("k"))}, {Key: []byte("none")}}
	r.want(r.apply(exec), ":2 $1 2")
	r.want(r.apply(exec), ":2 $1 2") // a duplicate is not executed again
	late := r.next(oplog.Exec, "INCR k")
	late.Reads = exec.Reads
	version := r.m.StateVersion()
	r.want(r.apply(late), fmt.Sprint("status ", Conflict))
	if r.m.StateVersion() != version {
		t.Error("aborted transaction changed the state")
	}
}

// A write that is applied after the transaction was sent, in the same entry or an earlier one, must abort the
// transaction, although its client has not seen that write.
func TestExecConflictsWithInFlightWrites(t *testing.T) {
	for _, tt := range []struct {
		name   string
		before []string // commands applied before the transaction is sent
		on     []string // commands in flight when the transaction is sent
	}{
		{"created earlier, deletion in flight", []string{"SET k v"}, []string{"DEL k"}},
		{"creation and deletion in flight", nil, []string{"SET k v", "DEL k"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newHarness(t)
			watched := r.watch("k")
			for _, line := range tt.before {
				r.do(strings.Fields(line)...)
			}
			onTheirWay, exec := r.next(oplog.Run, tt.on...), r.next(oplog.Exec, "INCR k")
			exec.Reads = []command.KeyVersion{watched}
			outcomes := r.apply(onTheirWay, exec)
			if outcomes[1].Status != Conflict {
				t.Errorf("got %q, want a conflict", formatOutcomes(outcomes))
			}
		})
	}
}

func TestExecLimitsReplySize(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "k", strings.Repeat("x", 1<<20))
	exec := r.next(oplog.Exec, "SET begun yes") // a transaction that has not written yet would fail as a whole
	for range 39 {
		exec.Calls = append(exec.Calls, callOf(0, "GET", "k"))
	}
	exec.Calls = append(exec.Calls, callOf(0, "SET", "done", "yes"))
	replies, size := r.apply(exec)[0].Replies, int64(0)
	for _, v := range replies {
		size += v.Size()
	}
	if size > maxExecReplyBytes+1<<20 || !equal(replies[39], errtext.ReplyDropped) || !equal(replies[40], resp.OK) {
		t.Errorf("replies take %d bytes and end with %s, %s; want a size error, then OK", size, show(replies[39]), show(replies[40]))
	}
}

func TestScriptEffectsConflictIfStateChanged(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "k", "1")
	effects := r.next(oplog.Effects, "SET k 2")
	effects.Replies = []resp.Value{resp.Str("found out")}
	effects.StateVersion = r.m.StateVersion()
	other := effects
	other.Seq, other.StateVersion = r.seq+1, effects.StateVersion+1
	r.seq++
	r.want(r.apply(other, effects), fmt.Sprint("status ", Conflict), "$9 found out")
	r.want(r.apply(effects), "$9 found out")
	if v := r.do("GET", "k"); v.Str != "2" {
		t.Errorf("GET k = %q, want 2", v.Str)
	}
}

func TestBlockedCallIsServedByLaterWriteInSameLogEntry(t *testing.T) {
	for _, tt := range []struct {
		name     string
		make     string
		requests []string // a kind (W: Wait, R: Run, X: Exec, E: Effects), then calls separated by ";"
		want     []string
	}{
		{
			name:     "element already present",
			make:     "RPUSH k a",
			requests: []string{"W BLPOP k 0"},
			want:     []string{"*2 $1 k $1 a"},
		},
		{name: "no element", requests: []string{"W BLPOP k 0"}, want: []string{stillWaiting}},
		{
			name:     "first come, first served",
			requests: []string{"W BLPOP k 0", "W BRPOP k 0", "W BLPOP k 0", "R RPUSH k a b"},
			want:     []string{"*2 $1 k $1 a", "*2 $1 k $1 b", stillWaiting, ":2"},
		},
		{
			name:     "served between pipelined calls",
			requests: []string{"W BLPOP k 0", "R RPUSH k a; LPOP k; RPUSH k b; LLEN k"},
			want:     []string{"*2 $1 k $1 a", ":1 _ :1 :1"},
		},
		{
			name:     "not within a transaction",
			requests: []string{"W BLPOP k 0", "X RPUSH k a; LPOP k; RPUSH k b; LLEN k"},
			want:     []string{"*2 $1 k $1 b", ":1 $1 a :1 :1"},
		},
		{
			name:     "not within effects",
			requests: []string{"W BLPOP k 0", "E RPUSH k a; LPOP k; RPUSH k b"},
			want:     []string{"*2 $1 k $1 b", ""},
		},
		{
			name:     "first non-empty key",
			requests: []string{"W BLPOP a b c 0", "X RPUSH c 3; RPUSH b 2"},
			want:     []string{"*2 $1 b $1 2", ":1 :1"},
		},
		{
			name:     "keys of other types are skipped",
			make:     "SET s v",
			requests: []string{"W BLPOP s k 0", "R ZADD k 1 m", "R DEL k; RPUSH k a"},
			want:     []string{"*2 $1 k $1 a", ":1", ":1 :1"},
		},
		{
			name:     "a sorted set",
			requests: []string{"W BZPOPMIN k 0", "W BZMPOP 0 2 j k MAX COUNT 2", "R ZADD k 1 a 2 b 3 c"},
			want:     []string{"*3 $1 k $1 a ,1", "*2 $1 k *2 *2 $1 c ,3 *2 $1 b ,2", ":3"},
		},
		{
			name:     "chain of moves",
			requests: []string{"W BLPOP c 0", "W BLMOVE b c LEFT LEFT 0", "W BRPOPLPUSH a b 0", "R RPUSH a x"},
			want:     []string{"*2 $1 c $1 x", "$1 x", "$1 x", ":1"},
		},
		{
			name:     "cycle of moves",
			requests: []string{"W BLMOVE a b LEFT LEFT 0", "W BLMOVE b a LEFT LEFT 0", "R RPUSH a x; LLEN a"},
			want:     []string{"$1 x", "$1 x", ":1 :1"},
		},
		{
			name:     "waiters after the push",
			requests: []string{"R RPUSH k a", "W BLPOP k 0", "W BLPOP k 0"},
			want:     []string{":1", "*2 $1 k $1 a", stillWaiting},
		},
		{
			name:     "another database",
			requests: []string{"W BLPOP k 0", "R MOVE k 1; SWAPDB 0 1"},
			want:     []string{stillWaiting, ":0 +OK"},
		},
		{
			name:     "destination is not a list",
			make:     "SET to v",
			requests: []string{"W BLMOVE k to LEFT LEFT 0", "R RPUSH k a; LLEN k"},
			want:     []string{"-WRONGTYPE Operation against a key holding the wrong kind of value", ":1 :1"},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newHarness(t)
			if tt.make != "" {
				r.line(tt.make)
			}
			var reqs []oplog.Request
			for _, text := range tt.requests {
				kind := map[string]oplog.RequestKind{"W": oplog.Wait, "R": oplog.Run, "X": oplog.Exec, "E": oplog.Effects}[text[:1]]
				reqs = append(reqs, r.next(kind, strings.Split(text[2:], "; ")...))
			}
			r.want(r.apply(reqs...), tt.want...)
			checkInvariants(t, r.m)
		})
	}
}

func TestBlockedCallIsServedOnce(t *testing.T) {
	r := newHarness(t)
	wait := r.next(oplog.Wait, "BLPOP k 0")
	push := r.next(oplog.Run, "RPUSH k a b")
	stranger := wait
	stranger.ProposerID++
	unknown := fmt.Sprint("status ", UnknownProposer)
	r.want(r.apply(stranger, wait), unknown, stillWaiting)
	r.want(r.apply(wait, push), "*2 $1 k $1 a", ":2")
	repeated := r.apply(wait)
	r.want(repeated, "*2 $1 k $1 a")
	if repeated[0].Status != Duplicate {
		t.Errorf("status = %d, want Duplicate", repeated[0].Status)
	}
	// The cached replies survive a snapshot.
	r.m = restored(t, r.m)
	r.want(r.apply(wait), "*2 $1 k $1 a")
	if _, known := r.m.CachedOutcome(testProposer, wait.Seq); !known {
		t.Error("reply is not cached after a snapshot restore")
	}
	// A later Wait request must acknowledge the earlier reply, even if it stays blocked itself.
	later := r.next(oplog.Wait, "BLPOP none 0")
	later.Done = []uint64{wait.Seq}
	r.want(r.apply(later), stillWaiting)
	if _, known := r.m.CachedOutcome(testProposer, wait.Seq); known {
		t.Error("reply is still cached after its acknowledgement")
	}
	if v := r.do("LLEN", "k"); v.Int != 1 {
		t.Errorf("LLEN k = %d, want 1", v.Int)
	}
}

func TestForkMatchesStateSeenByNextEntry(t *testing.T) {
	for _, ahead := range []int64{0, 1, 700, 40_000} {
		r := newHarness(t)
		for i := range 2 * maxExpiries {
			r.do("SET", fmt.Sprint("k", i), "v", "PX", "500")
		}
		r.clock += 600
		wall := testWall + r.clock + ahead
		f := r.m.Fork(r.clock, wall).(*machine)
		e := r.entry(r.next(oplog.Effects, "SET new v"))
		e.Wall = wall
		f.Try(callOf(0, "SET", "new", "v"))
		if _, err := r.m.Apply(r.m.Index()+1, 1, e); err != nil {
			t.Fatal(err)
		}
		if f.StateVersion() != r.m.StateVersion() || f.clock != r.m.clock || f.wall != r.m.wall {
			t.Errorf("fork and machine differ: versions %d and %d, clocks %d and %d, wall times %d and %d",
				f.StateVersion(), r.m.StateVersion(), f.clock, r.m.clock, f.wall, r.m.wall)
		}
	}
}

func TestScriptCacheEvictsOldestFirst(t *testing.T) {
	r := newHarness(t)
	big := strings.Repeat("x", maxScriptBytes/4)
	var shas []string
	for i := range 4 {
		text := fmt.Sprint(i, big)
		shas = append(shas, ScriptSHA([]byte(text)))
		r.do("SCRIPT", "LOAD", text)
		if i == 1 { // the eviction order must survive a snapshot
			r.m = restored(t, r.m)
		}
	}
	for i, sha := range shas {
		if _, known := r.m.Script([]byte(sha)); known != (i > 0) {
			t.Errorf("script %d cached = %v, want only the oldest evicted", i, known)
		}
	}
	r = newHarness(t)
	for i := range maxScripts + 3 {
		r.m.scripts.add(fmt.Sprintf("%040d", i), "x")
	}
	if n := r.m.scripts.len(); n != maxScripts || r.m.scripts.bySHA.Has([]byte(fmt.Sprintf("%040d", 2))) {
		t.Errorf("%d scripts are cached, want the newest maxScripts", n)
	}
}

func TestExecThatCannotReturnItsReadsDeletesNothing(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "k", strings.Repeat("x", 9<<20))
	replies := r.apply(r.next(oplog.Exec, "GET k", "GET k", "DEL k"))[0].Replies
	wantReply(t, resp.List(replies...), resp.List(errtext.RepliesTooLong, errtext.RepliesTooLong, errtext.RepliesTooLong))
	wantReply(t, r.do("EXISTS", "k"), resp.Int(1))
}

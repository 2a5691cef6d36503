package fsm

import (
	"fmt"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/oldlevel"
	"phonond/fsm/oplog"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// levelChanges lists entries whose result a feature level has changed. The tests of each area have further ones, mostly
// with names that begin with TestReplay.
var levelChanges = []struct {
	name          string
	level         int
	run           func(r *harness) resp.Value
	before, after resp.Value
}{
	{
		name: "SET has IFNE", level: oldlevel.Attempts,
		run:    func(r *harness) resp.Value { return r.line("SET k a IFNE b") },
		before: resp.ErrSyntax, after: resp.OK,
	},
	{
		name: "OBJECT IDLETIME fails", level: oldlevel.Attempts,
		run: func(r *harness) resp.Value {
			r.must("SET k v")
			return resp.Flag(r.run(callOf(0, "OBJECT", "IDLETIME", "k"))[0].IsError())
		},
		before: resp.Int(0), after: resp.Int(1),
	},
	{
		name: "a transaction that cannot return its reads deletes nothing", level: oldlevel.Attempts,
		run: func(r *harness) resp.Value {
			r.do("SET", "k", strings.Repeat("x", 9<<20))
			return r.apply(r.next(oplog.Exec, "GET k", "GET k", "DEL k"))[0].Replies[2]
		},
		before: resp.Int(1), after: errtext.RepliesTooLong,
	},
	{
		name: "SESSION.STOP replies with the incarnation", level: oldlevel.Attempts,
		run: func(r *harness) resp.Value {
			r.must(open, "SESSION.PART s@eu us")
			return resp.Str(brief(r.line(endSession)))
		},
		before: resp.Str("*3 :1 :0 $2 us"), after: resp.Str("*4 :1 :0 $2 us :#1"),
	},
	{
		name: "hash commands reject the fields of jobs", level: oldlevel.Attempts,
		run:    func(r *harness) resp.Value { return r.line("HSET phonon_doc.completions dead 1") },
		before: resp.Int(1), after: errtext.JobField,
	},
	{
		name: "closing an executor's session counts as an attempt", level: oldlevel.Attempts,
		run: func(r *harness) resp.Value {
			r.track("doc", "1", "NOCLAIM")
			r.claim("doc")
			r.endSession("x@eu", "")
			return r.do("REF.INSPECT", "doc").Elems[0].Field("attempts")
		},
		before: resp.Int(0), after: resp.Int(1),
	},
	{
		name: "a merge adds a timer to a node list that was full", level: oldlevel.Attempts,
		run: func(r *harness) resp.Value {
			joins := []string{open}
			for i := range maxHolders {
				joins = append(joins, fmt.Sprint("REF.ACQUIRE doc ", i, " SESSION s@eu"))
			}
			r.must(joins...)
			r.do("REF.TRACK", "doc", "0", "", "1", "MAXAGE", "100")
			return resp.Flag(r.m.NextDeadline() != 0)
		},
		before: resp.Int(0), after: resp.Int(1),
	},
	{
		name: "updates coalesce", level: oldlevel.Attempts,
		run: func(r *harness) resp.Value {
			r.coalesce("doc", "a")
			r.coalesce("doc", "b")
			return r.do("HEXISTS", "phonon_doc.completions", coalescingField)
		},
		before: resp.Int(0), after: resp.Int(1),
	},
	{
		name: "a head makes a resource an aggregator", level: oldlevel.Attempts,
		run: func(r *harness) resp.Value {
			r.must("SET doc.aggregator.head{doc} x")
			return resp.Flag(equal(r.line("REF.ACQUIRE doc me"), errtext.IsAggregator))
		},
		before: resp.Int(0), after: resp.Int(1),
	},
	{
		name: "a key in transit keeps its version when a grant expires", level: oldlevel.Attempts,
		run: func(r *harness) resp.Value {
			r.m.cfg.ParsePlan = migrationConfig().ParsePlan
			r.must("LOCK.ACQUIRE mine a 100 SHARED", "LOCK.ACQUIRE mine b 60000 SHARED")
			r.do("MOVE.BEGIN", "1", "m to us")
			r.must("MOVE.CLOSE 1 10")
			version := r.m.Version(0, []byte("mine"))
			r.idle(101)
			return resp.Flag(r.m.Version(0, []byte("mine")) == version)
		},
		before: resp.Int(0), after: resp.Int(1),
	},
	{
		name: "an expired reader's name does not stay a lock's value", level: oldlevel.Owners,
		run: func(r *harness) resp.Value {
			withReaders(r).idle(5001)
			return r.line("GET k")
		},
		before: resp.Str("a"), after: resp.Str("b"),
	},
	{
		name: "an expired reader's name does not pass IFEQ before it is swept", level: oldlevel.Owners,
		run: func(r *harness) resp.Value {
			withReaders(r).m.cfg.Expiries = 0
			r.idle(5001)
			return r.line("SET k a IFEQ a PX 1000")
		},
		before: resp.OK, after: resp.Null,
	},
	{
		name: "SWAPDB changes the stamp of a key that is not registered", level: oldlevel.Owners,
		run: func(r *harness) resp.Value {
			r.must("SET k v")
			watched := r.watch("k")
			r.must(TrimWatches+" 1", Watch+" other", TrimWatches+" 1", "SWAPDB 0 1", "SWAPDB 0 1")
			return resp.Flag(r.m.Unchanged(watched))
		},
		before: resp.Int(1), after: resp.Int(0),
	},
	{
		name: "an aggregator notices a lost part", level: oldlevel.Owners,
		run: func(r *harness) resp.Value {
			views := declareViews(r)
			views.from("", "1", "home 1 ann")
			r.must("DEL views.aggregator.sources{views}")
			return r.line("AGG.POSITION views log")
		},
		before: resp.Null, after: errtext.NoAggregator,
	},
	{
		name: "the dead letters of one call are not numbered in its order", level: oldlevel.Owners,
		run: func(r *harness) resp.Value {
			const keys = "abcdefgh"
			views, rows, order := declareViews(r), "", ""
			for key := range strings.SplitSeq(keys, "") {
				rows += key + " 9223372036854775807 ann " + key + " 1 ann "
			}
			views.add("", rows)
			_, payloads := views.deadLetters()
			for _, payload := range payloads {
				order += strings.TrimPrefix(payload, `{"key":"`)[:1]
			}
			return resp.List(resp.Int(len(order)), resp.Flag(order == keys))
		},
		before: resp.List(resp.Int(8), resp.Int(1)), after: resp.List(resp.Int(8), resp.Int(0)),
	},
	{
		name: "AGG.PEEK returns a whole page", level: feature.Deferrals,
		run: func(r *harness) resp.Value {
			rows := ""
			for i := range 500 {
				rows += fmt.Sprint(i, " 1 ann ")
			}
			declareViews(r).add("", rows)
			return resp.Int(len(r.must("AGG.PEEK views FIELDS 1 n").Elems) / 2)
		},
		before: resp.Int(100), after: resp.Int(500),
	},
	{
		name: "the head records a refused guard", level: feature.Deferrals,
		run: func(r *harness) resp.Value {
			views := &guardedViews{viewsHarness: declareViews(r), db: guardedTable{guard: 1 << 62}}
			views.add("", "home 5 ann")
			views.wantSettled("another cluster", 0)
			head := r.must("GET views.aggregator.head{views}").Str
			return resp.Flag(strings.Contains(head, fmt.Sprint(views.db.guard)))
		},
		before: resp.Int(0), after: resp.Int(1),
	},
}

func TestReplayKeepsTheMeaningOfEachLevel(t *testing.T) {
	for _, c := range levelChanges {
		for level, want := range map[int]resp.Value{c.level - 1: c.before, c.level: c.after, feature.Highest: c.after} {
			t.Run(fmt.Sprint(c.name, "/level ", level), func(t *testing.T) {
				wantReply(t, c.run(harnessAtLevel(t, level)), want)
			})
		}
	}
}

func TestReplayOfLockForceRevokesAnyStringAndAuditsItsValue(t *testing.T) {
	r := harnessAtLevel(t, unlogged)
	r.must("SET k secret")
	token := tok(r.m.LastToken())
	wantReply(t, r.do(lockRevoke, "k", token), errtext.NotLock)
	wantReply(t, r.do("LOCK.FORCE", "k", token), resp.Int(1))
	wantReply(t, r.do("LOCK.AUDIT").Elems[0].Field("owner"), resp.Str("secret"))
}

func TestReplayOfEarlierSessionCommands(t *testing.T) {
	for name, steps := range map[string][]any{
		"SESSION.END": {
			open, "+OK",
			"LOCK.ACQUIRE k me 0 SESSION s@eu", "*3 :#1 :-1 :1",
			"SESSION.PART s@eu us", "*5 :5000 $2 me $1 - $3 cli :#1",
			"SESSION.END s@eu -", "*1 $2 us",
			"SESSION.END s@eu -", ":0",
			"EXISTS k", ":0",
		},
		"SESSION.BIND and SESSION.BOUND": {
			"SESSION.PUT s@eu 5000 me - cli c1 200", "+OK",
			"SESSION.BIND s@eu c2", ":200",
			"SESSION.BIND s@eu c2", ":200",
			"SESSION.BOUND s@eu", "$2 c2",
			"SESSION.END s@eu gone c1", ":0",
			"SESSION.END s@eu gone c2", "*0",
			"SESSION.BIND s@eu c2", nosession,
			"SESSION.BOUND s@eu", nosession,
		},
		"SESSION.PUT that binds an open session": {
			"SESSION.PUT s@eu 5000 me - cli c1 200", "+OK",
			"SESSION.PUT s@eu 5000 me - cli c2 200", ":0",
			"SESSION.END s@eu gone c1", ":0",
			"SESSION.END s@eu gone c2", "*0",
		},
		"SESSION.PUT without a limit": {
			"SESSION.PUT s@us 5000 me - cli '' 0 7", "+OK",
			"LOCK.ACQUIRE k me 0 SESSION s@us", "*3 :#1 :-1 :1",
			"SESSION.PUT s@us 6000 me - cli '' 0 8", "+OK",
			"EXISTS k", ":0",
		},
	} {
		t.Run(name, func(t *testing.T) { harnessAtLevel(t, unlogged).runSteps(steps) })
	}
}

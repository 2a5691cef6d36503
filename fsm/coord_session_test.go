package fsm

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// tokens matches the fencing tokens of epoch 1, which brief abbreviates as #n.
var tokens = regexp.MustCompile(`\b2814749767\d{5}\b`)

// brief formats a reply in one line.
func brief(v resp.Value) string {
	text := strings.Join(strings.Fields(string(respcodec.AppendReply(nil, v, 3))), " ")
	return tokens.ReplaceAllStringFunc(text, func(s string) string {
		n, _ := strconv.ParseUint(s, 10, 64)
		return "#" + strconv.FormatUint(n-1<<48, 10)
	})
}

// runSteps runs a scenario. A step is a command followed by its expected reply, or a number of ms to advance
// the clock. #n stands for the machine's n-th token.
func (r *harness) runSteps(steps []any) {
	t := r.t.(*testing.T)
	t.Helper()
	r.checked = true
	number := regexp.MustCompile(`#\d+`)
	for i := 0; i < len(steps); i++ {
		ms, pass := steps[i].(int)
		if pass {
			r.clock += int64(ms)
			r.apply()
			continue
		}
		line := number.ReplaceAllStringFunc(steps[i].(string), func(s string) string {
			n, _ := strconv.ParseUint(s[1:], 10, 64)
			return tok(1<<48 + n)
		})
		i++
		args := strings.Fields(line)
		for j := range args {
			args[j] = strings.TrimPrefix(args[j], "''") // '' in a step stands for an empty string
		}
		if got, want := brief(r.from("cli", args...)), steps[i].(string); got != want {
			t.Fatalf("%s:\n got %s\nwant %s", line, got, want)
		}
		checkInvariants(t, r.m)
		if c := restored(t, r.m); c.Bytes() != r.m.Bytes() || c.SessionCount() != r.m.SessionCount() ||
			c.LastLockEvent() != r.m.LastLockEvent() {
			t.Fatalf("%s: machine differs after a snapshot restore", line)
		}
	}
}

const (
	nosession  = "-NOSESSION no such session, or it has expired or been closed; open a new one with SESSION.OPEN"
	open       = "SESSION.PUT s@eu 5000 me - cli - 0"
	openOther  = "SESSION.PUT o@eu 5000 you - cli - 0"
	endSession = "SESSION.STOP s@eu expired 1000"
	stopped    = "*2 :1 :0" // the session has ended, and no grants remain
	notStopped = "*2 :0 :0"
)

// endSession ends a session and releases its grants, uncleanly if there is a reason.
func (r *harness) endSession(id, reason string) {
	r.t.Helper()
	for left := r.do(SessionStop, id, reason, fmt.Sprint(DrainLimit)).Elems[1]; left.Int == 1; {
		left = r.do(SessionDrain, id, fmt.Sprint(DrainLimit))
	}
}

func TestSessionLifecycle(t *testing.T) {
	for _, tt := range []struct {
		name  string
		steps []any
	}{
		{"opened again", []any{
			open, "+OK",
			open, ":0",
			"SESSION.PUT s@eu 6000 me - - - 0",
			"-ERR a session with this ID is already open with a different TTL; pass the same TTL, or use another ID",
			"SESSION.ALIVE s@eu", "*2 :5000 :0",
			"SESSION.ALIVE o@eu", nosession,
			"SESSION.PUT s@eu 10 - - - - 0", "-ERR syntax error",
			"SESSION.PUT s 5000 - - - - 0", "-ERR syntax error",
			endSession, stopped,
			endSession, notStopped,
			"SESSION.ALIVE s@eu", nosession,
		}},
		{"end releases its locks", []any{
			open, "+OK",
			"LOCK.ACQUIRE k me 0 SESSION s@eu", "*3 :#1 :-1 :1",
			"LOCK.ACQUIRE l me 1000 SESSION s@eu", "*3 :#2 :1000 :1",
			"LOCK.ACQUIRE m me 1000", "*3 :#3 :1000 :1",
			"LOCK.ACQUIRE k you 10", "_",
			"GET k", "$2 me",
			endSession, stopped,
			"LOCK.CHECK k #1", ":0",
			"EXISTS k l m", ":1",
			"LOCK.ACQUIRE k you 10", "*3 :#4 :10 :1",
			"LOCK.ACQUIRE l me 0 SESSION s@eu", nosession,
			"LOCK.ACQUIRE l me 0", "-ERR invalid expire time: must be at least 1 ms, or 0 when acquiring with SESSION",
		}},
		{"other holders keep a shared lock", []any{
			open, "+OK",
			"LOCK.ACQUIRE k me 0 SHARED SESSION s@eu", "*3 :#1 :-1 :1",
			"LOCK.ACQUIRE k you 5000 SHARED", "*3 :#2 :5000 :1",
			"PTTL k", ":-1",
			endSession, stopped,
			"PTTL k", ":5000",
			"GET k", "$3 you",
			"LOCK.CHECK k #2", ":1",
		}},
		{"lock delay after expiry but not after close", []any{
			open, "+OK",
			openOther, "+OK",
			"LOCK.ACQUIRE k me 0 DELAY 300 SESSION s@eu", "*3 :#1 :-1 :1",
			"LOCK.ACQUIRE l you 0 DELAY 300 SESSION o@eu", "*3 :#2 :-1 :1",
			endSession, stopped,
			"SESSION.STOP o@eu '' 9", stopped,
			"LOCK.ACQUIRE l he 10", "*3 :#3 :10 :1",
			"LOCK.ACQUIRE k he 10", "_",
			301,
			"LOCK.ACQUIRE k he 10", "*3 :#4 :10 :1",
		}},
		{"owner names are scoped by session", []any{
			open, "+OK",
			openOther, "+OK",
			"LOCK.ACQUIRE k me 0 SESSION s@eu", "*3 :#1 :-1 :1",
			"LOCK.ACQUIRE k me 0 SESSION s@eu", "*3 :#1 :-1 :1",
			"LOCK.ACQUIRE k me 0 SESSION o@eu", "_",
			"LOCK.ACQUIRE k me 10", "_",
		}},
		{"lost grants are counted", []any{
			open, "+OK",
			"LOCK.ACQUIRE a me 100 SESSION s@eu", "*3 :#1 :100 :1",
			"LOCK.ACQUIRE b me 0 SESSION s@eu", "*3 :#2 :-1 :1",
			"LOCK.ACQUIRE c me 0 SESSION s@eu", "*3 :#3 :-1 :1",
			"LOCK.ACQUIRE d me 0 SESSION s@eu", "*3 :#4 :-1 :1",
			"SESSION.ALIVE s@eu", "*2 :5000 :0",
			101,
			"SESSION.ALIVE s@eu", "*2 :5000 :1",
			"LOCK.FORCE b #2 REASON stuck", ":1",
			"SESSION.ALIVE s@eu", "*2 :5000 :2",
			"DEL c", ":1",
			"SESSION.ALIVE s@eu", "*2 :5000 :3",
			"LOCK.RELEASE d #4", ":0",
			"SESSION.ALIVE s@eu", "*2 :5000 :3",
			"LOCK.ACQUIRE e me 0 SESSION s@eu", "*3 :#5 :-1 :1",
			"SWAPDB 0 1", "+OK",
			"SESSION.ALIVE s@eu", "*2 :5000 :3",
			"FLUSHALL", "+OK",
			"SESSION.ALIVE s@eu", "*2 :5000 :4",
			endSession, stopped,
		}},
		{"an audit trail", []any{
			"LOCK.ACQUIRE k me 100", "*3 :#1 :100 :1",
			"LOCK.FORCE k #1 REASON stuck", ":1",
			"LOCK.AUDIT",
			"*1 %8 $7 time-ms :1700000001000 $3 key $1 k $2 db :0 $5 owner $2 me $5 token $15 #1 " +
				"$6 holder $3 cli $6 reason $5 stuck $6 client $3 cli",
			"LOCK.AUDIT COUNT 0", "*0",
			"LOCK.FORCE k #1 REASON", "-ERR syntax error",
			"LOCK.AUDIT COUNT x", "-ERR value is not an integer or out of range",
		}},
		{"sub-sessions", []any{
			open, "+OK",
			"SESSION.PART s@eu us", "*5 :5000 $2 me $1 - $3 cli :#1",
			"SESSION.PART s@eu us", "_",
			"SESSION.ALIVE s@eu", "*3 :5000 :0 *2 $2 us :0",
			"SESSION.PART s@eu us 7", nosession,
			"SESSION.PART s@eu us #1", ":1",
			"SESSION.PART s@eu us", ":1",
			"SESSION.ALIVE s@eu", "*3 :5000 :0 *2 $2 us :1",
			"SESSION.PART s@eu as", "*5 :5000 $2 me $1 - $3 cli :#1",
			30_000,
			"SESSION.PART s@eu as", "*5 :5000 $2 me $1 - $3 cli :#1",
			"SESSION.PART o@eu as", nosession,
		}},
		{"bound to a connection", []any{
			"SESSION.CREATE s@eu 5000 me - cli c1 200 app", "*1 :#1",
			"SESSION.REBIND s@eu #1 c1 c2 200", ":200",
			"SESSION.STOP s@eu gone 9 c1", notStopped,
			"SESSION.STOP s@eu gone 9 c2", stopped,
			"SESSION.REBIND s@eu #1 c2 c3 200", nosession,
		}},
		{"sub-session of an earlier incarnation", []any{
			"SESSION.PUT s@us 5000 me - cli '' 0 7 9", "+OK",
			"LOCK.ACQUIRE k me 0 SESSION s@us", "*3 :#1 :-1 :1",
			"SESSION.PUT s@us 5000 me - cli '' 0 7 9", ":0",
			"LOCK.CHECK k #1", ":1",
			"SESSION.PUT s@us 6000 me - cli '' 0 8 9", "+OK",
			"EXISTS k", ":0",
			"SESSION.ALIVE s@us", "*2 :6000 :0",
			"LOCK.ACQUIRE k me 0 SESSION s@us", "*3 :#2 :-1 :1",
			"SESSION.PUT s@us 5000 me - cli '' 0 7 9", nosession,
			"LOCK.CHECK k #2", ":1", // a delayed call for the earlier session with this id has no effect
		}},
	} {
		t.Run(tt.name, func(t *testing.T) { newHarness(t).runSteps(tt.steps) })
	}
}

// A session must get one event for each grant that another client takes away, and one for its own end.
func TestSessionGetsEventForEachLostGrant(t *testing.T) {
	r := newHarness(t).subscribe(EventSession)
	r.do(strings.Fields(open)...)
	for _, key := range []string{"a", "b", "c"} {
		r.do("LOCK.ACQUIRE", key, "me", "0", "SESSION", "s@eu")
	}
	token := tok(1<<48 + 1)
	for _, tt := range []struct{ command, want string }{
		{"LOCK.FORCE a " + token, `0 lost "s@eu"`},
		{"LOCK.FORCE a " + token, ""},
		{"SET plain v", ""},
		{"DEL b", `0 lost "s@eu"`},
		{"LOCK.RELEASE c " + tok(1<<48+3), ""},
		{endSession, `0 ended "s@eu"`},
	} {
		if got := r.events(strings.Fields(tt.command)...); got != tt.want {
			t.Errorf("%s: events %q, want %q", tt.command, got, tt.want)
		}
	}
}

// More locks expire than one entry can remove. If another owner acquires a lock that is expired but not yet
// removed, the previous holder's session must still count the loss.
func TestMassLockExpiryCountsEveryLossInItsSession(t *testing.T) {
	r := newHarness(t)
	r.do("SESSION.PUT", "s@eu", "5000", "", "", "", "", "0")
	const locks = maxExpiries + 10
	for i := range locks {
		r.do("LOCK.ACQUIRE", fmt.Sprintf("k%04d", i), "me", fmt.Sprint(locks-i), "SESSION", "s@eu")
	}
	r.clock += 1000
	if v := r.run(callOf(0, "LOCK.ACQUIRE", "k0000", "you", "60000"))[0]; v.Kind != resp.Array {
		t.Fatalf("acquiring an expired lock = %s, want a grant", show(v))
	}
	r.apply()
	wantReply(t, r.do("SESSION.ALIVE", "s@eu"), resp.List(resp.Int(5000), resp.Int(locks)))
}

// SESSION.ALL must return sessions in bounded pages, and omit sub-sessions.
func TestSessionAllPaginatesAndOmitsSubSessions(t *testing.T) {
	r := newHarness(t)
	const sessions = 2*sessionPageSize + 10
	for i := range sessions {
		r.do("SESSION.PUT", fmt.Sprintf("s%d@eu", i), "5000", "", "", "", "", "0")
		r.do("SESSION.PUT", fmt.Sprintf("s%d@us", i), "5000", "", "", "", "", "0", "1")
	}
	seen := map[string]bool{}
	for cursor := "0"; ; {
		v := r.do("SESSION.ALL", cursor)
		if len(v.Elems) > sessionPageSize+1 {
			t.Fatalf("page has %d sessions, want at most sessionPageSize", len(v.Elems)-1)
		}
		for _, s := range v.Elems[1:] {
			seen[s.Elems[1].Str] = true
		}
		cursor = v.Elems[0].Str
		if cursor == "0" {
			break
		}
	}
	if len(seen) != sessions || !seen["s0@eu"] {
		t.Errorf("listed %d sessions, want %d", len(seen), sessions)
	}
}

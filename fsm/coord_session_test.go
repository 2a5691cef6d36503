package fsm

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"phonond/fsm/errtext"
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
func runSteps(t *testing.T, steps []any) {
	t.Helper()
	r := newHarness(t)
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
		if c := restored(t, r.m); c.Bytes() != r.m.Bytes() || c.SessionCount() != r.m.SessionCount() || c.LastLockEvent() != r.m.LastLockEvent() {
			t.Fatalf("%s: machine differs after a snapshot restore", line)
		}
	}
}

const (
	nosession  = "-NOSESSION no such session, or it has expired or been closed; open a new one with SESSION.OPEN"
	open       = "SESSION.PUT s@eu 5000 me - cli - 0"
	openOther  = "SESSION.PUT o@eu 5000 you - cli - 0"
	endSession = "SESSION.END s@eu expired"
)

func TestSessionLifecycle(t *testing.T) {
	for _, tt := range []struct {
		name  string
		steps []any
	}{
		{"opened again", []any{
			open, "+OK", open, ":0", "SESSION.PUT s@eu 6000 me - - - 0", "-ERR a session with this ID is already open with a different TTL; pass the same TTL, or use another ID",
			"SESSION.ALIVE s@eu", "*2 :5000 :0", "SESSION.ALIVE o@eu", nosession, "SESSION.PUT s@eu 10 - - - - 0", "-ERR syntax error", "SESSION.PUT s 5000 - - - - 0", "-ERR syntax error",
			"SESSION.END s@eu -", "*0", "SESSION.END s@eu -", ":0", "SESSION.ALIVE s@eu", nosession,
		}},
		{"end releases its locks", []any{
			open, "+OK", "LOCK.ACQUIRE k me 0 SESSION s@eu", "*3 :#1 :-1 :1", "LOCK.ACQUIRE l me 1000 SESSION s@eu", "*3 :#2 :1000 :1", "LOCK.ACQUIRE m me 1000", "*3 :#3 :1000 :1",
			"LOCK.ACQUIRE k you 10", "_", "GET k", "$2 me", endSession, "*0", "LOCK.CHECK k #1", ":0", "EXISTS k l m", ":1", "LOCK.ACQUIRE k you 10", "*3 :#4 :10 :1",
			"LOCK.ACQUIRE l me 0 SESSION s@eu", nosession, "LOCK.ACQUIRE l me 0", "-ERR invalid expire time: must be at least 1 ms, or 0 when acquiring with SESSION",
		}},
		{"other holders keep a shared lock", []any{
			open, "+OK", "LOCK.ACQUIRE k me 0 SHARED SESSION s@eu", "*3 :#1 :-1 :1", "LOCK.ACQUIRE k you 5000 SHARED", "*3 :#2 :5000 :1", "PTTL k", ":-1",
			endSession, "*0", "PTTL k", ":5000", "GET k", "$3 you", "LOCK.CHECK k #2", ":1",
		}},
		{"lock delay after expiry but not after close", []any{
			open, "+OK", openOther, "+OK", "LOCK.ACQUIRE k me 0 DELAY 300 SESSION s@eu", "*3 :#1 :-1 :1", "LOCK.ACQUIRE l you 0 DELAY 300 SESSION o@eu", "*3 :#2 :-1 :1",
			endSession, "*0", "SESSION.END o@eu ''", "*0", "LOCK.ACQUIRE l he 10", "*3 :#3 :10 :1", "LOCK.ACQUIRE k he 10", "_", 301, "LOCK.ACQUIRE k he 10", "*3 :#4 :10 :1",
		}},
		{"owner names are scoped by session", []any{
			open, "+OK", openOther, "+OK", "LOCK.ACQUIRE k me 0 SESSION s@eu", "*3 :#1 :-1 :1", "LOCK.ACQUIRE k me 0 SESSION s@eu", "*3 :#1 :-1 :1", "LOCK.ACQUIRE k me 0 SESSION o@eu", "_", "LOCK.ACQUIRE k me 10", "_",
		}},
		{"lost grants are counted", []any{
			open, "+OK", "LOCK.ACQUIRE a me 100 SESSION s@eu", "*3 :#1 :100 :1", "LOCK.ACQUIRE b me 0 SESSION s@eu", "*3 :#2 :-1 :1", "LOCK.ACQUIRE c me 0 SESSION s@eu", "*3 :#3 :-1 :1", "LOCK.ACQUIRE d me 0 SESSION s@eu", "*3 :#4 :-1 :1",
			"SESSION.ALIVE s@eu", "*2 :5000 :0", 101, "SESSION.ALIVE s@eu", "*2 :5000 :1", "LOCK.FORCE b #2 REASON stuck", ":1", "SESSION.ALIVE s@eu", "*2 :5000 :2",
			"DEL c", ":1", "SESSION.ALIVE s@eu", "*2 :5000 :3", "LOCK.RELEASE d #4", ":0", "SESSION.ALIVE s@eu", "*2 :5000 :3", "LOCK.ACQUIRE e me 0 SESSION s@eu", "*3 :#5 :-1 :1",
			"SWAPDB 0 1", "+OK", "SESSION.ALIVE s@eu", "*2 :5000 :3", "FLUSHALL", "+OK", "SESSION.ALIVE s@eu", "*2 :5000 :4", endSession, "*0",
		}},
		{"an audit trail", []any{
			"LOCK.ACQUIRE k me 100", "*3 :#1 :100 :1", "LOCK.FORCE k #1 REASON stuck", ":1",
			"LOCK.AUDIT", "*1 %8 $7 time-ms :1700000001000 $3 key $1 k $2 db :0 $5 owner $2 me $5 token $15 #1 $6 holder $3 cli $6 reason $5 stuck $6 client $3 cli", "LOCK.AUDIT COUNT 0", "*0",
			"LOCK.FORCE k #1 REASON", "-ERR syntax error", "LOCK.AUDIT COUNT x", "-ERR value is not an integer or out of range",
		}},
		{"sub-sessions", []any{
			open, "+OK", "SESSION.PART s@eu us", "*5 :5000 $2 me $1 - $3 cli :#1", "SESSION.PART s@eu us", "_", "SESSION.ALIVE s@eu", "*3 :5000 :0 *2 $2 us :0",
			"SESSION.PART s@eu us 7", nosession, "SESSION.PART s@eu us #1", ":1", "SESSION.PART s@eu us", ":1", "SESSION.ALIVE s@eu", "*3 :5000 :0 *2 $2 us :1", "SESSION.PART s@eu as", "*5 :5000 $2 me $1 - $3 cli :#1",
			30_000, "SESSION.PART s@eu as", "*5 :5000 $2 me $1 - $3 cli :#1", "SESSION.PART o@eu as", nosession,
		}},
		{"bound to a connection", []any{
			"SESSION.PUT s@eu 5000 me - cli c1 200", "+OK", "SESSION.BIND s@eu c2", ":200", "SESSION.BIND s@eu c2", ":200", "SESSION.END s@eu gone c1", ":0", "SESSION.END s@eu gone c2", "*0", "SESSION.BIND s@eu c2", nosession,
			"SESSION.PUT s@eu 5000 me - cli c1 200", "+OK", "SESSION.PUT s@eu 5000 me - cli c2 200", ":0", "SESSION.END s@eu gone c1", ":0", "SESSION.END s@eu gone c2", "*0",
		}},
		{"sub-session of an earlier incarnation", []any{
			"SESSION.PUT s@us 5000 me - cli '' 0 7", "+OK", "LOCK.ACQUIRE k me 0 SESSION s@us", "*3 :#1 :-1 :1", "SESSION.PUT s@us 5000 me - cli '' 0 7", ":0", "LOCK.CHECK k #1", ":1",
			"SESSION.PUT s@us 6000 me - cli '' 0 8", "+OK", "EXISTS k", ":0", "SESSION.ALIVE s@us", "*2 :6000 :0", "LOCK.ACQUIRE k me 0 SESSION s@us", "*3 :#2 :-1 :1",
			"SESSION.PUT s@us 5000 me - cli '' 0 7", nosession, "LOCK.CHECK k #2", ":1", // a delayed call for the earlier session with this id has no effect
		}},
	} {
		t.Run(tt.name, func(t *testing.T) { runSteps(t, tt.steps) })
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

func TestLockMultiIsAllOrNothing(t *testing.T) {
	runSteps(t, []any{
		"LOCK.MULTI 2 a b me 1000", "*3 :#1 :1000 :1", "LOCK.CHECK a #1", ":1", "LOCK.CHECK b #1", ":1", "LOCK.MULTI 2 b c you 1000", "_", "EXISTS c", ":0",
		"LOCK.MULTI 2 a b me 1000", "*3 :#1 :1000 :1", "LOCK.MULTI 2 b c me 1000", "-ERR this owner already holds some of these locks but not all; release those first",
		"LOCK.RELEASE a #1 b", ":0", "EXISTS a b", ":0", "LOCK.RELEASE a #1 b", "_", "LOCK.MULTI 2 b c you 1000", "*3 :#2 :1000 :1", "LOCK.ACQUIRE c he 10", "_",
		"LOCK.MULTI 0 me 1000 SHARED", "-ERR numkeys must be an integer from 1 to 1000", "LOCK.MULTI 3 a b c 1000", "-ERR syntax error", "LOCK.MULTI x a me 1000", "-ERR numkeys must be an integer from 1 to 1000",
		"RPUSH list x", ":1", "LOCK.MULTI 2 z list me 1000", "-WRONGTYPE Operation against a key holding the wrong kind of value", "EXISTS z", ":0",
	})
}

// LOCK.UNDO and REF.UNDO release a grant whose client disconnected before the reply, unless another call has
// returned the same grant meanwhile.
func TestLockAndRefUndoReleaseGrantUnlessReacquired(t *testing.T) {
	runSteps(t, []any{
		open, "+OK", "LOCK.ACQUIRE k me 1000", "*3 :#1 :1000 :1", "LOCK.UNDO k #1", ":0", "EXISTS k", ":0", "LOCK.UNDO k #1", "_",
		"LOCK.ACQUIRE k me 1000", "*3 :#2 :1000 :1", "LOCK.ACQUIRE k me 1000", "*3 :#2 :1000 :1", "LOCK.UNDO k #2", ":0", "LOCK.CHECK k #2", ":1", "LOCK.UNDO k #2", ":0", "LOCK.CHECK k #2", ":0",
		"LOCK.ACQUIRE k me 1000 REENTRANT", "*3 :#3 :1000 :1", "LOCK.ACQUIRE k me 1000 REENTRANT", "*3 :#3 :1000 :2", "LOCK.UNDO k #3", ":0", "LOCK.RELEASE k #3", ":0",
		"LOCK.MULTI 2 a b me 1000", "*3 :#4 :1000 :1", "LOCK.UNDO a #4 b", ":0", "EXISTS a b", ":0",
		"SEM.ACQUIRE s me 1000 LIMIT 3 PERMITS 2", "*3 :#5 :1000 :2", "SEM.ACQUIRE s me 1000 PERMITS 2", "*3 :#5 :1000 :2", "LOCK.UNDO s #5", ":0", "SEM.CHECK s #5", ":1", "LOCK.UNDO s #5", ":0", "SEM.CHECK s #5", ":0",
		"REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#7", endSession, "*0", openOther, "+OK", "REF.WAITLAST R q SESSION o@eu", "*4 :0 :#7 :#10 _", "REF.WAITLAST R q SESSION o@eu", "*4 :0 :#7 :#10 _",
		"REF.UNDO R #10", ":1", "REF.PENDING", "*0", "REF.UNDO R #10", ":1", "REF.PENDING", "*1 $1 R", "REF.UNDO R #10", ":0",
	})
}

func TestSemaphoreAcquireRenewAndRelease(t *testing.T) {
	for _, tt := range []struct {
		name  string
		steps []any
	}{
		{"a limit", []any{
			"SEM.ACQUIRE s a 1000", "-ERR no such semaphore; pass LIMIT to create it", "SEM.ACQUIRE s a 1000 LIMIT 3", "*3 :#1 :1000 :1", "SEM.ACQUIRE s b 1000 PERMITS 2", "*3 :#2 :1000 :2",
			"SEM.ACQUIRE s c 1000", "_", "SEM.ACQUIRE s a 1000", "*3 :#1 :1000 :1", "SEM.ACQUIRE s a 1000 PERMITS 2", "-ERR this owner already holds a different number of permits; release them first", "SEM.ACQUIRE s c 1000 LIMIT 4", "-ERR the semaphore's limit is 3, not 4; omit LIMIT, or change the limit with SEM.LIMIT",
			"SEM.ACQUIRE s c 1000 PERMITS 4", "-ERR PERMITS exceeds the semaphore's limit of 3; ask for fewer, or raise the limit with SEM.LIMIT", "SEM.RELEASE s #2", ":0", "SEM.ACQUIRE s c 1000 PERMITS 2", "*3 :#3 :1000 :2", "SEM.RELEASE s #2", "_",
			"SEM.CHECK s #3", ":1", "SEM.RENEW s #3 50", ":1", 51, "SEM.CHECK s #3", ":0", "SEM.CHECK s #1", ":1", "SEM.ACQUIRE s d 10 PERMITS 2", "*3 :#4 :10 :2", 1000, "EXISTS s", ":0",
		}},
		{"permanent limit", []any{
			"SEM.LIMIT s 2", ":1", "SEM.ACQUIRE s a 1000 PERMITS 2", "*3 :#1 :1000 :2", "SEM.LIMIT s 1", ":1", "SEM.ACQUIRE s b 1000", "_", "SEM.RELEASE s #1", ":0", "EXISTS s", ":1",
			"SEM.ACQUIRE s b 1000", "*3 :#2 :1000 :1", "SEM.LIMIT s 0", ":1", "SEM.RELEASE s #2", ":0", "EXISTS s", ":0", "SEM.LIMIT s 0", ":1", "SEM.LIMIT s -1", "-ERR LIMIT and PERMITS must be integers from 1 to 2147483647",
		}},
		{"a time to live", []any{
			"SEM.LIMIT s 2", ":1", "PEXPIRE s 500", ":1", "PTTL s", ":500", "SEM.ACQUIRE s a 100", "*3 :#1 :100 :1", "SEM.RELEASE s #1", ":0", "PTTL s", ":500", "PERSIST s", ":1", 501, "PTTL s", ":-1",
			"SEM.ACQUIRE s a 100", "*3 :#2 :100 :1", "PEXPIRE s 500", ":1", 501, "EXISTS s", ":0",
		}},
		{"locks and semaphores do not mix", []any{
			"SEM.ACQUIRE s a 1000 LIMIT 3", "*3 :#1 :1000 :1", "LOCK.ACQUIRE s b 1000", "-ERR the key is a semaphore, not a lock; use the SEM commands or another key", "SET s x NX", "_", "LOCK.ACQUIRE k b 1000", "*3 :#2 :1000 :1",
			"SEM.ACQUIRE k a 1000 LIMIT 3", "-ERR the key is a lock, not a semaphore; use the LOCK commands or another key", "SEM.LIMIT k 3", "-ERR the key is a lock, not a semaphore; use the LOCK commands or another key", "SEM.ACQUIRE s b 1000 SHARED", "-ERR syntax error", "SEM.ACQUIRE s b 1000 LIMIT 0", "-ERR LIMIT and PERMITS must be integers from 1 to 2147483647",
		}},
		{"permits end with the session", []any{
			open, "+OK", "SEM.ACQUIRE s a 0 LIMIT 2 SESSION s@eu", "*3 :#1 :-1 :1", "SEM.ACQUIRE s b 0 SESSION s@eu", "*3 :#2 :-1 :1", "SEM.ACQUIRE s c 10", "_", endSession, "*0", "EXISTS s", ":0", "SEM.ACQUIRE s c 10 LIMIT 2", "*3 :#3 :10 :1",
		}},
	} {
		t.Run(tt.name, func(t *testing.T) { runSteps(t, tt.steps) })
	}
}

// REF.ACQUIRE with a session fails while too many payloads wait to be stored, and succeeds after REF.DONE.
func TestRefAcquireFailsIfTooManyPayloadsArePending(t *testing.T) {
	r := newHarness(t)
	n := 0
	for ; n < 2*maxCompletions; n++ {
		r.do("SESSION.PUT", "s@eu", "5000", "", "", "", "", "0")
		if v := r.do("REF.ACQUIRE", "R", "p", "SESSION", "s@eu"); v.IsError() {
			wantReply(t, v, errtext.QueueFull)
			break
		}
		r.do("SESSION.END", "s@eu", "expired")
	}
	if n != maxCompletions/2 {
		t.Fatalf("limit reached at %d completions, want maxCompletions/2", n)
	}
	wantReply(t, r.do("REF.COUNT", "R"), resp.Int(0))
	r.do("REF.ACQUIRE", "R", "other") // allowed: releasing a reference without a session queues no payload
	v := r.do("REF.WAITLAST", "R", "p", "SESSION", "s@eu")
	r.do("REF.DONE", "R", tok(uint64(v.Elems[2].Int)))
	if v := r.do("REF.ACQUIRE", "R", "p", "SESSION", "s@eu"); v.Kind != resp.Array {
		t.Errorf("REF.ACQUIRE below the limit = %s, want success", show(v))
	}
}

// While the maximum number of payloads wait to be stored, REF.RELEASE must ignore the COMPLETE option.
func TestRefReleaseIgnoresCompleteOptionIfBacklogIsFull(t *testing.T) {
	r := newHarness(t)
	r.do(strings.Fields(open)...)
	const more = 10
	for i := range maxCompletions/2 + more {
		r.do("REF.ACQUIRE", "R", strconv.Itoa(i), "SESSION", "s@eu")
	}
	last := 0
	for i := range maxCompletions/2 + more - 1 {
		last += int(r.do("REF.RELEASE", "R", strconv.Itoa(i), "COMPLETE").Elems[1].Int)
	}
	if last != maxCompletions/2 {
		t.Errorf("created %d completions, want maxCompletions/2", last)
	}
	wantReply(t, r.do("REF.COUNT", "R"), resp.Int(1))
}

func TestRefCommandsCountReferencesAndHandOverFinalPayload(t *testing.T) {
	for _, tt := range []struct {
		name  string
		steps []any
	}{
		{"count is shared with phonon clients", []any{
			"HSET phonon_R.nodelist py 1", ":1", "INCRBY phonon_R.refcount 1", ":1", "REF.ACQUIRE R go", "*2 :2 :#1", "REF.ACQUIRE R go", "*2 :2 :#1", "HLEN phonon_R.nodelist", ":2", "GET phonon_R.refcount", "$1 2",
			"REF.COUNT R", ":2", "REF.TOUCH R go MODIFIED", "*3 :2 :1 :#1", "REF.TOUCH R he", "_", "REF.RELEASE R go", "*6 :1 :0 :1 :#1 _ _", "REF.RELEASE R go", "_",
			"HDEL phonon_R.nodelist py", ":1", "INCRBY phonon_R.refcount -1", ":0", "REF.COUNT R", ":0",
		}},
		{"last release without a session", []any{
			"REF.ACQUIRE R p", "*2 :1 :#1", "SET R payload", "+OK", "REF.TOUCH R p MODIFIED", "*3 :1 :1 :#1", "REF.RELEASE R p", "*6 :0 :1 :1 :#1 _ _", "KEYS *", "*1 $1 R", "REF.ACQUIRE R p", "*2 :1 :#5",
		}},
		{"last holder executes the completion", []any{
			open, "+OK", "REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2", "REF.ACQUIRE R q", "*2 :2 :#2", "SET R payload", "+OK", "REF.RELEASE R q", "*6 :1 :0 :0 :#2 _ _", "REF.RELEASE R p", "*6 :0 :1 :0 :#2 :#6 $7 payload",
			"REF.RELEASE R p", "*6 :0 :1 :0 :#2 :#6 $7 payload", "KEYS *", "*1 $20 phonon_R.completions", "REF.PENDING", "*0", "REF.DONE R 1", ":0", "REF.DONE R #6", ":1", "REF.DONE R #6", ":0", "KEYS *", "*0",
		}},
		{"last holder crashes", []any{
			open, "+OK", openOther, "+OK", "REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2", "SET R payload", "+OK", "REF.WAITLAST R q SESSION o@eu", "_", endSession, "*0", "EXISTS R phonon_R.nodelist phonon_R.refcount", ":0", "REF.PENDING", "*1 $1 R",
			"REF.WAITLAST R q SESSION s@eu", nosession, "REF.WAITLAST R q SESSION o@eu", "*4 :0 :#2 :#6 $7 payload", "REF.WAITLAST R q SESSION o@eu", "*4 :0 :#2 :#6 $7 payload", "REF.PENDING", "*0", "REF.DONE R #6", ":1",
		}},
		{"executor crashes", []any{
			open, "+OK", openOther, "+OK", "REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2", "SET R one", "+OK", "REF.RELEASE R p", "*6 :0 :1 :0 :#2 :#6 $3 one",
			"REF.ACQUIRE R q SESSION o@eu", "*2 :1 :#8", "SET R two", "+OK", "REF.RELEASE R q", "*6 :0 :1 :0 :#8 _ _", "REF.WAITLAST R q SESSION o@eu", "_", endSession, "*0", "REF.DONE R #6", ":0",
			"REF.WAITLAST R q SESSION o@eu", "*4 :0 :#2 :#11 $3 one", "REF.DONE R #11", ":1", "REF.PENDING", "*1 $1 R", "REF.WAITLAST R q SESSION o@eu", "*4 :0 :#8 :#12 $3 two", "REF.DONE R #12", ":1", "KEYS *", "*0",
		}},
		{"COMPLETE ends the generation early", []any{
			open, "+OK", "REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2", "REF.ACQUIRE R q SESSION s@eu", "*2 :2 :#2", "REF.ACQUIRE R old", "*2 :3 :#2", "SET R one", "+OK", "REF.TOUCH R p MODIFIED", "*3 :3 :1 :#2",
			"REF.RELEASE R old COMPLETE", "*6 :2 :0 :1 :#2 _ _", "REF.RELEASE R p COMPLETE", "*6 :1 :1 :1 :#2 :#9 $3 one", "REF.RELEASE R p COMPLETE", "*6 :1 :1 :1 :#2 :#9 $3 one",
			"GET R", "_", "GET phonon_R.refcount", "$1 1", "REF.TOUCH R q", "*3 :1 :0 :#7", "SET R two", "+OK", "REF.RELEASE R q", "*6 :0 :1 :0 :#7 _ _",
			"REF.DONE R #9", ":1", "REF.WAITLAST R q SESSION s@eu", "*4 :0 :#7 :#11 $3 two",
		}},
		{"crash leaves other references", []any{
			open, "+OK", "REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2", "HSET phonon_R.nodelist py 1", ":1", "INCRBY phonon_R.refcount 1", ":2", endSession, "*0", "REF.COUNT R", ":1", "GET phonon_R.refcount", "$1 1", "REF.PENDING", "*0",
		}},
		{"deleting the node list drops references", []any{
			open, "+OK", "REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2", "REF.ACQUIRE Q p SESSION s@eu", "*2 :1 :#5", "REF.RELEASE Q p", "*6 :0 :1 :0 :#5 :#8 _", "SESSION.ALIVE s@eu", "*2 :5000 :0",
			"DEL R phonon_R.nodelist phonon_R.times_modified", ":1", "SESSION.ALIVE s@eu", "*2 :5000 :1", "REF.COUNT R", ":0", endSession, "*0", "REF.PENDING", "*1 $1 Q",
		}},
		{"a reference that another client removed", []any{
			open, "+OK", "REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2", "HSET phonon_R.nodelist py 1", ":1", "HDEL phonon_R.nodelist p", ":1", endSession, "*0", "REF.COUNT R", ":1",
			"HSET phonon_R.nodelist p 1", ":1", "HDEL phonon_R.nodelist py", ":1", "REF.RELEASE R p", "*6 :0 :1 :0 :#2 _ _", "REF.PENDING", "*0", "EXISTS phonon_R.completions", ":0",
		}},
		{"restarted process moves to its new session", []any{
			open, "+OK", openOther, "+OK", "REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2", "REF.ACQUIRE R p SESSION o@eu", "*2 :1 :#2", endSession, "*0", "REF.COUNT R", ":1", "SESSION.END o@eu expired", "*0", "REF.COUNT R", ":0", "REF.PENDING", "*1 $1 R",
		}},
		{"errors", []any{
			"SET phonon_R.nodelist x", "+OK", "REF.ACQUIRE R p", "-WRONGTYPE Operation against a key holding the wrong kind of value", "REF.RELEASE R p", "-WRONGTYPE Operation against a key holding the wrong kind of value",
			"REF.ACQUIRE Q p SESSION s@eu", nosession, "REF.ACQUIRE Q p SESSION", "-ERR syntax error", "REF.TOUCH Q p OFTEN", "-ERR syntax error", "REF.RELEASE Q p OFTEN", "-ERR syntax error", "REF.WAITLAST Q p WAIT 10", "-ERR REF.WAITLAST requires SESSION, so that another process can take over if this one dies",
			"REF.DONE Q x", "-ERR the fencing token must be a non-negative integer", "REF.PENDING COUNT x", "-ERR value is not an integer or out of range",
		}},
	} {
		t.Run(tt.name, func(t *testing.T) { runSteps(t, tt.steps) })
	}
}

package fsm

import (
	"strconv"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/redisproto/resp"
)

func TestRefCommandsCountReferencesAndHandOverFinalPayload(t *testing.T) {
	for _, tt := range []struct {
		name  string
		steps []any
	}{
		{"count is shared with phonon clients", []any{
			"HSET phonon_R.nodelist py 1", ":1",
			"INCRBY phonon_R.refcount 1", ":1",
			"REF.ACQUIRE R go", "*2 :2 :#1",
			"REF.ACQUIRE R go", "*2 :2 :#1",
			"HLEN phonon_R.nodelist", ":2",
			"GET phonon_R.refcount", "$1 2",
			"REF.COUNT R", ":2",
			"REF.TOUCH R go MODIFIED", "*3 :2 :1 :#1",
			"REF.TOUCH R he", "_",
			"REF.RELEASE R go", "*6 :1 :0 :1 :#1 _ _",
			"REF.RELEASE R go", "_",
			"HDEL phonon_R.nodelist py", ":1",
			"INCRBY phonon_R.refcount -1", ":0",
			"REF.COUNT R", ":0",
		}},
		{"last release without a session", []any{
			"REF.ACQUIRE R p", "*2 :1 :#1",
			"SET R payload", "+OK",
			"REF.TOUCH R p MODIFIED", "*3 :1 :1 :#1",
			"REF.RELEASE R p", "*6 :0 :1 :1 :#1 _ _",
			"KEYS *", "*1 $1 R",
			"REF.ACQUIRE R p", "*2 :1 :#5",
		}},
		{"last holder executes the completion", []any{
			open, "+OK",
			"REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2",
			"REF.ACQUIRE R q", "*2 :2 :#2",
			"SET R payload", "+OK",
			"REF.RELEASE R q", "*6 :1 :0 :0 :#2 _ _",
			"REF.RELEASE R p", "*6 :0 :1 :0 :#2 :#6 $7 payload",
			"REF.RELEASE R p", "*6 :0 :1 :0 :#2 :#6 $7 payload",
			"KEYS *", "*1 $20 phonon_R.completions",
			"REF.PENDING", "*0",
			"REF.DONE R 1", ":0",
			"REF.DONE R #6", ":1",
			"REF.DONE R #6", ":0",
			"KEYS *", "*0",
		}},
		{"last holder crashes", []any{
			open, "+OK",
			openOther, "+OK",
			"REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2",
			"SET R payload", "+OK",
			"REF.WAITLAST R q SESSION o@eu", "_",
			endSession, stopped,
			"EXISTS R phonon_R.nodelist phonon_R.refcount", ":0",
			"REF.PENDING", "*1 $1 R",
			"REF.WAITLAST R q SESSION s@eu", nosession,
			"REF.WAITLAST R q SESSION o@eu", "*4 :0 :#2 :#6 $7 payload",
			"REF.WAITLAST R q SESSION o@eu", "*4 :0 :#2 :#6 $7 payload",
			"REF.PENDING", "*0",
			"REF.DONE R #6", ":1",
		}},
		{"executor crashes", []any{
			open, "+OK",
			openOther, "+OK",
			"REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2",
			"SET R one", "+OK",
			"REF.RELEASE R p", "*6 :0 :1 :0 :#2 :#6 $3 one",
			"REF.ACQUIRE R q SESSION o@eu", "*2 :1 :#8",
			"SET R two", "+OK",
			"REF.RELEASE R q", "*6 :0 :1 :0 :#8 _ _",
			"REF.WAITLAST R q SESSION o@eu", "_",
			endSession, stopped,
			"REF.DONE R #6", ":0",
			"REF.WAITLAST R q SESSION o@eu", "*4 :0 :#2 :#11 $3 one",
			"REF.DONE R #11", ":1",
			"REF.PENDING", "*1 $1 R",
			"REF.WAITLAST R q SESSION o@eu", "*4 :0 :#8 :#12 $3 two",
			"REF.DONE R #12", ":1",
			"KEYS *", "*0",
		}},
		{"COMPLETE ends the generation early", []any{
			open, "+OK",
			"REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2",
			"REF.ACQUIRE R q SESSION s@eu", "*2 :2 :#2",
			"REF.ACQUIRE R old", "*2 :3 :#2",
			"SET R one", "+OK",
			"REF.TOUCH R p MODIFIED", "*3 :3 :1 :#2",
			"REF.RELEASE R old COMPLETE", "*6 :2 :0 :1 :#2 _ _",
			"REF.RELEASE R p COMPLETE", "*6 :1 :1 :1 :#2 :#9 $3 one",
			"REF.RELEASE R p COMPLETE", "*6 :1 :1 :1 :#2 :#9 $3 one",
			"GET R", "_",
			"GET phonon_R.refcount", "$1 1",
			"REF.TOUCH R q", "*3 :1 :0 :#7",
			"SET R two", "+OK",
			"REF.RELEASE R q", "*6 :0 :1 :0 :#7 _ _",
			"REF.DONE R #9", ":1",
			"REF.WAITLAST R q SESSION s@eu", "*4 :0 :#7 :#11 $3 two",
		}},
		{"crash leaves other references", []any{
			open, "+OK",
			"REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2",
			"HSET phonon_R.nodelist py 1", ":1",
			"INCRBY phonon_R.refcount 1", ":2",
			endSession, stopped,
			"REF.COUNT R", ":1",
			"GET phonon_R.refcount", "$1 1",
			"REF.PENDING", "*0",
		}},
		{"deleting the node list drops references", []any{
			open, "+OK",
			"REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2",
			"REF.ACQUIRE Q p SESSION s@eu", "*2 :1 :#5",
			"REF.RELEASE Q p", "*6 :0 :1 :0 :#5 :#8 _",
			"SESSION.ALIVE s@eu", "*2 :5000 :0",
			"DEL R phonon_R.nodelist phonon_R.times_modified", ":1",
			"SESSION.ALIVE s@eu", "*2 :5000 :1",
			"REF.COUNT R", ":0",
			endSession, stopped,
			"REF.PENDING", "*1 $1 Q",
		}},
		{"a reference that another client removed", []any{
			open, "+OK",
			"REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2",
			"HSET phonon_R.nodelist py 1", ":1",
			"HDEL phonon_R.nodelist p", ":1",
			endSession, stopped,
			"REF.COUNT R", ":1",
			"HSET phonon_R.nodelist p 1", ":1",
			"HDEL phonon_R.nodelist py", ":1",
			"REF.RELEASE R p", "*6 :0 :1 :0 :#2 _ _",
			"REF.PENDING", "*0",
			"EXISTS phonon_R.completions", ":0",
		}},
		{"restarted process moves to its new session", []any{
			open, "+OK",
			openOther, "+OK",
			"REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#2",
			"REF.ACQUIRE R p SESSION o@eu", "*2 :1 :#2",
			endSession, stopped,
			"REF.COUNT R", ":1",
			"SESSION.STOP o@eu expired 9", stopped,
			"REF.COUNT R", ":0",
			"REF.PENDING", "*1 $1 R",
		}},
		{"errors", []any{
			"SET phonon_R.nodelist x", "+OK",
			"REF.ACQUIRE R p", "-WRONGTYPE Operation against a key holding the wrong kind of value",
			"REF.RELEASE R p", "-WRONGTYPE Operation against a key holding the wrong kind of value",
			"REF.ACQUIRE Q p SESSION s@eu", nosession,
			"REF.ACQUIRE Q p SESSION", "-ERR syntax error",
			"REF.TOUCH Q p OFTEN", "-ERR syntax error",
			"REF.RELEASE Q p OFTEN", "-ERR syntax error",
			"REF.WAITLAST Q p WAIT 10",
			"-ERR REF.WAITLAST requires SESSION, so that another process can take over if this one dies",
			"REF.DONE Q x", "-ERR the fencing token must be a non-negative integer",
			"REF.PENDING COUNT x", "-ERR value is not an integer or out of range",
		}},
	} {
		t.Run(tt.name, func(t *testing.T) { newHarness(t).runSteps(tt.steps) })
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
		r.endSession("s@eu", "expired")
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

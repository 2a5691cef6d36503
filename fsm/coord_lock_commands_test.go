package fsm

import (
	"testing"
)

func TestLockMultiIsAllOrNothing(t *testing.T) {
	newHarness(t).runSteps([]any{
		"LOCK.MULTI 2 a b me 1000", "*3 :#1 :1000 :1",
		"LOCK.CHECK a #1", ":1",
		"LOCK.CHECK b #1", ":1",
		"LOCK.MULTI 2 b c you 1000", "_",
		"EXISTS c", ":0",
		"LOCK.MULTI 2 a b me 1000", "*3 :#1 :1000 :1",
		"LOCK.MULTI 2 b c me 1000",
		"-ERR this owner already holds some of these locks but not all; release those first",
		"LOCK.RELEASE a #1 b", ":0",
		"EXISTS a b", ":0",
		"LOCK.RELEASE a #1 b", "_",
		"LOCK.MULTI 2 b c you 1000", "*3 :#2 :1000 :1",
		"LOCK.ACQUIRE c he 10", "_",
		"LOCK.MULTI 0 me 1000 SHARED", "-ERR numkeys must be an integer from 1 to 1000",
		"LOCK.MULTI 3 a b c 1000", "-ERR syntax error",
		"LOCK.MULTI x a me 1000", "-ERR numkeys must be an integer from 1 to 1000",
		"RPUSH list x", ":1",
		"LOCK.MULTI 2 z list me 1000", "-WRONGTYPE Operation against a key holding the wrong kind of value",
		"EXISTS z", ":0",
	})
}

// LOCK.UNDO and REF.UNDO release a grant whose client disconnected before the reply, unless another call has
// returned the same grant meanwhile.
func TestLockAndRefUndoReleaseGrantUnlessReacquired(t *testing.T) {
	newHarness(t).runSteps([]any{
		open, "+OK",
		"LOCK.ACQUIRE k me 1000", "*3 :#1 :1000 :1",
		"LOCK.UNDO k #1", ":0",
		"EXISTS k", ":0",
		"LOCK.UNDO k #1", "_",
		"LOCK.ACQUIRE k me 1000", "*3 :#2 :1000 :1",
		"LOCK.ACQUIRE k me 1000", "*3 :#2 :1000 :1",
		"LOCK.UNDO k #2", ":0",
		"LOCK.CHECK k #2", ":1",
		"LOCK.UNDO k #2", ":0",
		"LOCK.CHECK k #2", ":0",
		"LOCK.ACQUIRE k me 1000 REENTRANT", "*3 :#3 :1000 :1",
		"LOCK.ACQUIRE k me 1000 REENTRANT", "*3 :#3 :1000 :2",
		"LOCK.UNDO k #3", ":0",
		"LOCK.RELEASE k #3", ":0",
		"LOCK.MULTI 2 a b me 1000", "*3 :#4 :1000 :1",
		"LOCK.UNDO a #4 b", ":0",
		"EXISTS a b", ":0",
		"SEM.ACQUIRE s me 1000 LIMIT 3 PERMITS 2", "*3 :#5 :1000 :2",
		"SEM.ACQUIRE s me 1000 PERMITS 2", "*3 :#5 :1000 :2",
		"LOCK.UNDO s #5", ":0",
		"SEM.CHECK s #5", ":1",
		"LOCK.UNDO s #5", ":0",
		"SEM.CHECK s #5", ":0",
		"REF.ACQUIRE R p SESSION s@eu", "*2 :1 :#7",
		endSession, stopped,
		openOther, "+OK",
		"REF.WAITLAST R q SESSION o@eu", "*4 :0 :#7 :#10 _",
		"REF.WAITLAST R q SESSION o@eu", "*4 :0 :#7 :#10 _",
		"REF.UNDO R #10", ":1",
		"REF.PENDING", "*0",
		"REF.UNDO R #10", ":1",
		"REF.PENDING", "*1 $1 R",
		"REF.UNDO R #10", ":0",
	})
}

func TestSemaphoreAcquireRenewAndRelease(t *testing.T) {
	for _, tt := range []struct {
		name  string
		steps []any
	}{
		{"a rolling deployment changes the limit", []any{
			"SEM.ACQUIRE s old 1000 LIMIT 1", "*3 :#1 :1000 :1",
			"SEM.ACQUIRE s new 1000 LIMIT 3", "*3 :#2 :1000 :1",
			"SEM.ACQUIRE s old2 1000 LIMIT 1", "_",
			"SEM.ACQUIRE s any 1000", "*3 :#3 :1000 :1",
			"SEM.ACQUIRE s new2 1000 LIMIT 3", "_",
			"SEM.ACQUIRE s old 1000 LIMIT 1", "*3 :#1 :1000 :1",
			"SEM.RELEASE s #1", ":0",
			"SEM.ACQUIRE s lower 1000 LIMIT 2", "_",
			"SEM.RELEASE s #2", ":0",
			"SEM.ACQUIRE s lower 1000 LIMIT 2", "*3 :#4 :1000 :1",
		}},
		{"the operator's limit prevails", []any{
			"SEM.LIMIT s 2", ":1",
			"SEM.ACQUIRE s a 1000 LIMIT 1", "*3 :#1 :1000 :1",
			"SEM.ACQUIRE s b 1000 LIMIT 1", "*3 :#2 :1000 :1",
			"SEM.ACQUIRE s c 1000 LIMIT 9", "_",
		}},
		{"a limit", []any{
			"SEM.ACQUIRE s a 1000", "-ERR no such semaphore; pass LIMIT to create it",
			"SEM.ACQUIRE s a 1000 LIMIT 3", "*3 :#1 :1000 :1",
			"SEM.ACQUIRE s b 1000 PERMITS 2", "*3 :#2 :1000 :2",
			"SEM.ACQUIRE s c 1000", "_",
			"SEM.ACQUIRE s a 1000", "*3 :#1 :1000 :1",
			"SEM.ACQUIRE s a 1000 PERMITS 2",
			"-ERR this owner already holds a different number of permits; release them first",
			"SEM.ACQUIRE s c 1000 PERMITS 4",
			"-ERR PERMITS exceeds the semaphore's limit of 3; ask for fewer, or raise the limit with SEM.LIMIT",
			"SEM.RELEASE s #2", ":0",
			"SEM.ACQUIRE s c 1000 PERMITS 2", "*3 :#3 :1000 :2",
			"SEM.RELEASE s #2", "_",
			"SEM.CHECK s #3", ":1",
			"SEM.RENEW s #3 50", ":1",
			51,
			"SEM.CHECK s #3", ":0",
			"SEM.CHECK s #1", ":1",
			"SEM.ACQUIRE s d 10 PERMITS 2", "*3 :#4 :10 :2",
			1000,
			"EXISTS s", ":0",
		}},
		{"permanent limit", []any{
			"SEM.LIMIT s 2", ":1",
			"SEM.ACQUIRE s a 1000 PERMITS 2", "*3 :#1 :1000 :2",
			"SEM.LIMIT s 1", ":1",
			"SEM.ACQUIRE s b 1000", "_",
			"SEM.RELEASE s #1", ":0",
			"EXISTS s", ":1",
			"SEM.ACQUIRE s b 1000", "*3 :#2 :1000 :1",
			"SEM.LIMIT s 0", ":1",
			"SEM.RELEASE s #2", ":0",
			"EXISTS s", ":0",
			"SEM.LIMIT s 0", ":1",
			"SEM.LIMIT s -1", "-ERR LIMIT and PERMITS must be integers from 1 to 2147483647",
		}},
		{"a time to live", []any{
			"SEM.LIMIT s 2", ":1",
			"PEXPIRE s 500", ":1",
			"PTTL s", ":500",
			"SEM.ACQUIRE s a 100", "*3 :#1 :100 :1",
			"SEM.RELEASE s #1", ":0",
			"PTTL s", ":500",
			"PERSIST s", ":1",
			501,
			"PTTL s", ":-1",
			"SEM.ACQUIRE s a 100", "*3 :#2 :100 :1",
			"PEXPIRE s 500", ":1",
			501,
			"EXISTS s", ":0",
		}},
		{"locks and semaphores do not mix", []any{
			"SEM.ACQUIRE s a 1000 LIMIT 3", "*3 :#1 :1000 :1",
			"LOCK.ACQUIRE s b 1000", "-ERR the key is a semaphore, not a lock; use the SEM commands or another key",
			"SET s x NX", "_",
			"LOCK.ACQUIRE k b 1000", "*3 :#2 :1000 :1",
			"SEM.ACQUIRE k a 1000 LIMIT 3",
			"-ERR the key is a lock, not a semaphore; use the LOCK commands or another key",
			"SEM.LIMIT k 3", "-ERR the key is a lock, not a semaphore; use the LOCK commands or another key",
			"SEM.ACQUIRE s b 1000 SHARED", "-ERR syntax error",
			"SEM.ACQUIRE s b 1000 LIMIT 0", "-ERR LIMIT and PERMITS must be integers from 1 to 2147483647",
		}},
		{"permits end with the session", []any{
			open, "+OK",
			"SEM.ACQUIRE s a 0 LIMIT 2 SESSION s@eu", "*3 :#1 :-1 :1",
			"SEM.ACQUIRE s b 0 SESSION s@eu", "*3 :#2 :-1 :1",
			"SEM.ACQUIRE s c 10", "_",
			endSession, stopped,
			"EXISTS s", ":0",
			"SEM.ACQUIRE s c 10 LIMIT 2", "*3 :#3 :10 :1",
		}},
	} {
		t.Run(tt.name, func(t *testing.T) { newHarness(t).runSteps(tt.steps) })
	}
}

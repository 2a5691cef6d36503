package lockquery

import (
	"reflect"
	"testing"

	"phonond/redisproto/resp"
)

func TestLockStatsSumsCountsAndTakesTheHighestAges(t *testing.T) {
	reply := func(sessions, count, oldestRecord, oldestCompletion int) resp.Value {
		return resp.Fields("sessions", sessions, "databases", resp.List(resp.Fields(
			"db", 2, "keys", count, "locks", 2*count, "waiters", 3*count, "resources", 4*count, "references", 5*count,
			"completions", 6*count, "dead-letters", 7*count, "failing", 8*count,
			"oldest-record-ms", oldestRecord, "oldest-completion-ms", oldestCompletion,
		)))
	}
	got := combineStats([]resp.Value{reply(1, 1, 900, 10), reply(1, 2, 100, 70)})
	if want := reply(2, 3, 900, 70); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

package route

import (
	"context"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The lost replicas may have applied the first attempt and migrated its keys, so a conflict does not prove an abort.
func TestConflictAfterRecoveryAndMigrationIsUnknownOutcome(t *testing.T) {
	type history struct{ recoveries, begun, finished uint64 }
	for name, tt := range map[string]struct {
		before, after history // the first attempt
		unknown       bool
	}{
		"no recovery":       {history{0, 1, 0}, history{0, 1, 0}, false},
		"no migration":      {history{0, 0, 0}, history{1, 0, 0}, false},
		"earlier migration": {history{0, 1, 1}, history{1, 1, 1}, false},
		"running migration": {history{0, 1, 0}, history{1, 1, 0}, true},
		"whole migration":   {history{0, 0, 0}, history{1, 1, 1}, true},
	} {
		bubble(t, func(r *harness) {
			r.start("x")
			x, key := r.nodes["x"], r.keyIn("east", 0)
			learn := func(h history) {
				x.generation.Store(h.recoveries)
				metadataOf(x.cfg).begun.Store(h.begun)
				metadataOf(x.cfg).finished.Store(h.finished)
			}
			learn(tt.before)
			attempts := 0
			r.fakeNode("e", func(kind byte) ([]byte, bool) {
				if kind == framePing {
					return okReply(), true
				}
				if attempts++; attempts > 1 {
					return errReply(groupapi.ErrConflict), true
				}
				learn(tt.after)
				return errReply(groupapi.ErrUncertain), true
			})

			watched := []command.KeyVersion{{Key: []byte(key), Group: x.address("east")}}
			reply := x.Exec(context.Background(), watched, calls([]string{"INCR", key}))
			if tt.unknown && !strings.HasPrefix(reply.Str, "TIMEOUT") {
				t.Errorf("%s: EXEC = %+v, want TIMEOUT", name, reply)
			}
			if !tt.unknown && reply.Kind != resp.NilArray {
				t.Errorf("%s: EXEC = %+v, want a null array", name, reply)
			}
		})
	}
}

// A redirect waits for the other requests of its round. Meanwhile, a recovery reopens the slots that it reports as closed.
func TestRedirectFromBeforeRecoveryIsForgotten(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("x")
		x, moves, stays := r.nodes["x"], r.keyIn("east", 0), r.keyIn("west", 0)
		after, err := NewTable(1, ranges("west"), nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		places := Places{Before: r.table.Load(), After: after}
		recovered := places.During(NewProgress(1))
		r.table.Store(places.During(NewProgress(1)))
		r.fakeNode("e", func(byte) ([]byte, bool) {
			if r.table.Load() == recovered {
				return okReply(resp.Status("east")), true
			}
			return okReply((&fsm.WrongGroup{Move: 1, Group: "east", Closed: fsm.AllSlots}).Reply()), true
		})
		r.fakeNode("w", func(byte) ([]byte, bool) {
			time.Sleep(100 * time.Millisecond)
			x.generation.Store(1)
			r.table.Store(recovered)
			return okReply(resp.Status("west")), true
		})

		replies := x.Do(context.Background(), calls([]string{"GET", moves}, []string{"GET", stays}))
		if replies[0].Str != "east" {
			t.Errorf("GET = %+v, want the reply of group east", replies[0])
		}
	})
}

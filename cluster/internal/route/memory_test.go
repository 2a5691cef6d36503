package route

import (
	"context"
	"testing"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/status"
	"phonond/redisproto/resp"
)

// At the memory limit, the calls of a pipeline that need no memory still execute in order, locally and
// forwarded.
func TestPipelineAtMemoryLimitStillRunsCommandsThatNeedNoMemory(t *testing.T) {
	for _, at := range []string{"e", "x"} {
		t.Run(at, func(t *testing.T) {
			bubble(t, func(r *harness) {
				r.start("e", "w", "x")
				a, b, c := r.keyIn("east", 0), r.keyIn("east", 1), r.keyIn("west", 0)
				n := r.nodes[at]
				for _, key := range []string{a, b, c} {
					n.do("SET", key, "v")
				}
				r.memoryFull.Store(true)
				replies := n.Do(context.Background(), calls(
					[]string{"GET", a}, []string{"SET", a, "w"}, []string{"GET", a}, []string{"EXPIRE", a, "100"}, []string{"INCR", b}, []string{"DEL", b},
					[]string{"SET", c, "w"}, []string{"GETDEL", c}, []string{"MSET", a, "1", c, "2"}, []string{"DEL", a, c},
				))
				for i, want := range []resp.Value{resp.Str("v"), resp.ErrNoMemory, resp.Str("v"), resp.Int(1), resp.ErrNoMemory, resp.Int(1),
					resp.ErrNoMemory, resp.Str("v"), resp.ErrNoMemory, resp.Int(1)} {
					if v := replies[i]; v.Kind != want.Kind || v.Str != want.Str || v.Int != want.Int {
						t.Errorf("reply %d = %+v, want %+v", i, v, want)
					}
				}
				r.memoryFull.Store(false)
				if v := n.do("SET", a, "x"); v.IsError() {
					t.Errorf("SET after memory was freed = %+v, want OK", v)
				}
			})
		})
	}
}

// A leader applies a pipeline and fails before replying; the next leader rejects the retry because it is out of
// memory. Resending the calls that need no memory under a new id would apply them twice.
func TestPossiblyAppliedPipelineIsNotPartlyResentAfterOOMError(t *testing.T) {
	for _, cause := range []error{groupapi.ErrNoMemory, &groupapi.NoSpaceError{Level: status.SpaceLow}} {
		for _, maybe := range []bool{false, true} {
			if e := (&Error{Maybe: maybe, Cause: cause}); e.rejectedForSpace() == maybe {
				t.Errorf("rejectedForSpace(%v) != %v", e, !maybe)
			}
		}
	}
}

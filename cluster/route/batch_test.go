package route

import (
	"testing"

	"phonond/fsm"
	"phonond/redisproto/command"
)

// Node x has no replica. Older releases know neither the rewritten scripts nor the limit on replies.
func TestNodeWithoutLeaderBatchesLockScriptsAndPops(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x, key := r.nodes["x"], r.keyIn("east", 0)
		const release, other = "DEL KEYS[1]", "GET KEYS[1]"
		builtin := fsm.LockScripts()[1]
		x.cfg.LockScript = func(_, text string) string { return map[string]string{release: builtin}[text] }
		for _, text := range []string{release, other, builtin} {
			x.do("EVAL", text, "1", key, "me")
		}
		for _, tt := range []struct {
			args          []string
			older, newest Kind
		}{
			{[]string{"SET", key, "me", "NX"}, Writes, Writes},
			{[]string{"INCR", key}, Writes, Writes},
			{[]string{"LPOP", key}, Unbatched, Writes},
			{[]string{"EVAL", release, "1", key, "me"}, Unbatched, Writes},
			{[]string{"EVALSHA", shaOf([]byte(release)), "1", key, "me"}, Unbatched, Writes},
			{[]string{"EVAL", builtin, "1", key, "me"}, Writes, Writes},
			{[]string{"EVALSHA", shaOf([]byte(builtin)), "1", key, "me"}, Writes, Writes},
			{[]string{"EVAL", fsm.LockScripts()[0], "1", key, "me", "1000"}, Unbatched, Unbatched}, // the other group lacks it
			{[]string{"EVAL", release, "1", key}, Unbatched, Unbatched},
			{[]string{"EVAL", shaOf([]byte(release)), "1", key, "me"}, Unbatched, Unbatched},
			{[]string{"EVAL_RO", release, "1", key, "me"}, Unbatched, Unbatched},
			{[]string{"FCALL", release, "1", key, "me"}, Unbatched, Unbatched},
			{[]string{"EVAL", other, "1", key, "me"}, Unbatched, Unbatched},
		} {
			for level, want := range map[int]Kind{command.LevelMerge: tt.older, command.LevelJobs: tt.newest} {
				x.cfg.Supports = func(needed int) bool { return needed <= level }
				if _, got := x.BatchKey(calls(tt.args)); got != want {
					t.Errorf("level %d: the kind of %.45q is %d, want %d", level, tt.args, got, want)
				}
			}
		}
		x.cfg.Supports = func(needed int) bool { return needed < command.LevelJobs }
		if known := x.withBuiltins(calls([]string{"EVAL", release, "1", key, "me"})); known != nil {
			t.Errorf("a script was rewritten to %q, which older nodes cannot apply", known[0].Args)
		}
	})
}

package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"phonond/fsm/changefeed"
	"phonond/scripts/harness/proctest"
)

// streamEdits are write commands for a stream. {n} stands for a number below 600, {c} for a consumer, {g} for a
// group, and {v} for a string.
var streamEdits = []string{
	"XADD s 2000-* name {v}", "XADD s 2000-* name {v} other {v}", "XADD s 2000-* name {v}",
	"XDEL s {n}-0 {n}-1 2000-{n}", "XTRIM s MAXLEN 900",
	"XREADGROUP GROUP {g} {c} COUNT 30 STREAMS s >",
	"XREADGROUP GROUP {g} {c} COUNT 30 STREAMS s >",
	"XREADGROUP GROUP {g} {c} COUNT 3 STREAMS s 0",
	"XACK s {g} {n}-0 {n}-1 {n}-2", "XCLAIM s {g} {c} 0 {n}-0 {n}-1 FORCE", "XGROUP CREATE s {g} {n}", "XGROUP DELCONSUMER s {g} {c}",
	"XGROUP SETID s {g} {n}", "XGROUP CREATECONSUMER s {g} {c}",
}

// rareEdits discard most of the stream or reuse ids, which forces a full copy.
var rareEdits = []string{"XTRIM s MINID {n}", "XTRIM s MAXLEN 0", "XGROUP DESTROY s {g}", "XSETID s 2000-5000", "DEL s"}

// The test runs the commands from Build and Patch on a real redis-server, which must have the machine's
// entries, groups and pending entries after each change.
//
//test:long
func TestMirrorCommandsReproduceStreamsInRedis(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	redis := connect(t, proctest.RunRedis(t), 2)
	r, rnd := newHarness(t), rand.New(rand.NewPCG(1, 2))
	changes := changefeed.New(func(int, string) bool { return true }, 10)
	r.m.cfg.Changes = changes
	patched, names := 0, []string{"a", "b", "c"}
	for step := range 200 {
		if r.do("EXISTS", "s").Int == 0 {
			for i := range 1000 {
				r.do("XADD", "s", fmt.Sprint(i/2+1, "-*"), "name", fmt.Sprint(i))
			}
		}
		for range 1 + rnd.IntN(3) {
			form := streamEdits[rnd.IntN(len(streamEdits))]
			if rnd.IntN(50) == 0 {
				form = rareEdits[rnd.IntN(len(rareEdits))]
			}
			args := strings.Fields(form)
			for i, a := range args {
				a = strings.ReplaceAll(a, "{n}", fmt.Sprint(rnd.IntN(600)))
				a = strings.ReplaceAll(a, "{c}", names[rnd.IntN(3)])
				a = strings.ReplaceAll(a, "{g}", "group-"+names[rnd.IntN(3)])
				args[i] = strings.ReplaceAll(a, "{v}", someTexts[rnd.IntN(len(someTexts))])
			}
			r.clock += 3
			r.do(args...)
		}
		for _, name := range names { // XAUTOCLAIM drops pending entries that were deleted, which no Redis command can recreate
			r.do("XAUTOCLAIM", "s", "group-"+name, "a", "999999999", "0", "COUNT", "2000")
		}
		now, there := r.m.Image(0, "s")
		if changes.Len() == 0 || !there {
			continue
		}
		change := changes.Take(1)
		changes.KeepOldValues(true)
		commands, ok := now.Patch(&change[0], "s")
		if ok {
			patched++
		} else {
			redis.must(t, "DEL", "s")
			commands = slices.Collect(now.Build("s"))
		}
		for _, c := range commands {
			if reply := redis.must(t, texts(t, c)...); reply.IsError() {
				t.Fatalf("%.100q: %s", c, reply.Str)
			}
		}
		full := []string{"XINFO", "STREAM", "s", "FULL", "COUNT", "0"}
		got := cliText(without(withoutTimes(redis.must(t, full...)), "radix-tree-keys", "radix-tree-nodes"), "")
		if want := cliText(without(withoutTimes(onWire(t, r.do(full...), 2)), "radix-tree-keys", "radix-tree-nodes"), ""); got != want {
			at := 0
			for at < min(len(got), len(want)) && got[at] == want[at] {
				at++
			}
			at = max(at-300, 0)
			t.Fatalf("step %d, patched %v: %.500q\ngot  ...%.900s\nwant ...%.900s", step, ok, commands, got[at:], want[at:])
		}
	}
	if patched < 120 {
		t.Errorf("%d of 200 changes were sent as patches, want at least 120", patched)
	}
}

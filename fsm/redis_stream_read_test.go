package fsm

import (
	"strings"
	"testing"

	"phonond/redisproto/command"
)

func (r *harness) callWithSpec(line string) command.Call {
	r.t.Helper()
	args, err := splitArgs(line)
	if err != nil {
		r.t.Fatal(err)
	}
	return r.m.cfg.Table.Call(args...)
}

// Each $ must be replaced by the stream's last id at the time of the call, even if the stream does not exist
// yet.
func TestXReadDollarResolvesToLastID(t *testing.T) {
	r := newHarness(t)
	r.do("XADD", "s", "7-1", "a", "b")
	r.do("SET", "text", "v")
	for line, want := range map[string]string{
		"XREAD BLOCK 0 STREAMS s new other s $ $ 5 3":   "XREAD BLOCK 0 STREAMS s new other s 7-1 0-0 5 3",
		"XREAD BLOCK 0 STREAMS $ $":                     "XREAD BLOCK 0 STREAMS $ 0-0",
		"XREAD BLOCK 0 STREAMS s 5":                     "",
		"XREAD BLOCK 0 STREAMS s":                       "",
		"XREADGROUP GROUP g $ BLOCK 0 STREAMS s $":      "",
		`XREAD BLOCK 0 STREAMS s text "" $`:             "",
		"XREAD BLOCK 0 STREAMS text $":                  "WRONGTYPE Operation against a key holding the wrong kind of value",
		"XREAD COUNT 2 BLOCK 0 STREAMS streams s 0-0 $": "XREAD COUNT 2 BLOCK 0 STREAMS streams s 0-0 7-1",
	} {
		call, got := r.callWithSpec(line), ""
		if ask, ok := r.m.cfg.Table.LatestIDs(call); ok {
			if reply := r.m.Read(ask); reply.IsError() {
				got = reply.Str
			} else {
				var words []string
				for _, a := range WithLatestIDs(call, reply).Args {
					words = append(words, string(a))
				}
				got = strings.Join(words, " ")
			}
		}
		if got != want {
			t.Errorf("%s: %q, want %q", line, got, want)
		}
	}
}

func TestStreamsNeedSnapshotVersion2(t *testing.T) {
	r := harnessAtLevel(t, unlogged)
	version := func() byte { return snapshotBytes(t, r.m)[len(snapshotMagic)] }
	r.do("SET", "text", "v")
	if version() != 1 {
		t.Errorf("snapshot version without streams = %d, want 1", version())
	}
	r.do("XADD", "s", "7-1", "a", "b")
	if version() != 2 {
		t.Errorf("snapshot version with a stream = %d, want 2", version())
	}
	r.do("DEL", "s")
	if version() != 1 {
		t.Errorf("snapshot version after deleting the last stream = %d, want 1", version())
	}
}

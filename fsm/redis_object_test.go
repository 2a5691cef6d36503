package fsm

import (
	"slices"
	"testing"

	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

func TestObjectHelpDescribesIdletimeOfItsFeatureLevel(t *testing.T) {
	for level, want := range map[int]string{
		oldlevel.Jobs:   "    Return 0: accesses are not recorded.",
		feature.Highest: "    Return an error: accesses are not recorded.",
	} {
		help := harnessAtLevel(t, level).must("OBJECT HELP").Elems
		i := slices.IndexFunc(help, func(line resp.Value) bool { return line.Str == "IDLETIME <key>" })
		wantReply(t, help[i+1], resp.Status(want))
	}
}

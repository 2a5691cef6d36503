package fsm

import "testing"

func TestCopiesOfAChunkListAppendIndependently(t *testing.T) {
	shared := chunkList{}.with("a").with("b").with("c")
	first, second := shared.with("1"), shared.with("2")
	if &first.chunks[0] != &shared.chunks[0] {
		t.Error("the first append copied the list")
	}
	for want, l := range map[string]chunkList{"abc": shared, "abc1x": first.with("x"), "abc2y": second.with("y")} {
		if got, rest := l.cutBlock(); string(got) != want || rest.bytes != 0 {
			t.Errorf("got %q and %d more bytes, want %q", got, rest.bytes, want)
		}
	}
}

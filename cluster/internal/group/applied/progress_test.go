package applied

import (
	"io"
	"maps"
	"testing"
)

func TestCallbacksWaitForTheirIndexOrTheEnd(t *testing.T) {
	var s State
	got := map[uint64]error{}
	await := func(index uint64) { s.WhenApplied(index, func(err error) { got[index] = err }) }
	s.NoteApplied(1)
	for _, index := range []uint64{1, 3, 2} {
		await(index)
	}
	s.NoteApplied(2)
	if !maps.Equal(got, map[uint64]error{1: nil, 2: nil}) {
		t.Fatalf("callbacks after entry 2 = %v, want 1 and 2 without an error", got)
	}
	s.End(io.EOF)
	await(0)
	if got[3] != io.EOF || got[0] != io.EOF {
		t.Errorf("callbacks after End = %v, want the pending and the late one to fail", got)
	}
}

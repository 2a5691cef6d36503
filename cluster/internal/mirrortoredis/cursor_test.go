package mirrortoredis

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// The golden file has a line for each field of the hash: its name, a space and its value. It must never change.
func TestCursorMatchesGoldenFile(t *testing.T) {
	golden, err := os.ReadFile("testdata/cursor-0.6.0.txt")
	if err != nil {
		t.Fatal(err)
	}
	want := cursor{
		cluster: "5f0c9a7e", epoch: 2, version: 41, index: 57, seen: 43, offset: -1500, writer: "use1-a", heartbeat: 96,
		selection: "1c291ca3", generation: "7", ownership: "9d6b03e2", changed: "88", basis: "47a0f5c8",
		origin: "b3e17d20", time: "1798722188000", swapped: "1",
		scope:  scope{Databases: []int{0, 3}, Include: []string{"phonon_*"}, Exclude: []string{"*.lock"}}.String(),
		server: server{runID: "8e4c21aa", flushAll: 1, flushDB: 2, swapDB: 3, evictions: 4}.String(),
	}
	want.setWriterState(Resync)

	var written strings.Builder
	for pair := range slices.Chunk(want.pairs(), 2) {
		fmt.Fprintln(&written, pair...)
	}
	if written.String() != string(golden) {
		t.Errorf("the cursor is written as:\n%swant:\n%s", &written, golden)
	}

	hash := map[any]any{}
	for line := range strings.Lines(string(golden)) {
		field, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		hash[field] = value
	}
	var reply []any
	for _, field := range readCursor("key")[2:] {
		reply = append(reply, hash[field])
	}
	got, err := parseCursor(reply)
	if err != nil || got != want {
		t.Errorf("parseCursor = %+v, %v; want %+v", got, err, want)
	}
	if parseScope(got.scope).String() != want.scope || parseServer(got.server).String() != want.server {
		t.Errorf("the cursor has scope %v and server %v", parseScope(got.scope), parseServer(got.server))
	}
}

package main

import (
	"strings"
	"testing"

	"phonond/cmd/phononctl/transfer"
)

// A wrapped progress bar could not be cleared, and would fill the screen.
func TestProgressBarFitsOnOneLine(t *testing.T) {
	for _, done := range []int64{1, 999_999, 1_999_999_999} {
		var w strings.Builder
		p := progress{w: &w, bar: true}
		p.draw(transfer.Progress{Phase: "comparing", Done: done, Total: 2_000_000_000}, 12_345)
		line, ok := strings.CutPrefix(w.String(), clearLine+noWrap)
		line, ok2 := strings.CutSuffix(line, wrap)
		if !ok || !ok2 || len(line) > columns {
			t.Errorf("%d columns: %q", len(line), w.String())
		}
	}
}

package lua

import (
	"runtime/debug"
	"testing"
)

// TestMain trades memory for fewer garbage collections, which makes the tests faster.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	m.Run()
}

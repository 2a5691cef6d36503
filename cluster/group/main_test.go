package group

import (
	"runtime"
	"runtime/debug"
	"testing"
)

// TestMain trades memory for fewer garbage collections, and uses half of the CPUs: goroutines in virtual time block
// so often that waking idle CPUs costs more than it gains. The flag -cpu overrides that.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	runtime.GOMAXPROCS(max(1, runtime.GOMAXPROCS(0)/2))
	m.Run()
}

// Package testtune sets up the Go runtime of a test binary for less CPU time. TestMain calls it. Benchmarks keep the
// defaults, and so do the processes that tests start.
package testtune

import (
	"flag"
	"os"
	"runtime"
	"runtime/debug"
	"testing"
)

// GC trades memory for fewer garbage collections, unless GOGC is set.
func GC() {
	if !benchmarking() && os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
}

// VirtualTime is like [GC], and also uses only half of the CPUs, unless the flag -cpu is set. Goroutines in virtual
// time block so often that waking an idle CPU costs more than it gains.
func VirtualTime() {
	GC()
	if !benchmarking() {
		runtime.GOMAXPROCS(max(1, runtime.GOMAXPROCS(0)/2))
	}
}

// MemoryDir is like [testing.TB.TempDir], but in memory where the system offers that, so that fsync costs nothing. It
// is for small files.
func MemoryDir(t testing.TB) string {
	dir, err := os.MkdirTemp("/dev/shm", "phonond-test-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func benchmarking() bool {
	flag.Parse()
	return flag.Lookup("test.bench").Value.String() != ""
}

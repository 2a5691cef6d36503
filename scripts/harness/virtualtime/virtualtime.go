// Package virtualtime runs tests in testing/synctest bubbles that repeat. Under "make test", a seed decides the order of
// goroutines, maps, select and timers, and all random numbers: see package replay. Under a plain "go test", the runtime
// decides them.
package virtualtime

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"phonond/scripts/harness/replay"
)

// These are read at startup, because tests change the environment and the directory.
var (
	// The default is fixed, so that a commit either passes or fails. "make test-seeds" tries others.
	firstSeed  = cmp.Or(os.Getenv("TEST_SEED"), "1")
	packageDir = findPackageDir()
)

var (
	mu   sync.Mutex // held while a bubble runs, because the scheduler controls only one
	runs = map[string]*run{}
)

// run is the latest run of a test. With -count, each takes the next seed.
type run struct {
	t       *testing.T
	seed    uint64
	bubbles int
}

// Test is like [synctest.Test]. Only one goroutine of the bubble runs at a time, until it blocks, so the
// goroutines must not talk to each other through real sockets or pipes.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if !replay.Exact {
		t.Logf("the stock runtime takes no seed; where \"make test\" can patch it, this searches for one: %s", command(t, "1", " -count=100"))
		synctest.Test(t, f)
		return
	}
	mu.Lock()
	defer mu.Unlock()
	replay.Seed(bubbleSeed(t), 0, 0, 0)
	defer replay.Stop()
	synctest.Test(t, f)
}

// bubbleSeed returns the seed of a test's next bubble. It depends on no other test.
func bubbleSeed(t *testing.T) uint64 {
	t.Helper()
	r := runs[t.Name()]
	if r == nil || r.t != t {
		seed, err := strconv.ParseUint(firstSeed, 10, 64)
		if err != nil {
			t.Fatalf("the seed %q is not a number", firstSeed)
		}
		if r != nil {
			seed = r.seed + 1
		}
		r = &run{t: t, seed: seed}
		runs[t.Name()] = r
		t.Logf("to repeat: %s", command(t, fmt.Sprint(seed), "")) // first, so that a panic or a hang shows it too
	}
	r.bubbles++
	h := fnv.New64a()
	fmt.Fprintln(h, t.Name(), r.seed, r.bubbles)
	return h.Sum64()
}

// unquotable matches what make, the shell or a regular expression might interpret.
var unquotable = regexp.MustCompile(`[^\w/-]`)

// command returns the command that runs a test with a seed.
func command(t *testing.T, seed, flags string) string {
	return fmt.Sprintf("make test SEED=%s TESTED=./%s TESTFLAGS='-run=^%s%s'",
		seed, packageDir, unquotable.ReplaceAllString(t.Name(), "."), flags)
}

// findPackageDir returns the working directory, relative to the repository's root.
func findPackageDir() string {
	dir, _ := os.Getwd()
	for root := dir; root != filepath.Dir(root); root = filepath.Dir(root) {
		if _, err := os.Stat(filepath.Join(root, "scripts", "go.work")); err == nil {
			return filepath.ToSlash(strings.TrimPrefix(dir, root+string(filepath.Separator)))
		}
	}
	return "..."
}

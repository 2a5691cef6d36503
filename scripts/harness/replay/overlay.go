package replay

import (
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"phonond/cluster/shared/atomicfile"
)

var (
	//go:embed scheduler.go.txt
	schedulerSource string
	//go:embed maps.go.txt
	mapsSource string
)

const bindings = `package replay; import "runtime"
func init() {
	Exact, Seed, Stop, Enter, Pause = true, runtime.ReplaySeed, runtime.ReplayStop, runtime.ReplayEnter, runtime.ReplayPause
	IdleOnMutexes = runtime.ReplayIdleOnMutexes
}`

// The maps whose keys have 32 or 64 bits inline their hash function.
const (
	inlinedHash  = "if memHashAESImplemented && UseAeshash {"
	replayedHash = "if k := key; true { hash = m.replayHash(typ, abi.NoEscape(unsafe.Pointer(&k)), m.seed) } else @"
)

// edits patch the standard library. An anchor must occur exactly count times in its file, so that a Go release which
// moves it is noticed. In a replacement, @ stands for the anchor.
var edits = []struct {
	file                string
	count               int
	anchor, replacement string
}{
	// One goroutine runs at a time.
	{"runtime/proc.go", 1, "func runqput(pp *p, gp *g, next bool) {", "@ if replayPut(gp) { return }"},
	{"runtime/proc.go", 1, "\t// Poll network.\n\t// This netpoll", "if gp := replayGet(); gp != nil { return gp, false, false }@"},
	{"runtime/proc.go", 1, "!sched.runq.empty() {\n\t\tstartm(pp", "replay.count > 0 && replay.owner == 0 || @"},
	{"runtime/proc.go", 1, "func park_m(gp *g) {", "@ blocks := replayBlocks(gp)"},
	{"runtime/proc.go", 1, "\n\tif bubble != nil {\n\t\tbubble.decActive()", "if blocks { replay.owner = 0 }@"},
	{"runtime/proc.go", 1, "func goexit0(gp *g) {", "@ if gp == replay.owner.ptr() { replay.owner = 0 }"},
	{"runtime/coro.go", 1, "\t// Switch to gnext.", "if owns { replay.owner.set(gnext) }@"},
	{"runtime/coro.go", 1, "canCAS := true", "@; owns := gp == replay.owner.ptr()"},
	// All randomness comes from the seed.
	{"runtime/rand.go", 1, "globalRand.state.Init(*seed)", "*seed = [32]byte{1}; @"},
	{"runtime/rand.go", 1, "func rand() uint64 {", "@ if true { return replayHashSeed() }"},
	{"math/rand/rand.go", 1, "runtime_rand runtime.rand", "runtime_rand runtime.replayRand"},
	{"math/rand/v2/rand.go", 1, "runtime_rand runtime.rand", "runtime_rand runtime.replayRand"},
	{"os/tempfile.go", 1, "runtime_rand runtime.rand", "runtime_rand runtime.replayUnseeded"},
	{"runtime/rand.go", 1, "mp.cheaprand = uint32(rand())", "mp.cheaprand = uint32(seed[0])"},
	{"runtime/rand.go", 1, "mp.cheaprand64 = rand()", "mp.cheaprand64 = seed[1]"},
	{"runtime/proc.go", 1, "fn := main_main", "replay.outside.Store(uint64(nanotime())); @"},
	{"crypto/internal/fips140/drbg/rand.go", 1, "func Read(b []byte) {", "@ if runtime.ReplayRead(b) { return }"},
	{"crypto/internal/fips140/drbg/rand.go", 1, "import (", `@ "runtime"`},
	{"runtime/select.go", 1, "cheaprandn(", "uint32(replayRand()) % ("},
	{"runtime/time.go", 1, "cheaprand()", "uint32(replayRand())"},
	// Nothing depends on real time, addresses or the garbage collector.
	{"runtime/sema.go", 1, "func internal_sync_nanotime() int64 {", "@ if b := getg().bubble; b != nil { return b.now }"},
	{"runtime/mgc.go", 1, "if poolcleanup != nil", "@ && !replay.on"},
	// select visits its channels by address, and draws a random number for each timer among them as it does.
	{"runtime/chan.go", 1, "bubble   *synctestBubble", "@; replaySerial uintptr"},
	{"runtime/chan.go", 1, "c.elemtype = elem", "@; c.replaySerial = replay.channels.Add(1)"},
	{"runtime/select.go", 1, "return uintptr(unsafe.Pointer(c))", "return c.replaySerial"},
	{
		"unique/handle.go", 1, "func Make[T comparable](value T) Handle[T] {",
		"var kept sync.Map; @ h, _ := kept.LoadOrStore(value, intern(value)); return h.(Handle[T]) }; func intern[T comparable](value T) Handle[T] {",
	},
	{"unique/handle.go", 1, "import (", `@ "sync"`},
	{"internal/runtime/maps/map.go", 5, "typ.Hasher(", "m.replayHash(typ, "},
	{"internal/runtime/maps/table.go", 4, "typ.Hasher(key, m.", "m.replayHash(typ, key, m."},
	{"internal/runtime/maps/runtime.go", 2, "typ.Hasher(", "m.replayHash(typ, "},
	{"internal/runtime/maps/runtime_fast32.go", 3, inlinedHash, replayedHash},
	{"internal/runtime/maps/runtime_fast64.go", 3, inlinedHash, replayedHash},
	// Goroutines yield, stall and pause.
	{"runtime/runtime2.go", 1, "valgrindStackID uintptr", "@; replayProcess uint8; replayLocks int32"},
	{"runtime/proc.go", 1, "newg.bubble = callergp.bubble", "@; newg.replayProcess, newg.replayLocks = callergp.replayProcess, 0"},
	{"runtime/chan.go", 1, "func chansend1(c *hchan, elem unsafe.Pointer) {", "@ ReplayYield()"},
	{"runtime/chan.go", 1, "func chanrecv1(c *hchan, elem unsafe.Pointer) {", "@ ReplayYield()"},
	{"runtime/select.go", 1, "block bool) (int, bool) {", "@ ReplayYield()"},
	{"sync/mutex.go", 1, "\tm.mu.Lock()", "runtime.ReplayYield(); runtime.ReplayLocked(1); @"},
	{"sync/mutex.go", 1, "\tm.mu.Unlock()", "runtime.ReplayLocked(-1); @"},
	{"sync/mutex.go", 1, "import (", `@ "runtime"`},
	{"sync/rwmutex.go", 1, "func (rw *RWMutex) RLock() {", "@ runtime.ReplayYield()"},
	{"sync/rwmutex.go", 1, "import (", `@ "runtime"`},
	{
		"time/sleep.go", 1, "func AfterFunc(d Duration, f func()) *Timer {",
		"@ if process, run := runtime.ReplayProcess(), f; process != 0 { f = func() { runtime.ReplayEnter(process); run() } }",
	},
	{"time/sleep.go", 1, "import (", `@ "runtime"`},
}

// Overlay returns the source files, by absolute path, that give a build exact replay. top is the repository root.
func Overlay(top string) (map[string]string, error) {
	env, err := exec.Command("go", "env", "GOROOT", "GOMODCACHE").Output()
	self, absErr := filepath.Abs(top + "/scripts/harness/replay/bindings.go")
	if err = errors.Join(err, absErr); err != nil {
		return nil, err
	}
	root, cache, _ := strings.Cut(strings.TrimSpace(string(env)), "\n")
	if strings.HasPrefix(root, cache) {
		return nil, fmt.Errorf("the go command allows no overlay for a toolchain in the module cache: copy %s elsewhere, and use that",
			root)
	}
	root += "/src/"
	files := map[string]string{
		self:                                     bindings,
		root + "runtime/replay.go":               schedulerSource,
		root + "internal/runtime/maps/replay.go": mapsSource,
	}
	for _, e := range edits {
		path := root + e.file
		if files[path] == "" {
			source, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			files[path] = string(source)
		}
		if n := strings.Count(files[path], e.anchor); n != e.count {
			return nil, fmt.Errorf("unsupported Go release: %s has %q %d times, want %d", path, e.anchor, n, e.count)
		}
		files[path] = strings.ReplaceAll(files[path], e.anchor, strings.ReplaceAll(e.replacement, "@", e.anchor))
	}
	return files, nil
}

// Write stores source files in dir, and returns the flag that makes the go command use them.
func Write(dir string, files map[string]string) (flag string, err error) {
	err = os.MkdirAll(dir, 0o755)
	replace := map[string]string{}
	for path, text := range files {
		replace[path] = filepath.Join(dir, strings.ReplaceAll(path, "/", "_")+".txt")
		err = errors.Join(err, writeWhole(replace[path], []byte(text)))
	}
	list, encodeErr := json.Marshal(map[string]any{"Replace": replace})
	index := filepath.Join(dir, "overlay.json")
	return "-overlay=" + index, errors.Join(err, encodeErr, writeWhole(index, list))
}

// writeWhole replaces a file in one step, because the build of another make target may be reading or writing it.
func writeWhole(path string, data []byte) error {
	f, err := os.Create(fmt.Sprint(path, ".", os.Getpid()))
	if err != nil {
		return err
	}
	return atomicfile.Commit(f, func() (string, error) {
		_, err := f.Write(data)
		return path, err
	})
}

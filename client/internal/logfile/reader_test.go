package logfile

import (
	"bytes"
	"compress/gzip"
	"context"
	"flag"
	"fmt"
	"log"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var seeds = flag.Int("seeds", 30, "how many random histories to run")

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// ledger has the sources of an aggregator and of its cluster.
type ledger struct {
	counted, queued map[string][]event
	reservations    Reservations
}

func (l *ledger) Reservations() *Reservations { return &l.reservations }

type event struct {
	position int64
	key      string
}

func newLedger() *ledger { return &ledger{counted: map[string][]event{}, queued: map[string][]event{}} }

func (l *ledger) Sources(context.Context) (listed []Listed, _ error) {
	l.flush(nil)
	for _, name := range slices.Sorted(maps.Keys(l.counted)) {
		each := Listed{Name: name, Position: max(0, l.Added(name))}
		for _, e := range l.counted[name][:min(8, len(l.counted[name]))] {
			each.Head = append(each.Head, e.position)
		}
		listed = append(listed, each)
	}
	return listed, nil
}

func (l *ledger) Resume(_ context.Context, source string) (int64, bool, error) {
	l.flush(nil)
	return max(0, l.Added(source)), l.Added(source) >= 0, nil
}

func (l *ledger) Added(source string) int64 {
	events := slices.Concat([]event{{position: -1}}, l.counted[source], l.queued[source])
	return events[len(events)-1].position
}

func (l *ledger) Mark(_ context.Context, source string, position int64) error {
	l.add(Line{Source: source, Position: position})
	return nil
}

func (l *ledger) add(line Line) bool {
	if line.Position <= l.Added(line.Source) {
		log.Panicf("the positions of %s must increase", line.Source)
	}
	if key := strings.TrimSpace(line.Text); !strings.HasPrefix(key, "#") {
		l.queued[line.Source] = append(l.queued[line.Source], event{line.Position, key})
	}
	return true
}

// flush loses the last events of each source if it gets a crash.
func (l *ledger) flush(crash *rand.Rand) {
	for _, name := range slices.Sorted(maps.Keys(l.queued)) {
		events := l.queued[name]
		if crash != nil {
			events = events[:crash.IntN(len(events)+1)]
		}
		l.counted[name] = append(l.counted[name], events...)
	}
	clear(l.queued)
}

// world has a writer, logrotate and a program, which take turns at random.
type world struct {
	*rand.Rand
	log        string
	banner     int // how many lines each file begins with
	ledger     *ledger
	want       map[string]int
	optional   map[string]bool // the lines that logrotate has destroyed, which may have been read before
	destroying bool
	rotated    []string // the extension of each rotated file, newest first
	number     int
	unfinished string
}

func (w *world) lines(n int, ignorable bool) (text string) {
	for range n {
		w.number++
		key := fmt.Sprint("line ", w.number)
		if ignorable && w.IntN(3) == 0 {
			key = "#" + key
		} else {
			w.want[key]++
			w.optional[key] = w.destroying
		}
		text += strings.Repeat(" ", []int{0, 0, 0, 0, 1, 2, 2000, 40_000}[w.IntN(8)]) + key + "\r\n"[w.IntN(2):]
	}
	return text
}

func appendTo(path, text string) {
	f := must(os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600))
	must(f.WriteString(text))
	check(f.Close())
}

func write(path string, content []byte) { check(os.WriteFile(path, content, 0o600)) }

func compressed(content []byte) []byte {
	var buffer bytes.Buffer
	z := must(gzip.NewWriterLevel(&buffer, gzip.BestSpeed))
	must(z.Write(content))
	check(z.Close())
	return buffer.Bytes()
}

func (w *world) append(whole bool) {
	if info, err := os.Stat(w.log); err != nil || info.Size() == 0 {
		for i := range w.banner {
			w.want[fmt.Sprint("banner ", i)]++
			appendTo(w.log, fmt.Sprintln("banner", i))
		}
		appendTo(w.log, w.lines(1, w.banner == 0))
	}
	rest := w.unfinished + w.lines(w.IntN(6), true)
	end := len(rest)
	if !whole && w.IntN(3) == 0 {
		end = w.IntN(end + 1)
	}
	w.unfinished = rest[end:]
	appendTo(w.log, rest[:end])
}

func (w *world) numbered(n int) string { return fmt.Sprintf("%s.%d", w.log, n) }

func (w *world) makeRoom() string {
	w.append(true)
	for i, extension := range slices.Backward(w.rotated) {
		check(os.Rename(w.numbered(i+1)+extension, w.numbered(i+2)+extension))
	}
	w.rotated = slices.Insert(w.rotated, 0, "")
	return w.numbered(1)
}

// change calls between between its steps.
func (w *world) change(between func()) {
	switch w.IntN(5) {
	case 0:
		old := w.makeRoom()
		check(os.Rename(w.log, old))
		if w.IntN(2) == 0 {
			w.append(false)
		}
		between()
		appendTo(old, w.lines(w.IntN(2), true)) // by a worker that has not reopened the log yet
	case 1:
		old := w.makeRoom()
		content := must(os.ReadFile(w.log))
		const page = 4096
		write(old, content[:page*w.IntN(len(content)/page+1)])
		between()
		write(old, content)
		if w.banner < headLines { // a longer one is the manual's limit for shorter copies
			w.destroying = true
			w.append(true)
			w.destroying = false
		}
		between()
		write(w.log, nil)
	case 2:
		for i, extension := range w.rotated {
			if path := w.numbered(i + 1); extension == "" && w.IntN(2) == 0 {
				content := compressed(must(os.ReadFile(path)))
				write(path+".gz", content[:w.IntN(len(content)+1)])
				between()
				write(path+".gz", content)
				check(os.Remove(path))
				w.rotated[i] = ".gz"
			}
		}
	default:
		w.append(false)
	}
}

// read may collect lines before it adds them, change the log meanwhile, stop early, and crash.
func (w *world) read(ctx context.Context, changes int) {
	var collected []Line
	size := []int{1, 1, 4, 100}[w.IntN(4)]
	check(Read(ctx, w.ledger, w.log, func(line Line) bool {
		if collected = append(collected, line); len(collected) == size {
			for _, each := range collected {
				w.ledger.add(each)
			}
			collected = nil
		}
		if changes > 0 && w.IntN(3) == 0 {
			changes--
			w.change(func() {})
		}
		return w.IntN(20) > 0
	}))
	w.ledger.flush([]*rand.Rand{nil, nil, w.Rand}[w.IntN(3)])
}

func TestEachLineCountsOnce(t *testing.T) {
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := &world{
				Rand: rand.New(rand.NewPCG(uint64(seed), 0)), log: filepath.Join(t.TempDir(), "access.log"),
				banner: []int{0, 1, 10}[seed%3], ledger: newLedger(), want: map[string]int{}, optional: map[string]bool{},
			}
			w.append(false)
			maybeRead := func(changes int) {
				if w.IntN(2) == 0 {
					w.read(t.Context(), changes)
				}
			}
			for range 20 {
				w.change(func() { maybeRead(0) })
				maybeRead(3 * w.IntN(2))
			}
			w.append(true)
			check(Read(t.Context(), w.ledger, w.log, w.ledger.add))
			w.ledger.flush(nil)

			got := map[string]int{}
			for _, events := range w.ledger.counted {
				for _, e := range events {
					got[e.key]++
				}
			}
			for key, want := range w.want {
				if got[key] > want || got[key] < want && !w.optional[key] {
					t.Errorf("%q is counted %d times, want %d", key, got[key], want)
				}
			}
		})
	}
}

func TestLinesOfARefilledFileNeverGetItsOldSource(t *testing.T) {
	path := filepath.Join(t.TempDir(), "access.log")
	same := strings.Repeat(strings.Repeat("x", 99)+"\n", 2000) // so that only the beginning tells the files apart
	write(path, []byte("header\nold\n"+same+"old\n"))
	var old string
	var renamed []bool
	check(Read(t.Context(), newLedger(), path, func(line Line) bool {
		if old == "" {
			old = line.Source
			write(path, []byte("header\nnew\n"+same+"new\n"))
		}
		if line.Text == "new" {
			renamed = append(renamed, line.Source != old)
		}
		return true
	}))
	if !slices.Equal(renamed, []bool{true, true}) {
		t.Errorf("whether the new lines have another source = %v, want twice true", renamed)
	}
}

// interrupted is a ledger that runs a function once, just after a pass has looked at the reservations.
type interrupted struct {
	*ledger
	calls int
	run   func()
}

func (l *interrupted) Reservations() *Reservations {
	if l.calls++; l.calls == 2 {
		l.run()
	}
	return l.ledger.Reservations()
}

func TestSourceThatAnotherLogReservesDuringAPassIsLeftToIt(t *testing.T) {
	eu, us, l := filepath.Join(t.TempDir(), "access.log"), filepath.Join(t.TempDir(), "access.log"), newLedger()
	write(eu, []byte("#page\n/eu\n"))
	write(us, []byte("#page\n/us\n"))
	sources := map[string]bool{}
	note := func(line Line) bool {
		sources[line.Source] = true
		return true
	}
	other := func() { check(Read(t.Context(), l, eu, note)) }
	check(Read(t.Context(), &interrupted{ledger: l, run: other}, us, note))
	if len(sources) != 2 {
		t.Errorf("sources = %v, want two", sources)
	}
}

func TestReservedSourceThatAnotherProcessHasMovedIsRecognized(t *testing.T) {
	eu, us, l := filepath.Join(t.TempDir(), "access.log"), filepath.Join(t.TempDir(), "access.log"), newLedger()
	write(eu, []byte("#page\n#a long line\n"))
	write(us, []byte("#page\n/us\n"))
	check(Read(t.Context(), l, eu, l.add))
	l.flush(nil)
	other := &ledger{counted: l.counted, queued: l.queued}
	check(Read(t.Context(), other, us, other.add))
	check(Read(t.Context(), unmoved{l}, us, func(line Line) bool {
		t.Errorf("%q comes again", line.Text)
		return false
	}))
}

// unmoved is the ledger of a process that has added no line.
type unmoved struct{ *ledger }

func (unmoved) Added(string) int64 { return 0 }

func TestZerosOfAnyLengthAreSkipped(t *testing.T) {
	path, l := filepath.Join(t.TempDir(), "access.log"), newLedger()
	write(path+".1.gz", compressed(append(make([]byte, 17<<20), "/a\n"...)))
	write(path, nil)
	check(os.Truncate(path, 1<<40)) // too much to read
	var got []string
	for _, text := range []string{"/b\n", "/c\n"} {
		appendTo(path, text)
		check(Read(t.Context(), l, path, func(line Line) bool {
			got = append(got, line.Text)
			return l.add(line)
		}))
	}
	if want := []string{"/a", "/b", "/c"}; !slices.Equal(got, want) {
		t.Errorf("lines = %q, want %q", got, want)
	}
}

func TestDatabaseWithASimilarNameIsNotOpened(t *testing.T) {
	for suffix, want := range map[string]bool{".db": false, ".sqlite3-wal": false, ".old": true} {
		if _, got := parseName("access.log", "access.log"+suffix); got != want {
			t.Errorf("whether access.log%s is listed = %v, want %v", suffix, got, want)
		}
	}
}

func TestFinishedCompressedFileIsNotDecompressedAgain(t *testing.T) {
	path, l := filepath.Join(t.TempDir(), "access.log"), newLedger()
	var text strings.Builder
	for i := range 3000 {
		fmt.Fprintln(&text, i)
	}
	content := compressed([]byte(text.String() + "# ignored\nunfinished"))
	write(path+".1.gz", content)
	write(path, []byte("current\n"))
	for range 2 {
		check(Read(t.Context(), l, path, l.add))
	}

	content[0]++ // decompressing it would now fail
	write(path+".1.gz", content)
	check(Read(t.Context(), l, path, func(line Line) bool {
		t.Errorf("%q comes again", line.Text)
		return false
	}))
}

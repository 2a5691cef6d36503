// Package logfile reads a log and its rotated files on from what an aggregator has counted. The client's ReadLog calls
// it. It keeps no state outside the cluster, and never writes a file.
//
// The Python client gives the same sources and positions: client/testdata/logs.json has the cases of both.
package logfile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"
)

const (
	// A call starts again if the log is rotated meanwhile. After maxPasses, it leaves the rest to the next call.
	maxPasses = 20
	// missingPause precedes another pass if the log has no file.
	missingPause = 50 * time.Millisecond
)

var (
	// ErrUnreadable is returned for a file that is damaged, not regular, or in another compression than gzip.
	ErrUnreadable = errors.New("cannot read the log")
	// ErrOtherReader is returned if a program has counted lines of the log under a source name of its own.
	ErrOtherReader = errors.New("the log has another reader")
	// ErrUnknownFile is returned for a file that may be a rotated one of the log, or another log.
	ErrUnknownFile = errors.New("the log has an unknown file")
	// ErrLongLine is returned for a line that exceeds the limit.
	ErrLongLine = errors.New("line too long")
	// ErrChanged means that a file or a source is no longer what it was when the file was recognized. It starts another
	// pass.
	ErrChanged = errors.New("the log has changed")

	errStopped = errors.New("the program wants no more lines")
)

// Line is a complete line, without its ending.
type Line struct {
	Text     string
	Source   string
	Position int64
}

// Listed is a source that the cluster knows.
type Listed struct {
	Name     string
	Position int64   // 0 if nothing is counted
	Head     []int64 // the positions of its first events
}

// Ledger is what the reader needs of an aggregator.
type Ledger interface {
	// Sources flushes, and lists the cluster's sources.
	Sources(ctx context.Context) ([]Listed, error)
	// Resume flushes, and returns a source's position in the cluster, or [ErrChanged] if its events were lost.
	Resume(ctx context.Context, source string) (position int64, counted bool, err error)
	// Added returns the position up to which a source is counted, or queued in this process, or 0 unless it is resumed.
	Added(source string) int64
	// Mark adds an event without rows.
	Mark(ctx context.Context, source string, position int64) error
	// Reservations returns those that all calls on the aggregator share.
	Reservations() *Reservations
}

// reader serves one call of Read.
type reader struct {
	ledger   Ledger
	path     string
	absolute string
	yield    func(Line) bool
	runs     []run                   // one for each resumed source, in the order of reading
	others   map[string]*reservation // those of other logs, when the pass began
}

// run is a source's latest lines, which follow start.
type run struct {
	source *source
	start  int64
}

// Read yields the lines of a log that are not counted yet, until yield returns false.
func Read(ctx context.Context, ledger Ledger, path string, yield func(Line) bool) error {
	absolute, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	r := &reader{ledger: ledger, path: path, absolute: absolute, yield: yield}
	err = r.pass(ctx)
	for n := 1; n < maxPasses && (errors.Is(err, ErrChanged) || errors.Is(err, fs.ErrNotExist)); n++ {
		if errors.Is(err, fs.ErrNotExist) {
			time.Sleep(missingPause)
		}
		err = r.pass(ctx)
	}
	switch {
	case err == nil, errors.Is(err, ErrChanged):
		return r.markPassedFiles(ctx)
	case errors.Is(err, errStopped):
		return nil
	}
	return err
}

// pass is repeated without a limit for a reserved source, because that means that another log has made progress.
func (r *reader) pass(ctx context.Context) error {
	for {
		if err := r.readFiles(ctx); !errors.Is(err, errReserved) {
			return err
		}
	}
}

func (r *reader) readFiles(ctx context.Context) error {
	listed, err := r.ledger.Sources(ctx) // first, so that the files have all that it counts
	if err != nil {
		return err
	}
	files, err := listFiles(r.path)
	if err != nil {
		return err
	}
	if err := checkOtherReaders(r.path, files, listed); err != nil {
		return err
	}
	r.others = r.ledger.Reservations().ofOthers(r.absolute)
	known := newRecognizer(r.path, files, listed, r.runs, r.uncounted(listed))
	if err := checkCompressions(ctx, files, known); err != nil {
		return err
	}
	for _, f := range files {
		if !f.readable() {
			continue
		}
		err := withContent(ctx, f, func(c *content) error { return r.readFile(ctx, c, known) })
		incomplete := errors.Is(err, ErrUnreadable) && f.beingCompressed(files)
		forbidden := errors.Is(err, fs.ErrPermission) && f.stray
		if err != nil && !incomplete && !forbidden {
			return err
		}
	}
	return nil
}

// uncounted returns the sources, as they were yielded, of which other logs have lines that may yet be added. One that
// another process has moved may be any file's.
func (r *reader) uncounted(listed []Listed) map[string]*source {
	counted := map[string]int64{}
	for _, each := range listed {
		counted[each.Name] = each.Position
	}
	sources := map[string]*source{}
	for name, other := range r.others {
		if counted[name] < other.yielded.position && counted[name] <= max(other.start, r.ledger.Added(name)) {
			sources[name] = &other.yielded
		}
	}
	return sources
}

func (r *reader) readFile(ctx context.Context, c *content, known *recognizer) error {
	if finished := known.finished(c); finished != nil {
		known.passed(c.file, finished)
		return nil
	}
	m, err := known.recognize(c)
	if err != nil || m == nil {
		return err
	}
	if m.continues {
		if err := r.yieldLines(ctx, c, m.source); err != nil {
			return err
		}
	}
	known.passed(c.file, m.source)

	// Only what the cluster has counted gets a receipt: the program may yet fail to add what was yielded.
	if c.fingerprint == "" || r.runOf(m.source) >= 0 {
		return nil
	}
	receipt, err := m.source.receipt(c)
	if err != nil {
		return err
	}
	return r.resumeAt(ctx, receipt, 0)
}

func (r *reader) yieldLines(ctx context.Context, c *content, s *source) error {
	name, start := s.name(), s.position
	for {
		texts, positions, err := c.linesAfter(s.position)
		if err != nil || len(texts) == 0 {
			return err
		}
		next := &reservation{log: r.absolute, start: start, yielded: *s}
		next.yielded.advance(positions)
		if err := r.ledger.Reservations().reserve(next, r.others); err != nil {
			return err
		}
		if s.position == start {
			if err := r.beginRun(ctx, s); err != nil {
				return err
			}
		}
		*s = next.yielded
		for i, text := range texts {
			if !r.yield(Line{Text: text, Source: name, Position: positions[i]}) {
				return errStopped
			}
		}
	}
}

func (r *reader) runOf(s *source) int {
	return slices.IndexFunc(r.runs, func(each run) bool { return each.source == s })
}

func (r *reader) beginRun(ctx context.Context, s *source) error {
	if i := r.runOf(s); i >= 0 {
		r.runs = slices.Delete(r.runs, i, i+1)
	} else if err := r.resumeAt(ctx, s.name(), s.position); err != nil {
		return err
	}
	r.runs = append(r.runs, run{source: s, start: s.position})
	return nil
}

// resumeAt begins a new source at 0. So it may be continued by any file and any program that find it there.
func (r *reader) resumeAt(ctx context.Context, name string, expected int64) error {
	position, counted, err := r.ledger.Resume(ctx, name)
	switch {
	case err != nil:
		return err
	case position != expected:
		return ErrChanged
	case !counted:
		return r.ledger.Mark(ctx, name, 0)
	}
	return nil
}

// markPassedFiles keeps the last lines of rotated files from coming again in each call, if the program adds nothing for
// them. A program may collect lines before it adds them. So it has passed a file only once it has added a later line.
func (r *reader) markPassedFiles(ctx context.Context) error {
	passed := false
	for _, each := range slices.Backward(r.runs) {
		name, end := each.source.name(), each.source.position
		added := r.ledger.Added(name)
		if passed && added < end {
			if err := r.ledger.Mark(ctx, name, end); err != nil {
				return err
			}
		}
		passed = passed || added > each.start
	}
	return nil
}

// checkOtherReaders compares base names, because a program may have spelled the path in any way.
func checkOtherReaders(path string, files []file, listed []Listed) error {
	names := map[string]bool{filepath.Base(path): true}
	for _, f := range files {
		if !f.stray {
			names[filepath.Base(f.path)] = true
		}
	}
	for _, each := range listed {
		if _, base := filepath.Split(each.Name); names[base] {
			return otherReaderError(path, each.Name)
		}
	}
	return nil
}

// checkCompressions refuses to pass a file that cannot be read, unless an earlier call has read the log beyond it.
func checkCompressions(ctx context.Context, files []file, known *recognizer) error {
	for i, f := range slices.Backward(files) {
		if f.readable() || f.beingCompressed(files) {
			continue
		}
		for _, later := range slices.Backward(files[i:]) {
			if !later.readable() {
				continue
			}
			counted := false
			err := withContent(ctx, later, func(c *content) (err error) {
				counted, err = known.isCounted(c)
				return err
			})
			if err != nil || counted {
				return err
			}
		}
		return fmt.Errorf("%w: %s may have lines that are not counted, but only gzip can be read; decompress it, or "+
			"move it away, and rotate with gzip or with delaycompress", ErrUnreadable, f.path)
	}
	return nil
}

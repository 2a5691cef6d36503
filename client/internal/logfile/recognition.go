package logfile

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
)

// A file is recognized by its content. Names and inodes are reused, so they tell nothing.
//
// A source is called BASE:HASH:NUMBER. BASE is the name of the log that met the file first. HASH is that of the first
// line, and NUMBER keeps apart the files that share it. A source called BASE:HASH:NUMBER:gz-FINGERPRINT-POSITION counts
// nothing. It is a receipt: a compressed file has no line after that position, and need not be decompressed again.
var (
	sourceName  = regexp.MustCompile(`^([\w.-]*):([0-9a-f]{16}):(\d{1,9})$`)
	receiptName = regexp.MustCompile(`^(.*):gz-([0-9a-f]{16})-(\d{1,19})$`)
	foreignName = regexp.MustCompile(`^.*:([0-9a-f]{16})$`) // a program's own name for a file, by its first line
	baseByte    = regexp.MustCompile(`[\w.-]`)
)

const (
	maxBase = 128
	// The cluster keeps a source's first eight events, of which the reader adds one.
	headLines = 7
)

type source struct {
	base, hash string
	number     int
	position   int64   // up to which its lines are counted, or were yielded by this call
	head       []int64 // the positions of the first of those lines
}

func (s *source) name() string { return fmt.Sprintf("%s:%s:%d", s.base, s.hash, s.number) }

func (s *source) receipt(c *content) (string, error) {
	fingerprint := c.fingerprint
	size, err := c.size()
	if !c.file.final && size > offsetOf(s.position) {
		fingerprint = provisional(c)
	}
	return fmt.Sprintf("%s:gz-%s-%d", s.name(), fingerprint, s.position), err
}

// provisional is the fingerprint in a receipt that holds only until the file is final, because its last line waits.
func provisional(c *content) string { return digest([]byte(c.fingerprint)) }

func (s *source) advance(positions []int64) {
	if s.position == 0 || len(s.head) > 0 && s.position == s.head[len(s.head)-1] {
		head := slices.Concat(s.head, positions)
		s.head = head[:min(len(head), headLines)]
	}
	s.position = positions[len(positions)-1]
}

type match struct {
	source    *source
	continues bool  // the file has all that is counted. Otherwise it ends before that
	proof     int64 // the last of the source's positions that the file has
}

// recognizer serves one pass over the files of a log, oldest first.
type recognizer struct {
	base     string
	byHash   map[string][]*source
	files    []file
	foreign  map[string]string  // by hash, the names that a program has chosen
	reserved map[string]*source // by name, as they were yielded for other logs
	receipts map[string]*source // by fingerprint
	byPath   map[string]*source // those that were passed
	previous map[string]*source // by hash, the last one that was passed
}

// newRecognizer prefers the sources that this call has read from, which may be ahead of the cluster.
func newRecognizer(path string, files []file, listed []Listed, own []run, reserved map[string]*source) *recognizer {
	sources := map[string]*source{}
	for name, s := range reserved { // the cluster may not know them yet
		sources[name] = &source{base: s.base, hash: s.hash, number: s.number}
	}
	for _, each := range listed {
		if parts := sourceName.FindStringSubmatch(each.Name); parts != nil {
			number, _ := strconv.Atoi(parts[3])
			lines := slices.DeleteFunc(slices.Clone(each.Head), func(position int64) bool { return position <= 0 })
			sources[each.Name] = &source{base: parts[1], hash: parts[2], number: number, position: each.Position, head: lines}
		}
	}
	for _, each := range own {
		sources[each.source.name()] = each.source
	}

	r := &recognizer{
		base: baseOf(path), files: files, byHash: map[string][]*source{}, foreign: map[string]string{},
		receipts: map[string]*source{}, byPath: map[string]*source{}, previous: map[string]*source{},
		reserved: reserved,
	}
	for _, s := range sources {
		r.byHash[s.hash] = append(r.byHash[s.hash], s)
	}
	for _, each := range listed {
		if parts := foreignName.FindStringSubmatch(each.Name); parts != nil {
			r.foreign[parts[1]] = each.Name
		}
		if parts := receiptName.FindStringSubmatch(each.Name); parts != nil {
			position, _ := strconv.ParseInt(parts[3], 10, 64)
			if s := sources[parts[1]]; s != nil && s.position >= position {
				r.receipts[parts[2]] = s
			}
		}
	}
	return r
}

func baseOf(path string) string {
	base := []byte(filepath.Base(path))
	for i := range base {
		if !baseByte.Match(base[i : i+1]) {
			base[i] = '_'
		}
	}
	return string(base[:min(len(base), maxBase)])
}

// finished returns the source of a compressed file that has a receipt, or nil.
func (r *recognizer) finished(c *content) *source {
	if s := r.receipts[c.fingerprint]; s != nil || c.file.final {
		return s
	}
	return r.receipts[provisional(c)]
}

func (r *recognizer) passed(f file, s *source) { r.byPath[f.path], r.previous[s.hash] = s, s }

// isCounted reports whether more of a file is counted than its first line, which other files may share.
func (r *recognizer) isCounted(c *content) (bool, error) {
	if r.finished(c) != nil {
		return true, nil
	}
	first, err := c.firstLine()
	if err != nil || len(first) == 0 {
		return false, err
	}
	m, err := r.bestMatch(c, digest(first))
	return m != nil && offsetOf(m.proof) > c.first+int64(len(first)), err
}

// recognize returns a file's source, which may be a new one, or nil if it has no complete line, or is not ours.
func (r *recognizer) recognize(c *content) (*match, error) {
	if c.file.stray {
		m, err := r.recognizeStray(c)
		if skippable(c.file, err) {
			return nil, nil
		}
		return m, err
	}
	first, err := c.firstLine()
	if err != nil || len(first) == 0 {
		return nil, err
	}
	hash := digest(first)
	if name, ok := r.foreign[hash]; ok {
		return nil, otherReaderError(c.file.path, name)
	}
	if m, err := r.bestMatch(c, hash); m != nil || err != nil {
		return m, err
	}

	// Concurrent readers choose the same name, so that the cluster lets only one of them count.
	fresh := &source{base: r.base, hash: hash, number: 1}
	for _, s := range r.byHash[hash] {
		if s.base == r.base {
			fresh.number = max(fresh.number, s.number+1)
		}
	}
	r.byHash[hash] = append(r.byHash[hash], fresh)
	return &match{source: fresh, continues: true}, nil
}

// recognizeStray only continues a source of this log. Another log may do so too, if at most a header is counted.
func (r *recognizer) recognizeStray(c *content) (*match, error) {
	first, err := c.firstLine()
	if err != nil || len(first) == 0 {
		return nil, err
	}
	m, err := r.bestMatch(c, digest(first))
	if err == nil && m == nil && c.file.suspect {
		return nil, unknownFileError(c.file.path)
	}
	if err != nil || m == nil || !m.continues || m.source.base != r.base {
		return nil, err
	}
	if more, err := c.read(offsetOf(m.proof), 1); err != nil || len(more) == 0 {
		return m, err
	}
	contested, err := anyOther(c, r.files, func(other *content) (bool, error) { return r.contends(other, c, m.source) })
	switch {
	case !contested:
		return m, err
	case c.file.suspect:
		return nil, unknownFileError(c.file.path)
	}
	return nil, nil
}

// contends reports whether another file may be the one of a source that a stray continues.
func (r *recognizer) contends(other, stray *content, s *source) (bool, error) {
	if stray.file.suspect && !other.file.rotated {
		return false, nil
	}
	if too, err := continues(other, s); err != nil || !too {
		return false, err
	}
	if stray.file.suspect { // earlier rotated files may have the same header, but have their own sources
		if m, err := r.bestMatch(other, s.hash); err != nil || m != nil && m.source != s {
			return false, err
		}
	}
	if !other.file.stray {
		return true, nil
	}
	agrees, err := stray.agreesWith(other)
	return !agrees, err
}

func unknownFileError(path string) error {
	return fmt.Errorf("%w: %s may be a rotated file whose lines are not counted; to count them, pass it to ReadLog "+
		"once, or else move it away", ErrUnknownFile, path)
}

func (r *recognizer) bestMatch(c *content, hash string) (*match, error) {
	// In this order, a compressed file is read only forwards.
	slices.SortFunc(r.byHash[hash], func(a, b *source) int { return cmp.Compare(a.position, b.position) })
	var matches []*match
	for _, s := range r.byHash[hash] {
		if m, err := compare(c, s); err != nil {
			return nil, err
		} else if m != nil {
			matches = append(matches, m)
		}
	}
	slices.SortFunc(matches, func(a, b *match) int {
		return cmp.Or(cmp.Compare(offsetOf(b.proof), offsetOf(a.proof)), falseFirst(!a.continues, !b.continues),
			falseFirst(len(r.owners(c, a.source)) > 0, len(r.owners(c, b.source)) > 0),
			cmp.Compare(a.source.number, b.source.number), cmp.Compare(a.source.base, b.source.base))
	})
	for _, m := range matches {
		if fits, err := r.fits(c, m); err != nil || fits {
			return m, err
		}
	}
	return nil, nil
}

func (r *recognizer) fits(c *content, m *match) (bool, error) {
	if yielded := r.reserved[m.source.name()]; yielded != nil {
		if same, err := compare(c, yielded); err != nil || same == nil || !same.continues {
			return false, err
		}
	}
	switch {
	case c.file.rotated && m.continues:
		return true, nil
	case c.file.rotated:
		return r.isCopy(c, m)
	case !m.continues: // a file does not shrink
		return false, nil
	}
	// If the source's file has another name now, the current one only begins with the same lines.
	replaced := slices.DeleteFunc(r.owners(c, m.source), func(f file) bool { return !f.replaced || f.stray })
	renamed, err := anyOther(c, replaced, func(other *content) (bool, error) { return continues(other, m.source) })
	return !renamed, err
}

// owners returns the earlier files of a source, except for the same one in another compression.
func (r *recognizer) owners(c *content, s *source) []file {
	return slices.DeleteFunc(slices.Clone(r.files), func(f file) bool {
		return r.byPath[f.path] != s || f.stem() == c.file.stem()
	})
}

// anyOther reports whether one of the files, other than c, passes a test.
func anyOther(c *content, files []file, test func(*content) (bool, error)) (bool, error) {
	for _, f := range files {
		if f.path == c.file.path || !f.readable() {
			continue
		}
		passes := false
		err := withContent(c.ctx, f, func(other *content) (err error) {
			passes, err = test(other)
			return err
		})
		if !skippable(f, err) && (err != nil || passes) {
			return err == nil, err
		}
	}
	return false, nil
}

// skippable reports whether an error is no reason to fail at a file that is only compared. A stray may be anything.
func skippable(f file, err error) bool {
	return errors.Is(err, ErrUnreadable) || f.stray && (errors.Is(err, ErrLongLine) || errors.Is(err, fs.ErrPermission))
}

// otherReaderError refuses to go on, because the positions of a program that has read the log by itself do not tell
// which lines it has counted.
func otherReaderError(path, source string) error {
	return fmt.Errorf("%w: lines of %s are counted under the source %s, and would count again; move the counted files "+
		"to another directory, and delete that source with \"phononctl records forget\"", ErrOtherReader, path, source)
}

// compare returns nil if the file differs at one of the source's positions.
func compare(c *content, s *source) (*match, error) {
	earlier := slices.DeleteFunc(slices.Clone(s.head), func(position int64) bool { return position >= s.position })
	m := &match{source: s}
	for _, position := range append(earlier, s.position) {
		switch found, ok, err := c.positionAt(offsetOf(position)); {
		case err != nil, ok && found != position:
			return nil, err
		case !ok:
			return m, nil
		}
		m.proof = position
	}
	m.continues = true
	return m, nil
}

// isCopy decides about a rotated file that ends before a source's position, and has its first lines as far as they fit.
// A rotation by copy and truncate leaves such a file if lines were counted between its two steps.
func (r *recognizer) isCopy(c *content, m *match) (bool, error) {
	s := m.source
	if len(s.head) > 0 && m.proof == 0 { // if it is a copy, the program adds nothing for its lines
		return false, nil
	}
	agrees := false
	found, err := anyOther(c, r.files, func(other *content) (belongs bool, err error) {
		if belongs, err = r.belongsTo(other, s); err == nil && belongs {
			agrees, err = c.agreesWith(other)
		}
		return belongs, err
	})
	if err != nil || found {
		return agrees, err
	}

	// The source's file is gone, or is another log's. Lines that the previous file has too, such as a banner, prove
	// nothing for a source from before that one.
	if s.base != r.base {
		return false, nil
	}
	previous := r.previous[s.hash]
	if previous == nil || s.base == previous.base && s.number > previous.number {
		return true, nil
	}
	return m.proof != 0 && !slices.Contains(previous.head, m.proof), nil
}

func (r *recognizer) belongsTo(c *content, s *source) (bool, error) {
	if known := cmp.Or(r.byPath[c.file.path], r.finished(c)); known != nil {
		return known == s, nil
	}
	return continues(c, s)
}

func continues(c *content, s *source) (bool, error) {
	first, err := c.firstLine()
	if err != nil || digest(first) != s.hash {
		return false, err
	}
	m, err := compare(c, s)
	return m != nil && m.continues, err
}

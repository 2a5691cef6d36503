package logfile

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
)

// A file is recognized by its content. Names and inodes are reused, so they tell nothing.
//
// A source is called BASE:HASH:NUMBER. BASE is the log's name, and is only for people. HASH is that of the first line, and
// NUMBER keeps apart the files that share it. A source called BASE:HASH:NUMBER:gz-FINGERPRINT-POSITION counts nothing. It
// is a receipt: it says that a compressed file has no line after that position, and need not be decompressed again.
var (
	sourceName  = regexp.MustCompile(`^([\w.-]*):([0-9a-f]{16}):(\d{1,9})$`)
	receiptName = regexp.MustCompile(`^(.*):gz-([0-9a-f]{16})-(\d{1,19})$`)
	baseByte    = regexp.MustCompile(`[\w.-]`)
)

const (
	maxBase = 128
	// The cluster keeps a source's first eight events, of which the reader adds one.
	headLines = 7
	// A file is copied at least a page at a time, so a smaller one is not a copy in progress.
	page = 4096
)

type source struct {
	base, hash string
	number     int
	position   int64   // up to which its lines are counted, or were yielded by this call
	head       []int64 // the positions of the first of those lines
}

func (s *source) name() string { return fmt.Sprintf("%s:%s:%d", s.base, s.hash, s.number) }

func (s *source) receipt(c *content) string {
	return fmt.Sprintf("%s:gz-%s-%d", s.name(), c.fingerprint, s.position)
}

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

// strength orders matches by the offset of their proof, and then prefers one that continues.
func (m *match) strength() int64 {
	if m.continues {
		return 2*offsetOf(m.proof) + 1
	}
	return 2 * offsetOf(m.proof)
}

// recognizer serves one pass over the files of a log, oldest first.
type recognizer struct {
	base     string
	byHash   map[string][]*source
	files    []file
	receipts map[string]*source // by fingerprint
	byPath   map[string]*source // those that were passed
	previous map[string]*source // by hash, the last one that was passed
}

// newRecognizer prefers the sources that this call has read from, which may be ahead of the cluster.
func newRecognizer(path string, files []file, listed []Listed, own []run) *recognizer {
	sources := map[string]*source{}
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
		base: baseOf(path), files: files, byHash: map[string][]*source{},
		receipts: map[string]*source{}, byPath: map[string]*source{}, previous: map[string]*source{},
	}
	for _, s := range sources {
		r.byHash[s.hash] = append(r.byHash[s.hash], s)
	}
	for _, each := range listed {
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
func (r *recognizer) finished(c *content) *source { return r.receipts[c.fingerprint] }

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
	return m != nil && offsetOf(m.proof) > int64(len(first)), err
}

// recognize returns a file's source, which may be a new one, or nil if it has no complete line.
func (r *recognizer) recognize(c *content) (*match, error) {
	first, err := c.firstLine()
	if err != nil || len(first) == 0 {
		return nil, err
	}
	hash := digest(first)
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
		return cmp.Or(cmp.Compare(b.strength(), a.strength()),
			cmp.Compare(a.source.number, b.source.number), cmp.Compare(a.source.base, b.source.base))
	})
	for _, m := range matches {
		if m.continues {
			return m, nil
		}
		if copied, err := r.isCopy(c, m); err != nil || copied {
			return m, err
		}
	}
	return nil, nil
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

// isCopy decides about a file that ends before a source's position, and has its first lines as far as they fit. A
// rotation by copy and truncate leaves such a file if lines were counted between its two steps.
func (r *recognizer) isCopy(c *content, m *match) (bool, error) {
	s := m.source
	switch {
	case len(s.head) > 0 && m.proof == 0: // if it is a copy, the program adds nothing for its lines
		return false, nil
	case c.file.rotated:
	case len(s.head) == 0: // the cluster has only the position, from a guard
		return false, nil
	case m.proof != s.head[len(s.head)-1]:
		size, err := c.size()
		if err != nil {
			return false, err
		}
		if size < page {
			if shorter, err := c.hasLineAfter(m.proof); err != nil || shorter { // a shorter line in place of the next one
				return false, err
			}
		}
	}

	for _, f := range r.files {
		if f.path == c.file.path || !f.readable() {
			continue
		}
		var belongs, agrees bool
		err := withContent(c.ctx, f, func(other *content) (err error) {
			if belongs, err = r.belongsTo(other, s); err == nil && belongs {
				agrees, err = c.agreesWith(other)
			}
			return err
		})
		if !errors.Is(err, ErrUnreadable) && (err != nil || belongs) {
			return agrees, err
		}
	}

	// The source's file is gone. Lines that the previous file has too, such as a banner, prove nothing for a source from
	// before that one.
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
	first, err := c.firstLine()
	if err != nil || digest(first) != s.hash {
		return false, err
	}
	m, err := compare(c, s)
	return m != nil && m.continues, err
}

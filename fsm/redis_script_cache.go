package fsm

import (
	"github.com/tidwall/btree"

	"phonond/fsm/internal/dict"
)

// Limits of the script cache. Beyond them, the oldest scripts are evicted.
const (
	maxScripts     = 10_000
	maxScriptBytes = 32 << 20
)

// scripts is the script cache of EVALSHA.
type scripts struct {
	bySHA *dict.Dict[savedScript]
	order btree.Map[uint64, string] // SHA1s, in the order in which the scripts were added
	next  uint64
}

type savedScript struct {
	text string
	seq  uint64
}

func newScripts(h dict.Hasher) *scripts { return &scripts{bySHA: dict.New(h, scriptWeight)} }

// clone returns a copy in O(1). The copy can be read while s is changed.
func (s *scripts) clone() *scripts {
	return &scripts{bySHA: s.bySHA.Clone(), order: *s.order.Copy(), next: s.next}
}

func (s *scripts) len() int { return s.order.Len() }

func (s *scripts) get(sha []byte) (text string, ok bool) {
	if n := s.bySHA.Get(sha); n != nil {
		return n.Val.text, true
	}
	return "", false
}

// add caches a script, evicting the oldest if necessary, and reports whether it is new.
func (s *scripts) add(sha, text string) bool {
	if s.bySHA.Has([]byte(sha)) {
		return false
	}
	s.bySHA.Set(sha, savedScript{text: text, seq: s.next})
	s.order.Set(s.next, sha)
	s.next++
	for s.len() > 1 && (s.len() > maxScripts || s.bySHA.Bytes() > maxScriptBytes) {
		_, oldest, _ := s.order.PopMin()
		s.bySHA.Delete([]byte(oldest))
	}
	return true
}

// each calls f for all scripts, the oldest first, until it returns false.
func (s *scripts) each(f func(sha, text string) bool) {
	s.order.Scan(func(_ uint64, sha string) bool {
		text, _ := s.get([]byte(sha))
		return f(sha, text)
	})
}

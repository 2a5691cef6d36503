package suite

import (
	"fmt"
	"sync"
)

// MaxViolations is the number of violations that a run keeps. Later ones are mostly consequences.
const MaxViolations = 20

// Violations collects the violations of a run. It is safe for concurrent use.
type Violations struct {
	OnAdd func(text string) // if set, called for each violation that is kept

	mu      sync.Mutex
	list    []string
	dropped int
}

// Add records a violation.
func (v *Violations) Add(format string, args ...any) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.list) == MaxViolations {
		v.dropped++
		return
	}
	text := fmt.Sprintf(format, args...)
	v.list = append(v.list, text)
	if v.OnAdd != nil {
		v.OnAdd(text)
	}
}

// List returns the violations that were kept, and the number of further ones.
func (v *Violations) List() (kept []string, dropped int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.list, v.dropped
}

// RaftSafety checks observations of replicas against two of Raft's safety properties: Election
// Safety and State Machine Safety. It is safe for concurrent use.
type RaftSafety struct {
	report func(format string, args ...any)

	mu              sync.Mutex
	leaders         map[groupAt]string
	digests         map[groupAt]string
	terms, compared int
}

// groupAt identifies a term or a log index within one Raft group.
type groupAt struct {
	group string
	n     uint64
}

// maxDigests bounds the memory for digests: beyond it, all are dropped. A one-hour run has fewer.
const maxDigests = 1 << 20

// NewRaftSafety returns a checker that passes violations to report.
func NewRaftSafety(report func(format string, args ...any)) *RaftSafety {
	return &RaftSafety{report: report, leaders: map[groupAt]string{}, digests: map[groupAt]string{}}
}

// Leader records that node leads group in term. It reports whether the term had no known leader.
func (s *RaftSafety) Leader(group, node string, term uint64) (first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	other, ok := s.leaders[groupAt{group: group, n: term}]
	if !ok {
		s.terms++
	} else if other != node {
		s.report("group %s has two leaders in term %d: %s and %s", group, term, other, node)
	}
	s.leaders[groupAt{group: group, n: term}] = node
	return !ok
}

// Digest records the digest of node's state machine after it has applied the entry at index.
func (s *RaftSafety) Digest(group, node string, index uint64, digest string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.digests) > maxDigests {
		clear(s.digests)
	}
	switch other, ok := s.digests[groupAt{group: group, n: index}]; {
	case !ok:
		s.digests[groupAt{group: group, n: index}] = digest
	case other != digest:
		s.report("group %s diverged at index %d: node %s has digest %s, another replica had %s", group, index, node, digest, other)
	default:
		s.compared++
	}
}

// Reset drops all observations. Call it after a recovery, which reuses terms and indexes.
func (s *RaftSafety) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.leaders)
	clear(s.digests)
}

// Counts returns the number of terms with a known leader, and of digest comparisons that passed.
func (s *RaftSafety) Counts() (terms, compared int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.terms, s.compared
}

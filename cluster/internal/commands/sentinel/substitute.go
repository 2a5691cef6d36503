package sentinel

import (
	"maps"
	"slices"
	"sync"
	"time"

	"phonond/fsm/system"
)

const (
	// blockedAfter is how long all probes of this node's client port must fail before it names a substitute. Within
	// that time, the sentinels can probe all other ports again, so that the first choice is the best one.
	blockedAfter = 3 * time.Second
	// unblockedAfter is how long the port must work before the substitute is withdrawn, so that a flapping port does
	// not move clients back and forth.
	unblockedAfter = 10 * time.Second
	// maxResultAge is how long the results in a sentinel's poll count.
	maxResultAge = 3 * time.Second
)

// substitution chooses the node that sentinels name instead of this one, while none of them can connect to its client
// port. Any node serves any command, so leadership need not move. The sentinels agree because only the leader chooses.
type substitution struct {
	mu      sync.Mutex
	results map[string]results // by sentinel
	blocked bool
	since   time.Time // when blocked last changed
	needed  bool      // blocked, with hysteresis
	chosen  string
}

// results are a sentinel's probes.
type results struct {
	reached  map[string]bool // by node
	received time.Time
}

// update records a sentinel's results. It returns the substitute, or "" for none, and whether that has changed.
func (s *substitution) update(
	state *system.State, self, from string, reached map[string]bool, now time.Time,
) (chosen string, changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.results[from] = results{reached: reached, received: now}
	maps.DeleteFunc(s.results, func(_ string, r results) bool { return now.Sub(r.received) > maxResultAge })

	if blocked := s.allProbesFail(self); blocked != s.blocked {
		s.blocked = blocked
		s.since = now
	}
	delay := unblockedAfter
	if s.blocked {
		delay = blockedAfter
	}
	if now.Sub(s.since) >= delay {
		s.needed = s.blocked
	}
	if s.needed {
		chosen = s.choose(state, self)
	}
	changed = chosen != s.chosen
	s.chosen = chosen
	return chosen, changed
}

// allProbesFail reports whether a node was probed, and nobody reached it. One success is enough: a failed link, or a
// firewall between regions, is no fault of the port.
func (s *substitution) allProbesFail(node string) bool {
	failed := false
	for _, r := range s.results {
		reached, probed := r.reached[node]
		if reached {
			return false
		}
		failed = failed || probed
	}
	return failed
}

// current returns the substitute, or "".
func (s *substitution) current() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.chosen
}

// blockedSince returns since when all probes of this node's client port have failed, or zero.
func (s *substitution) blockedSince() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.blocked {
		return time.Time{}
	}
	return s.since
}

// choose returns the best reachable node: in this region, or else outside the witness regions. Among equals it keeps
// the current one. It returns "" if there is none, as when no node can connect to any client port.
func (s *substitution) choose(state *system.State, self string) (best string) {
	me := state.Node(self)
	if me == nil {
		return ""
	}
	const (
		inWitnessRegion = iota + 1
		inOtherRegion
		inThisRegion
	)
	bestRank := 0
	for _, n := range state.Nodes {
		if n.ID == self || !s.reachable(state, n, me.Region) {
			continue
		}
		rank := inOtherRegion
		if n.Region == me.Region {
			rank = inThisRegion
		} else if slices.Contains(state.Witnesses, n.Region) {
			rank = inWitnessRegion
		}
		if rank > bestRank || rank == bestRank && n.ID == s.chosen {
			best, bestRank = n.ID, rank
		}
	}
	return best
}

// reachable reports whether this node's clients can probably connect to n. A probe from within another region does
// not show that, because client ports are often closed to other regions.
func (s *substitution) reachable(state *system.State, n system.Node, region string) bool {
	for id, r := range s.results {
		from := state.Node(id)
		if from == nil || !r.reached[n.ID] {
			continue
		}
		if from.Region == region || from.Region != n.Region {
			return true
		}
	}
	return false
}

package grouptest

import (
	"sync"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/status"
)

// SpaceHarness is a harness in which the test sets each replica's disk space level.
type SpaceHarness struct {
	*Harness
	mu     sync.Mutex
	levels map[string]status.SpaceLevel
}

// WithSpace lets the test set the free space of the replicas that it opens afterwards.
func WithSpace(r *Harness) *SpaceHarness {
	s := &SpaceHarness{Harness: r, levels: map[string]status.SpaceLevel{}}
	r.Heartbeats = true
	r.Configure = func(c *group.Config) {
		c.Space = func() status.Space {
			s.mu.Lock()
			defer s.mu.Unlock()
			switch level := s.levels[c.Node]; level {
			case status.SpaceFull:
				return status.Space{Level: level}
			default:
				return status.Space{Level: level, Free: 100 << 20, Room: 90 << 20}
			}
		}
	}
	return s
}

// Set sets the space level of the named replicas.
func (s *SpaceHarness) Set(level status.SpaceLevel, names ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range names {
		s.levels[name] = level
	}
}

// All sets the space level of every disk, and waits until the leader has polled them.
func (s *SpaceHarness) All(level status.SpaceLevel) {
	for _, server := range s.Servers {
		s.Set(level, string(server.ID))
	}
	time.Sleep(2 * PollInterval)
}

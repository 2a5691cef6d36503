package metrics

import (
	"context"
	"slices"
	"time"
)

// livenessInterval is how often the nodes' reachability is checked.
const livenessInterval = 2 * time.Second

// Watch records nodes becoming unreachable and reachable again, until ctx is done. Only one node of the cluster
// does so at a time: see [SampleSource].
func (s *Sampler) Watch(ctx context.Context) {
	ticker := time.NewTicker(livenessInterval)
	defer ticker.Stop()
	var before []string
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		unreachable, ok := s.Unreachable()
		if !ok {
			before = nil
			continue
		}
		s.compare(before, unreachable, time.Now())
		before = unreachable
	}
}

// compare records the differences between two sets of unreachable nodes as events.
func (s *Sampler) compare(before, unreachable []string, now time.Time) {
	for _, node := range unreachable {
		if !slices.Contains(before, node) {
			s.AddEvent(Event{At: now.UnixMilli(), Node: node, What: "the node does not answer"})
		}
	}
	for _, node := range before {
		if !slices.Contains(unreachable, node) {
			s.AddEvent(Event{At: now.UnixMilli(), Node: node, What: "the node answers again"})
		}
	}
}

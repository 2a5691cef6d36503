package metrics

import (
	"context"
	"slices"
	"time"
)

// livenessInterval is how often the nodes' reachability is checked.
const lookEvery = 2 * time.Second

// Watch records nodes becoming unreachable and reachable again, until ctx is done. Only one node of the cluster
// does so at a time: see [SampleSource].
func (s *Sampler) Watch(ctx context.Context) {
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	var before []string
	for {
		select {
		case <-ctx.Done():
			return
		case <-look.C:
		}
		silent, mine := s.Silent()
		if !mine {
			before = nil
			continue
		}
		s.compare(before, silent, time.Now())
		before = silent
	}
}

// compare records the differences between two sets of unreachable nodes as events.
func (s *Sampler) compare(before, silent []string, now time.Time) {
	for _, node := range silent {
		if !slices.Contains(before, node) {
			s.Tell(Event{At: now.UnixMilli(), Node: node, What: "the node does not answer"})
		}
	}
	for _, node := range before {
		if !slices.Contains(silent, node) {
			s.Tell(Event{At: now.UnixMilli(), Node: node, What: "the node answers again"})
		}
	}
}

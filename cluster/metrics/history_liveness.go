package metrics

import (
	"context"
	"slices"
	"time"
)

// lookEvery is the time between two looks at which nodes answer.
const lookEvery = 2 * time.Second

// Watch notes which nodes stop answering, and which answer again, until ctx ends. Only one node of the cluster at a time does it: the one
// for which Silent returns true.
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

// compare notes how the nodes that do not answer have changed.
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

package history

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/tasks"
)

// Archive keeps a copy of every node's history, so that it outlives the node's crash or restart.
type Archive struct {
	// Fetch returns the history after a Unix time, in seconds, of each node that responds.
	Fetch func(after int64) map[string]History

	mu    sync.Mutex
	nodes map[string]History // the values are never modified
}

// Run copies the nodes' new samples and events until ctx is done.
func (a *Archive) Run(ctx context.Context) {
	last := time.Unix(0, 0)
	for now := range tasks.Ticks(ctx, SampleInterval) {
		a.add(a.Fetch(max(last.Add(-2*SampleInterval).Unix(), 0)), now) // the overlap covers a missed reply
		last = now
	}
}

func (a *Archive) add(latest map[string]History, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.nodes == nil {
		a.nodes = map[string]History{}
	}
	for node, h := range latest {
		a.nodes[node] = merge(a.nodes[node], h, 0)
	}
	maps.DeleteFunc(a.nodes, func(node string, h History) bool {
		_, responds := latest[node]
		return !responds && h.last() < now.Add(-time.Hour).Unix()
	})
}

// Since returns the history of all nodes after a Unix time in seconds, and which of them have responded.
func (a *Archive) Since(after int64) (all map[string]History, responded map[string]bool) {
	latest := a.Fetch(after)
	all = map[string]History{}
	responded = map[string]bool{}
	a.mu.Lock()
	defer a.mu.Unlock()
	for node, h := range a.nodes {
		if _, ok := latest[node]; !ok {
			all[node] = merge(History{}, h, after)
		}
	}
	for node, h := range latest {
		all[node] = merge(a.nodes[node], h, after)
		responded[node] = true
	}
	return all, responded
}

const stepSeconds = int64(SampleInterval / time.Second)

// last returns the Unix time of the last sample.
func (h History) last() int64 {
	if len(h.Series) == 0 {
		return h.From
	}
	return h.From + int64(len(h.Series[0].Values)-1)*stepSeconds
}

// merge returns the samples and events of latest, preceded by those that only old has. It drops what is not after
// the given Unix time, or more than an hour older than the last sample.
func merge(old, latest History, after int64) History {
	end := latest.last()
	if len(latest.Series) == 0 { // the node has just started
		end = old.last()
	}
	n := int(min(max((end-after)/stepSeconds, 0), int64(kept)))
	merged := History{From: end - int64(n-1)*stepSeconds}
	series := map[Name][]int64{}
	for _, h := range []History{old, latest} {
		// A restart shifts the sampling times.
		offset := int(math.Round(float64(h.From-merged.From) / float64(stepSeconds)))
		for _, s := range h.Series {
			for i, v := range s.Values {
				if v == Missing || offset+i < 0 || offset+i >= n {
					continue
				}
				if series[s.Name] == nil {
					series[s.Name] = slices.Repeat([]int64{Missing}, n)
				}
				series[s.Name][offset+i] = v
			}
		}
	}

	for _, s := range latest.Series { // a series without a value still tells that the node has it
		if series[s.Name] == nil {
			series[s.Name] = slices.Repeat([]int64{Missing}, n)
		}
	}
	for name, values := range series {
		merged.Series = append(merged.Series, Series{Name: name, Values: values})
	}
	sortSeries(merged.Series)
	merged.Events = mergeEvents(old, latest, max(after, end-3600))
	return merged
}

// mergeEvents returns the events of latest, preceded by the earlier ones of old. It drops those that are not after
// the given Unix time.
func mergeEvents(old, latest History, after int64) []Event {
	earlier := old.Events
	if len(latest.Events) > 0 {
		i, _ := slices.BinarySearchFunc(earlier, latest.Events[0].At, func(e Event, at int64) int {
			return cmp.Compare(e.At, at)
		})
		earlier = earlier[:i]
	}
	events := slices.DeleteFunc(slices.Concat(earlier, latest.Events), func(e Event) bool {
		return e.At <= after*1000
	})
	return events[max(len(events)-2*MaxEvents, 0):] // ordinary events and audit entries each have that limit
}

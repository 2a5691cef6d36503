package console

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/client/admin"
)

const (
	// A sample is slow if it exceeds slowFactor times the baseline.
	slowFactor = 4
	// A node counts as slow after minSlowSamples slow samples, until minNormalSamples consecutive normal ones.
	minSlowSamples, minNormalSamples = 3, 2
	// minBaselineSamples is the number of samples needed for a baseline.
	minBaselineSamples = 12
)

// latencyMetrics lists the metrics that reveal a slow node, each with a label and a floor in µs up to which no
// sample is slow.
var latencyMetrics = []struct {
	what, counts string
	least        int64
}{
	{what: "command-p99", counts: "command", least: 20_000},
	{what: "commit-p99", counts: "commit", least: 20_000},
	{what: "sync-p99", counts: "fsync", least: 20_000},
}

// slowPeriod is a period in which one latency metric of a node was high.
type slowPeriod struct {
	node, counts   string
	from, to       int64 // start and end of the period, in Unix seconds
	ongoing        bool
	most, baseline int64 // peak and normal latency, in µs
}

// slowPeriods returns the slow periods of all nodes in the last hour.
func slowPeriods(all []admin.NodeHistory) (list []slowPeriod) {
	for _, w := range latencyMetrics {
		for _, n := range all {
			series := seriesOf(n, w.what)
			for _, group := range slices.Sorted(maps.Keys(series)) {
				values := series[group]
				baseline := baseline(all, n, w.what, values)
				if baseline < 0 {
					continue
				}
				counts := w.counts
				if group != "" {
					counts += " in group " + group
				}
				for _, r := range runs(values, max(slowFactor*baseline, w.least)) {
					list = append(list, slowPeriod{
						node:     n.Node,
						counts:   counts,
						from:     n.From + int64(r.first)*n.Step,
						to:       n.From + int64(r.last)*n.Step,
						ongoing:  r.ongoing,
						most:     r.most,
						baseline: baseline,
					})
				}
			}
		}
	}
	return list
}

// seriesOf returns a metric's samples by group. All groups share one disk, so sync latencies are combined into
// a single series.
func seriesOf(n admin.NodeHistory, what string) map[string][]int64 {
	series := map[string][]int64{}
	for _, s := range n.Series {
		switch {
		case s.What != what:
		case what != "sync-p99":
			series[s.Group] = s.Values
		case series[""] == nil:
			series[""] = slices.Clone(s.Values)
		default:
			for i, v := range s.Values {
				series[""][i] = max(series[""][i], v)
			}
		}
	}
	return series
}

// baseline returns a node's normal value of a metric, or -1 if unknown. It is the 25th percentile of the node's
// own samples, because the node may have been slow most of the time. For disk syncs, the median of the region's
// other nodes applies if it is lower.
func baseline(all []admin.NodeHistory, n admin.NodeHistory, what string, values []int64) int64 {
	baseline := int64(-1)
	if own := sorted(values); len(own) >= minBaselineSamples {
		baseline = own[len(own)/4]
	}
	if what != "sync-p99" {
		return baseline
	}
	var others []int64
	for _, other := range all {
		if other.Region == n.Region && other.Node != n.Node {
			others = append(others, seriesOf(other, what)[""]...)
		}
	}
	others = sorted(others)
	if len(others) >= minBaselineSamples && (baseline < 0 || others[len(others)/2] < baseline) {
		baseline = others[len(others)/2]
	}
	return baseline
}

// sorted returns the samples in ascending order, without the missing ones.
func sorted(values []int64) []int64 {
	list := slices.DeleteFunc(slices.Clone(values), func(v int64) bool { return v < 0 })
	slices.Sort(list)
	return list
}

// run is a range of samples above a limit.
type run struct {
	first, last int
	most        int64
	ongoing     bool // the run extends to the end of the series
}

// runs returns the ranges of samples above limit. Missing samples are ignored.
func runs(values []int64, limit int64) (list []run) {
	var r run
	// Samples of the current run above the limit, and consecutive samples below it at the run's end.
	above, below := 0, 0
	for i, v := range values {
		switch {
		case v > limit:
			if above == 0 {
				r = run{first: i}
			}
			r.last = i
			r.most = max(r.most, v)
			above++
			below = 0
		case v >= 0 && above > 0:
			below++
			if below == minNormalSamples {
				if above >= minSlowSamples {
					list = append(list, r)
				}
				above, below = 0, 0
			}
		}
	}
	r.ongoing = true
	if above >= minSlowSamples {
		list = append(list, r)
	}
	return list
}

func (t slowPeriod) String() string {
	return fmt.Sprintf("%s p99 up to %s (baseline %s)", t.counts, micros(t.most), micros(t.baseline))
}

// slowNode describes a node that is currently slow.
type slowNode struct{ Node, Text string }

// slowNow describes the nodes that are currently slow: since when, and by which metrics.
func slowNow(all []admin.NodeHistory) (list []slowNode) {
	times := slices.DeleteFunc(slowPeriods(all), func(t slowPeriod) bool { return !t.ongoing })
	for _, n := range all {
		since, why := int64(0), []string{}
		for _, t := range times {
			if t.node != n.Node || n.Unreachable {
				continue
			}
			if since == 0 || t.from < since {
				since = t.from
			}
			why = append(why, t.String())
		}
		if len(why) > 0 {
			at := time.Unix(since, 0).UTC().Format("15:04:05 UTC")
			list = append(list, slowNode{
				Node: n.Node,
				Text: fmt.Sprintf("node %s has been slow since %s: %s.", n.Node, at, strings.Join(why, "; ")),
			})
		}
	}
	return list
}

// slowOn filters slow by node. An empty node selects all.
func slowOn(slow []slowNode, node string) []slowNode {
	return slices.DeleteFunc(slices.Clone(slow), func(s slowNode) bool { return node != "" && s.Node != node })
}

// slowEvents returns an event for the start and the end of each slow period.
func slowEvents(all []admin.NodeHistory) (list []admin.Event) {
	for _, t := range slowPeriods(all) {
		list = append(list, admin.Event{At: t.from * 1000, Node: t.node, What: "the node became slow: " + t.String()})
		if !t.ongoing {
			list = append(list, admin.Event{
				At:   t.to * 1000,
				Node: t.node,
				What: "the node recovered: latency of " + t.counts + " is back to normal",
			})
		}
	}
	return list
}

package console

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/client"
)

const (
	// A value is high if it is more than high times what is usual.
	slowFactor = 4
	// minSlowSamples is how many values have to be high until a node counts as slow. It is slow until as many as calm are not.
	minSlowSamples, minNormalSamples = 3, 2
	// minBaselineSamples is how many values a node needs until its own past says what is usual.
	minBaselineSamples = 12
)

// latencyMetrics are the measures that show a slow node, what they count, and the time in µs up to which a value is never high.
var latencyMetrics = []struct {
	what, counts string
	least        int64
}{
	{"command-p99", "commands", 20_000}, {"commit-p99", "log entries", 20_000}, {"sync-p99", "writes to its disk", 20_000},
}

// slowPeriod is a time in which a measure of a node was high.
type slowPeriod struct {
	node, counts   string
	from, to       int64 // Unix time in seconds
	ongoing        bool
	most, baseline int64 // µs
}

// slowPeriods returns when nodes were slow in the last hour.
func slowPeriods(all []client.NodeHistory) (list []slowPeriod) {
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
					counts += " of group " + group
				}
				for _, r := range runs(values, max(slowFactor*baseline, w.least)) {
					list = append(list, slowPeriod{n.Node, counts, n.From + int64(r.first)*n.Step, n.From + int64(r.last)*n.Step, r.ongoing, r.most, baseline})
				}
			}
		}
	}
	return list
}

// seriesOf returns the values of a measure by group. A node has one disk for all groups, so what is measured there counts together.
func seriesOf(n client.NodeHistory, what string) map[string][]int64 {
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

// baseline returns what is usual for a measure of a node, -1 if that is not known. That is the lowest quarter of its own values, because the
// node may have been slow for most of the time. For disks it is also the median of the other nodes in the region, if that is lower.
func baseline(all []client.NodeHistory, n client.NodeHistory, what string, values []int64) int64 {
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
	if others = sorted(others); len(others) >= minBaselineSamples && (baseline < 0 || others[len(others)/2] < baseline) {
		baseline = others[len(others)/2]
	}
	return baseline
}

// sorted returns the values that are not missing.
func sorted(values []int64) []int64 {
	list := slices.DeleteFunc(slices.Clone(values), func(v int64) bool { return v < 0 })
	slices.Sort(list)
	return list
}

// run is a part of a series in which the values are above a limit.
type run struct {
	first, last int
	most        int64
	ongoing     bool // up to the end of the series
}

// runs returns the parts of a series that are above a limit. Values that are missing say nothing.
func runs(values []int64, limit int64) (list []run) {
	var r run
	above, below := 0, 0 // how many values of r are above the limit, and how many since then are not
	for i, v := range values {
		switch {
		case v > limit:
			if above == 0 {
				r = run{first: i}
			}
			r.last, r.most = i, max(r.most, v)
			above, below = above+1, 0
		case v >= 0 && above > 0:
			if below++; below == minNormalSamples {
				if above >= minSlowSamples {
					list = append(list, r)
				}
				above, below = 0, 0
			}
		}
	}
	if r.ongoing = true; above >= minSlowSamples {
		list = append(list, r)
	}
	return list
}

func (t slowPeriod) String() string {
	return fmt.Sprintf("of a hundred %s, one took up to %s (usually %s)", t.counts, micros(t.most), micros(t.baseline))
}

// slowNode is a node that is slow now.
type slowNode struct{ Node, Text string }

// slowNow says which nodes are slow, since when, and why they count as slow.
func slowNow(all []client.NodeHistory) (list []slowNode) {
	times := slices.DeleteFunc(slowPeriods(all), func(t slowPeriod) bool { return !t.ongoing })
	for _, n := range all {
		since, why := int64(0), []string{}
		for _, t := range times {
			if t.node != n.Node {
				continue
			}
			if since == 0 || t.from < since {
				since = t.from
			}
			why = append(why, t.String())
		}
		if len(why) > 0 {
			at := time.Unix(since, 0).UTC().Format("15:04:05 UTC")
			list = append(list, slowNode{n.Node, fmt.Sprintf("node %s has been slow since %s: %s.", n.Node, at, strings.Join(why, "; "))})
		}
	}
	return list
}

// slowOn returns what is said of one node, or of all if node is "".
func slowOn(slow []slowNode, node string) []slowNode {
	return slices.DeleteFunc(slices.Clone(slow), func(s slowNode) bool { return node != "" && s.Node != node })
}

// slowEvents returns when nodes became slow, and when they were fast again.
func slowEvents(all []client.NodeHistory) (list []client.Event) {
	for _, t := range slowPeriods(all) {
		list = append(list, client.Event{At: t.from * 1000, Node: t.node, What: "the node became slow: " + t.String()})
		if !t.ongoing {
			list = append(list, client.Event{At: t.to * 1000, Node: t.node, What: "the node is not slow any more: its " + t.counts + " take as long as usual"})
		}
	}
	return list
}

package console

import (
	"slices"

	"phonond/client"
)

// metric is a series of PHONON.HISTORY.
type metric struct {
	what, title string
	unit        string // "us", "bytes" or "" for a count
	byGroup     bool   // one line per group, whichever node leads it; otherwise one per node
}

// chartedMetrics are in the order of the page.
var chartedMetrics = []metric{
	{"commands", "Commands per second", "", false}, {"command-p99", "Command latency p99", "us", false}, {"command-p50", "Command latency p50", "us", false},
	{"commits", "Commits per second", "", true}, {"commit-p99", "Commit latency p99", "us", true}, {"sync-p99", "Disk fsync latency p99", "us", false},
	{"locks", "Locks held", "", true}, {"lock-waiters", "Lock waiters", "", true}, {"lock-wait-p99", "Lock wait p99", "us", true},
	{"sessions", "Sessions", "", true}, {"references", "References", "", true}, {"completions", "Pending completions", "", true},
	{"oldest-record", "Oldest unstored record", "us", true}, {"oldest-completion", "Oldest completion", "us", true},
	{"failing", "Failing resources", "", true}, {"dead-letters", "Dead letters", "", true},
	{"clients", "Connections", "", false}, {"waiting", "Blocked clients", "", true}, {"memory", "Memory", "bytes", false},
	{"mirror-lag", "Mirror lag", "us", false},
}

// charts is the data that assets/charts.js draws.
type charts struct {
	From   int64   `json:"from"` // Unix seconds of the first value
	Step   int64   `json:"step"`
	Events []int64 `json:"events"` // Unix seconds
	Charts []chart `json:"charts"`
}

type chart struct {
	Title string `json:"title"`
	Unit  string `json:"unit"`
	By    string `json:"by"` // node or group
	Lines []line `json:"lines"`
}

type line struct {
	Name   string  `json:"name"`
	Style  int     `json:"style"`  // the same for a node or group in every chart, and different within a chart
	Values []int64 `json:"values"` // -1 where a sample is missing
}

func readCharts(r *request) (any, error) {
	all, err := r.lastHour(r.ctx)
	return chartsOf(all, r.query.Get("node")), err
}

// chartsOf returns the charts of one node, or of all if node is "". It omits metrics without a sample.
func chartsOf(all []client.NodeHistory, node string) charts {
	t := timelineOf(all)
	c := charts{From: t.from, Step: t.step, Events: []int64{}, Charts: []chart{}}
	other, _ := events(all, node)
	for _, e := range other {
		c.Events = append(c.Events, e.At/1000)
	}
	var nodes, groups []string
	for _, n := range all {
		nodes = append(nodes, n.Node)
		for _, s := range n.Series {
			if s.Group != "" && !slices.Contains(groups, s.Group) {
				groups = append(groups, s.Group)
			}
		}
	}
	slices.Sort(groups)
	for _, m := range chartedMetrics {
		next, names := chart{Title: m.title, Unit: m.unit, By: "node"}, nodes
		if m.byGroup {
			next.By, names = "group", groups
		}
		for style, name := range names {
			values := t.line(func(n client.NodeHistory, s client.Measure) bool {
				return s.What == m.what && (node == "" || n.Node == node) && (m.byGroup && s.Group == name || !m.byGroup && n.Node == name)
			}, largest)
			if values != nil && (name != "system" || slices.Max(values) > 0) { // that group has no clients' data
				next.Lines = append(next.Lines, line{name, style, values})
			}
		}
		if next.Lines != nil {
			c.Charts = append(c.Charts, next)
		}
	}
	return c
}

package console

import (
	"cmp"
	"slices"

	"phonond/client/admin"
)

// metric is a series of PHONON.HISTORY.
type metric struct {
	what, title string
	unit        string // "us", "bytes", "%" for hundredths of a percent, or "" for a count
	byGroup     bool   // one line per group, whichever node leads it; otherwise one per node
}

// resources is the section that the node page shows.
const resources = "Resources"

// sections are the charts under their headings, in the order of the page.
var sections = []struct {
	title   string
	metrics []metric
}{
	{title: "Commands", metrics: []metric{
		{what: "commands", title: "Commands per second"},
		{what: "command-p99", title: "Command latency p99", unit: "us"},
		{what: "command-p50", title: "Command latency p50", unit: "us"},
		{what: "clients", title: "Connections"},
		{what: "waiting", title: "Blocked clients", byGroup: true},
	}},
	{title: resources, metrics: []metric{
		{what: "cpu", title: "CPU", unit: "%"},
		{what: "memory", title: "Memory", unit: "bytes"},
		{what: "disk-free", title: "Free disk space", unit: "bytes"},
	}},
	{title: "Replication", metrics: []metric{
		{what: "commits", title: "Commits per second", byGroup: true},
		{what: "commit-p99", title: "Commit latency p99", unit: "us", byGroup: true},
		{what: "sync-p99", title: "Disk fsync latency p99", unit: "us"},
		{what: "mirror-lag", title: "Mirror lag", unit: "us"},
	}},
	{title: "Locks and sessions", metrics: []metric{
		{what: "locks", title: "Locks held", byGroup: true},
		{what: "lock-waiters", title: "Lock waiters", byGroup: true},
		{what: "lock-wait-p99", title: "Lock wait p99", unit: "us", byGroup: true},
		{what: "sessions", title: "Sessions", byGroup: true},
	}},
	{title: "References and records", metrics: []metric{
		{what: "references", title: "References", byGroup: true},
		{what: "completions", title: "Pending completions", byGroup: true},
		{what: "oldest-record", title: "Oldest unstored record", unit: "us", byGroup: true},
		{what: "oldest-completion", title: "Oldest completion", unit: "us", byGroup: true},
		{what: "failing", title: "Failing resources", byGroup: true},
		{what: "dead-letters", title: "Dead letters", byGroup: true},
	}},
}

// chartQuery selects charts. An empty Node or Section selects all.
type chartQuery struct {
	Node, Section string
	Minutes       int64
}

// chartQuery returns the selection in the request's address. The history has at most an hour.
func (r *request) chartQuery() chartQuery {
	return chartQuery{
		Node:    r.query.Get("node"),
		Section: r.query.Get("section"),
		Minutes: int64(min(cmp.Or(r.offset("minutes"), 60), 60)),
	}
}

// charts is the data that assets/charts.js draws.
type charts struct {
	From   int64    `json:"from"` // Unix seconds of the first value
	Step   int64    `json:"step"`
	Events []int64  `json:"events"` // Unix seconds
	Notes  []string `json:"notes"`  // the text of each event
	Charts []chart  `json:"charts"`
}

type chart struct {
	Section string   `json:"section"`
	Title   string   `json:"title"`
	Unit    string   `json:"unit"`
	By      string   `json:"by"` // node or group
	Lines   []line   `json:"lines"`
	Missing []string `json:"missing,omitempty"` // the nodes without a CPU or disk figure
}

type line struct {
	Name   string  `json:"name"`
	Style  int     `json:"style"`  // the same for a node or group in every chart, and different within a chart
	Values []int64 `json:"values"` // -1 where a sample is missing
}

func readCharts(r *request) (any, error) {
	all, err := r.lastHour(r.ctx)
	return chartsOf(all, r.chartQuery()), err
}

// chartsOf returns the selected charts. It omits metrics without a sample.
func chartsOf(all []admin.NodeHistory, q chartQuery) charts {
	t := timelineOf(all, 60*q.Minutes)
	c := charts{From: t.from, Step: t.step, Events: []int64{}, Charts: []chart{}}
	other, _ := events(all, q.Node)
	for _, e := range other {
		c.Events = append(c.Events, e.At/1000)
		c.Notes = append(c.Notes, cmp.Or(e.Node, "cluster")+": "+e.What)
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
	for _, section := range sections {
		for _, m := range section.metrics {
			next := t.chart(m, q.Node, nodes, groups)
			next.Section = section.title
			if next.Lines != nil && (q.Section == "" || q.Section == section.title) {
				c.Charts = append(c.Charts, next)
			}
		}
	}
	return c
}

// chart returns the chart of a metric on one node, or on all if node is "".
func (t timeline) chart(m metric, node string, nodes, groups []string) chart {
	c := chart{Title: m.title, Unit: m.unit, By: "node"}
	names := nodes
	if m.byGroup {
		c.By = "group"
		names = groups
	}

	for style, name := range names {
		values := t.line(func(n admin.NodeHistory, s admin.Measure) bool {
			lineName := n.Node
			if m.byGroup {
				lineName = s.Group
			}
			nodeSelected := node == "" || n.Node == node
			return s.What == m.what && nodeSelected && lineName == name
		}, largest)
		switch {
		case values != nil && (name != "system" || slices.Max(values) > 0): // that group has no clients' data
			c.Lines = append(c.Lines, line{Name: name, Style: style, Values: values})
		case (m.what == "cpu" || m.what == "disk-free") && node == "" && name != "":
			c.Missing = append(c.Missing, name)
		}
	}
	return c
}

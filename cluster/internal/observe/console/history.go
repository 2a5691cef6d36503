package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"phonond/client/admin"
)

// hour is the data of the metrics page.
type hour struct {
	chartQuery
	Nodes    []admin.NodeHistory
	Slow     []slowNode
	Log      eventLog
	Measures []metricRow
}

// metricRow is a table row with the latest and the peak value of a chart's line.
type metricRow struct {
	Metric, Of, Now, Peak string
	PeakAtMs              int64
}

func readHour(r *request) (any, error) {
	all, err := r.lastHour(r.ctx)
	if err != nil {
		return nil, err
	}
	h := hour{
		chartQuery: r.chartQuery(),
		Nodes:      slices.DeleteFunc(slices.Clone(all), func(n admin.NodeHistory) bool { return n.Node == "" }),
	}
	if h.Node != "" && !slices.ContainsFunc(h.Nodes, func(n admin.NodeHistory) bool { return n.Node == h.Node }) {
		return nil, fmt.Errorf("no history of node %q is known", h.Node)
	}
	h.Log = r.eventLog(all, h.Node)
	h.Slow = slowOn(slowNow(all), h.Node)
	c := chartsOf(all, h.chartQuery)
	for _, chart := range c.Charts {
		for _, l := range chart.Lines {
			peak := slices.Max(l.Values)
			at := c.From + c.Step*int64(slices.Index(l.Values, peak))
			h.Measures = append(h.Measures, metricRow{
				Metric:   chart.Title,
				Of:       chart.By + " " + l.Name,
				Now:      formatSample(chart.Unit, l.Values[len(l.Values)-1]),
				Peak:     formatSample(chart.Unit, peak),
				PeakAtMs: at * 1000,
			})
		}
	}
	return h, nil
}

func formatSample(unit string, v int64) string {
	switch {
	case v < 0:
		return "no sample"
	case unit == "%":
		return fmt.Sprintf("%.1f %%", float64(v)/100)
	case unit == "bytes" && v >= 1<<30:
		return fmt.Sprintf("%.1f GiB", float64(v)/(1<<30))
	case unit == "bytes":
		return count((v+1<<19)>>20) + " MiB" // rounded to the nearest
	case unit == "us":
		return micros(v)
	}
	return count(v)
}

const eventRows = 15

// eventLog keeps audit entries separate from other events, so that a burst of commands cannot bury a failure.
type eventLog struct {
	Other, Audit table[admin.Event]
	Unreachable  []string // the nodes whose latest events are unknown
}

func (r *request) eventLog(all []admin.NodeHistory, node string) eventLog {
	other, audit := events(all, node)
	rows := min(r.rows, eventRows)
	log := eventLog{Other: pageOfSize(r, "events", other, rows), Audit: pageOfSize(r, "audit", audit, rows)}
	for _, n := range all {
		if n.Unreachable && (node == "" || n.Node == node) {
			log.Unreachable = append(log.Unreachable, n.Node)
		}
	}
	return log
}

// outageOf returns the node or group whose outage an event begins or ends. subject is "" for any other event.
func outageOf(e admin.Event) (subject string, begins bool) {
	starts := func(text string) bool { return e.Outcome == "" && strings.HasPrefix(e.What, text) }
	group := "group " + e.Group
	switch {
	case e.Node != "" && starts("the node is down"):
		return "node " + e.Node, true
	case e.Node != "" && (starts("the node is up again") || starts("the node was removed")):
		return "node " + e.Node, false
	case starts(group + " has lost its quorum"):
		return group, true
	case starts(group + " has a quorum"):
		return group, false
	}
	return "", false
}

// events returns the events of a node, or of all nodes if node is "", newest first.
func events(all []admin.NodeHistory, node string) (other, audit []admin.Event) {
	list := slowEvents(all)
	for _, n := range all {
		for _, e := range n.Events {
			if subject, _ := outageOf(e); subject == "" { // a group's outage belongs to no node
				e.Node = cmp.Or(e.Node, n.Node)
			}
			list = append(list, e)
		}
	}
	slices.SortStableFunc(list, func(a, b admin.Event) int { return cmp.Compare(a.At, b.At) })
	ongoing := map[string]bool{} // by the subject of an outage
	list = slices.DeleteFunc(list, func(e admin.Event) bool {
		// Several nodes may report the start or the end of an outage. The earliest is the most accurate.
		subject, begins := outageOf(e)
		was, known := ongoing[subject]
		ongoing[subject] = begins
		return subject != "" && known && was == begins
	})
	for _, e := range slices.Backward(list) {
		switch {
		case node != "" && e.Node != node && (e.Node != "" || e.Group == ""):
		case e.Outcome != "":
			audit = append(audit, e)
		default:
			other = append(other, e)
		}
	}
	return other, audit
}

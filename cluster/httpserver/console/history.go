package console

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"phonond/client"
)

// hour is the data of the "Last hour" page.
type hour struct {
	Node     string // the node to show; "" for all nodes
	Slow     []slowNode
	Events   eventLog
	Measures []metricRow
}

// metricRow is a table row with the current and peak value of a metric.
type metricRow struct{ Node, What, Group, Now, Most, When string }

func readHour(ctx context.Context, admin *user, q url.Values) (any, error) {
	all, err := admin.lastHour(ctx)
	h := hour{Node: q.Get("node")}
	h.Events, h.Slow = events(all, h.Node), slowOn(slowNow(all), h.Node)
	for _, n := range all {
		if h.Node != "" && n.Node != h.Node {
			continue
		}
		for _, s := range n.Series {
			at, most := 0, int64(-1)
			for i, v := range s.Values {
				if v > most {
					at, most = i, v
				}
			}
			if most >= 0 {
				when := time.Unix(n.From+int64(at)*n.Step, 0).UTC().Format("15:04:05 UTC")
				h.Measures = append(h.Measures, metricRow{n.Node, metricLabels[s.What], s.Group, formatMetric(s.What, s.Values[len(s.Values)-1]), formatMetric(s.What, most), when})
			}
		}
	}
	return h, err
}

// metricLabels maps metric names to display labels.
var metricLabels = map[string]string{
	"commands": "commands per second", "command-p50": "command latency p50", "command-p99": "command latency p99", "clients": "clients",
	"commits": "commits per second", "commit-p99": "commit latency p99", "sync-p99": "fsync latency p99",
	"sessions": "sessions", "waiting": "blocked clients", "lock-wait-p99": "lock wait p99", "memory": "memory",
}

// formatMetric formats a sample with its unit, or returns "" for a missing sample.
func formatMetric(what string, v int64) string {
	switch {
	case v < 0:
		return ""
	case what == "memory":
		return fmt.Sprintf("%d MiB", v>>20)
	case slices.Contains([]string{"command-p50", "command-p99", "commit-p99", "sync-p99", "lock-wait-p99"}, what):
		return micros(v)
	}
	return fmt.Sprint(v)
}

func micros(v int64) string {
	return (time.Duration(v) * time.Microsecond).Round(10 * time.Microsecond).String()
}

// eventLog keeps audit entries separate from other events, so that a burst of commands cannot bury a failure.
type eventLog struct{ Other, Audit eventList }

// eventList holds events, newest first. Those in Earlier are collapsed on the page.
type eventList struct{ Latest, Earlier []client.Event }

func (l *eventList) add(e client.Event) {
	if len(l.Latest) < shownEvents {
		l.Latest = append(l.Latest, e)
	} else {
		l.Earlier = append(l.Earlier, e)
	}
}

const shownEvents = 25

// events returns the events of a node, or of all nodes if node is "".
func events(all []client.NodeHistory, node string) eventLog {
	list := slowEvents(all)
	for _, n := range all {
		for _, e := range n.Events {
			e.Node = cmp.Or(e.Node, n.Node)
			list = append(list, e)
		}
	}
	if node != "" {
		list = slices.DeleteFunc(list, func(e client.Event) bool { return e.Node != node })
	}
	slices.SortStableFunc(list, func(a, b client.Event) int { return cmp.Compare(b.At, a.At) })
	var h eventLog
	for _, e := range list {
		if e.Who != "" || e.Outcome != "" { // older releases set Who but not Outcome
			h.Audit.add(e)
		} else {
			h.Other.add(e)
		}
	}
	return h
}

// serveHistoryJSON serves the last hour's metrics for the charts.
func (s *Console) serveHistoryJSON(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	u, err := s.user(r)
	var all []client.NodeHistory
	if err == nil {
		all, err = u.lastHour(ctx)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	json.NewEncoder(w).Encode(all) // an error means that the browser has disconnected
}

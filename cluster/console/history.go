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

// hour is the page of the last hour.
type hour struct {
	Node     string // "" for all
	Slow     []slowNode
	Events   eventLog
	Measures []metricRow
}

// metricRow is a row with the present and the largest value.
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

// metricLabels are the measures in words.
var metricLabels = map[string]string{
	"commands": "commands a second", "command-p50": "median of the commands", "command-p99": "99th percentile of the commands", "clients": "clients",
	"commits": "log entries a second", "commit-p99": "99th percentile of the log entries", "sync-p99": "99th percentile of the writes to the disk",
	"sessions": "sessions", "waiting": "waiting clients", "lock-wait-p99": "99th percentile of the waits for locks", "memory": "memory",
}

// formatMetric returns a value with its unit, "" if there is none.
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

// eventLog has the entries of the audit log apart from the other events, so that many commands do not hide a failure.
type eventLog struct{ Other, Audit eventList }

// eventList has events, the latest first. The page shows those in Earlier only on request.
type eventList struct{ Latest, Earlier []client.Event }

func (l *eventList) add(e client.Event) {
	if len(l.Latest) < shownEvents {
		l.Latest = append(l.Latest, e)
	} else {
		l.Earlier = append(l.Earlier, e)
	}
}

const shownEvents = 25

// events returns what happened on a node, or on all if node is "".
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
		if e.Who != "" || e.Outcome != "" { // nodes of older releases name only the user
			h.Audit.add(e)
		} else {
			h.Other.add(e)
		}
	}
	return h
}

// serveHistoryJSON answers with the last hour for the charts.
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
	json.NewEncoder(w).Encode(all) // an error means that the browser is gone
}

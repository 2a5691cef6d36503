package e2e

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// TestHealthProbesKeepPassingWhenOtherRegionIsLost checks the metrics of a healthy cluster, and that the probes of one
// region's nodes keep passing when the other region is lost.
func TestHealthProbesKeepPassingWhenOtherRegionIsLost(t *testing.T) {
	t.Parallel()
	c := start(t, spreadKeys)
	east, west := c.Nodes()[:2], c.Nodes()[2:]
	conn := dial(t, east[0].RESP)
	do(t, conn, "SET", "k", "v")
	do(t, conn, "LOCK.ACQUIRE", "nightly", "worker", "60000")

	// Each replica exports whether it leads, and the leader exports each follower's lag.
	for _, name := range []string{"system", "us-east-1", "us-west-1"} {
		until(t, "one leader of "+name+" with caught-up followers", func() error {
			leaders, peers := 0.0, 0
			for _, n := range c.Nodes() {
				page := scrape(t, n)
				leaders += page.sum(fmt.Sprintf("phonond_group_leads{group=%q}", name))
				for line := range page {
					if strings.HasPrefix(line, fmt.Sprintf("phonond_group_peer_lag_entries{group=%q,", name)) {
						peers++
					}
				}
			}
			if leaders != 1 || peers < 2 {
				return fmt.Errorf("got %v leaders and %d follower lag series, want 1 and at least 2", leaders, peers)
			}
			return nil
		})
	}
	until(t, "the lock to be counted", func() error {
		held := 0.0
		for _, n := range c.Nodes() {
			held += scrape(t, n).sum("phonond_locks_held{")
		}
		if held != 1 {
			return fmt.Errorf("%v locks are held", held)
		}
		return nil
	})
	if n := scrape(t, east[0]).sum(`phonond_commands_total{command="set",outcome="ok"}`); n != 1 {
		t.Errorf("phonond_commands_total counts %v SETs, want 1", n)
	}

	// Wait for readiness first: a node is ready only once it has caught up with each group's leader.
	for _, n := range east {
		until(t, n.ID+" to be ready", func() error {
			if code, text := get(t, n, "/readyz"); code != http.StatusOK {
				return fmt.Errorf("%d %s", code, text)
			}
			return nil
		})
	}
	must(t, c.Kill(west...))
	until(t, "the loss of the other region to be seen", func() error {
		if code, text := get(t, east[0], "/readyz?group=us-west-1"); code != http.StatusServiceUnavailable {
			return fmt.Errorf("%d %s", code, text)
		}
		return nil
	})
	for _, n := range east {
		for _, probe := range []string{"/livez", "/readyz", "/readyz?group=us-east-1"} {
			if code, text := get(t, n, probe); code != http.StatusOK {
				t.Errorf("%s, %s: %d %s", n.ID, probe, code, text)
			}
		}
	}
}

func get(t *testing.T, n *proctest.Node, path string) (code int, body string) {
	t.Helper()
	return visit(t, n, "GET "+path, "")
}

// metrics has the values of one scrape, by name and labels.
type metrics map[string]float64

func scrape(t *testing.T, n *proctest.Node) metrics {
	t.Helper()
	code, body := get(t, n, "/metrics")
	if code != http.StatusOK {
		t.Fatalf("%s: %d %s", n.ID, code, body)
	}
	all := metrics{}
	for line := range strings.Lines(body) {
		space := strings.LastIndexByte(line, ' ') // a label's value may contain spaces
		if strings.HasPrefix(line, "#") || space < 0 {
			continue
		}
		v, err := strconv.ParseFloat(strings.TrimSpace(line[space:]), 64)
		must(t, err)
		all[line[:space]] = v
	}
	return all
}

// sum adds up the series whose name and labels start with prefix.
func (m metrics) sum(prefix string) (sum float64) {
	for name, v := range m {
		if strings.HasPrefix(name, prefix) {
			sum += v
		}
	}
	return sum
}

package reference

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"phonond/cluster/internal/observe/metrics"
)

// TestMetricsPageIsUpToDate compares metrics.md with the metric definitions, or regenerates it with -update.
func TestMetricsPageIsUpToDate(t *testing.T) {
	var b strings.Builder
	b.WriteString(`# Metrics

<!-- Generated from the metric definitions: make gen -->

Each node serves these at ` + "`/metrics`" + ` of its [HTTP port](../operate/monitoring.md#prometheus). They describe one node, so sum them
for the cluster. Counters reset when the node restarts. It also exports the standard process and Go metrics, ` + "`process_*` and `go_*`" + `.

| metric | kind | labels | |
|---|---|---|---|
`)
	for _, r := range metrics.Definitions() {
		labels := strings.Join(r.Labels, ", ")
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", r.Name, r.Kind, labels, r.Help)
	}
	if *update {
		if err := os.WriteFile("reference/metrics.md", []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if read(t, "reference/metrics.md") != b.String() {
		t.Error("docs/reference/metrics.md is out of date: run make gen")
	}
}

//go:build unix

package kubernetes

import (
	"bytes"
	"os"
	"testing"
)

// "make chart" checks this too, but a change to the alerts gives no reason to run it.
func TestChartHasTheAlertsOfTheManual(t *testing.T) {
	t.Chdir("../../../..")
	manual, err := os.ReadFile("docs/monitoring/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	chart, err := os.ReadFile("scripts/package/chart/files/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	if _, rules, _ := bytes.Cut(chart, []byte("\n")); !bytes.Equal(rules, manual) {
		t.Error("the chart's alerts are outdated: run make chart CHART=-update")
	}
}

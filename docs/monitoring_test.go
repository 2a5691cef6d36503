package docs_test

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"phonond/cluster/metrics"
)

// TestMonitoringUsesMetricsThatExist compares the alerts and the dashboard with the table of metrics and their labels.
func TestMonitoringUsesMetricsThatExist(t *testing.T) {
	var alerts struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal([]byte(read(t, "monitoring/alerts.yaml")), &alerts); err != nil {
		t.Fatal(err)
	}
	expressions := map[string]string{}
	for _, g := range alerts.Groups {
		for _, r := range g.Rules {
			expressions[r.Alert] = r.Expr
			if r.Annotations["summary"] == "" || r.Annotations["action"] == "" {
				t.Errorf("alert %s does not say what is wrong and what to do", r.Alert)
			}
		}
	}
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal([]byte(read(t, "monitoring/dashboard.json")), &dashboard); err != nil {
		t.Fatal(err)
	}
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			expressions[p.Title+": "+target.Expr] = target.Expr
		}
	}
	if len(expressions) < 20 {
		t.Errorf("only %d expressions were found", len(expressions))
	}
	for name, expr := range expressions {
		for _, used := range regexp.MustCompile(`phonond_\w+`).FindAllString(expr, -1) {
			used = strings.TrimSuffix(used, "_bucket")
			if !slices.ContainsFunc(metrics.Definitions(), func(r *metrics.Definition) bool { return r.Name == used }) {
				t.Errorf("%s: there is no metric %s", name, used)
			}
		}
	}
}

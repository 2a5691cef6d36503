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

// TestAlertsAndDashboardUseDefinedMetrics checks that every phonond metric in a PromQL expression is defined, and that
// every alert has a summary and an action.
func TestAlertsAndDashboardUseDefinedMetrics(t *testing.T) {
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
				t.Errorf("alert %s lacks the annotation summary or action", r.Alert)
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
		t.Errorf("found %d expressions, want at least 20", len(expressions))
	}
	for name, expr := range expressions {
		for _, used := range regexp.MustCompile(`phonond_\w+`).FindAllString(expr, -1) {
			used = strings.TrimSuffix(used, "_bucket")
			if !slices.ContainsFunc(metrics.Definitions(), func(r *metrics.Definition) bool { return r.Name == used }) {
				t.Errorf("%s uses undefined metric %s", name, used)
			}
		}
	}
}

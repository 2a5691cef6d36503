package reference

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"phonond/cluster/internal/observe/metrics"
)

// rule is an alerting or recording rule.
type rule struct {
	Alert, Expr string
	Annotations map[string]string
}

func readRules(t *testing.T) (rules []rule) {
	var alerts struct{ Groups []struct{ Rules []rule } }
	if err := yaml.Unmarshal([]byte(read(t, "monitoring/alerts.yaml")), &alerts); err != nil {
		t.Fatal(err)
	}
	for _, g := range alerts.Groups {
		rules = append(rules, g.Rules...)
	}
	if len(rules) < 20 {
		t.Fatalf("found %d rules, want at least 20", len(rules))
	}
	return rules
}

// readPanels returns the dashboard's expressions, including those in collapsed rows.
func readPanels(t *testing.T) (expressions []string) {
	type panel struct {
		Panels  []panel
		Targets []struct{ Expr string }
	}
	panels := make([]panel, 1)
	if err := json.Unmarshal([]byte(read(t, "monitoring/dashboard.json")), &panels[0]); err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(panels); i++ {
		panels = append(panels, panels[i].Panels...)
		for _, target := range panels[i].Targets {
			expressions = append(expressions, target.Expr)
		}
	}
	if len(expressions) < 20 {
		t.Fatalf("found %d expressions, want at least 20", len(expressions))
	}
	return expressions
}

func TestAlertsHaveSummaryAndAction(t *testing.T) {
	for _, r := range readRules(t) {
		if r.Alert != "" && (r.Annotations["summary"] == "" || r.Annotations["action"] == "") {
			t.Errorf("alert %s lacks the annotation summary or action", r.Alert)
		}
	}
}

func TestAlertsAndDashboardUseDefinedMetrics(t *testing.T) {
	expressions := readPanels(t)
	for _, r := range readRules(t) {
		expressions = append(expressions, r.Expr, r.Annotations["summary"])
	}
	for _, used := range regexp.MustCompile(`phonond_\w+`).FindAllString(strings.Join(expressions, " "), -1) {
		used = strings.TrimSuffix(used, "_bucket")
		if used != clusterLabel && !slices.ContainsFunc(metrics.Definitions(), func(r *metrics.Definition) bool { return r.Name == used }) {
			t.Errorf("undefined metric %s", used)
		}
	}
}

const (
	clusterLabel = "phonond_cluster"
	sameNode     = "on (job, cluster, instance)"
	addCluster   = "* " + sameNode + " group_left (phonond_cluster) instance:phonond_cluster:info"
	inCluster    = " and " + sameNode + " instance:phonond_cluster:info{phonond_cluster="
)

var (
	selector = regexp.MustCompile(`\b(up|(phonond|process|go)_\w+)\b(\{.*?\})?(\[.*?\]\))?`)
	// combining matches whatever can combine the series of several nodes, up to its operand or label list.
	combining = regexp.MustCompile(`\b(?:(sum|min|max|avg|group|count|count_values|stddev|stdvar|topk|bottomk|quantile|scalar|absent\w*)` +
		`\s*(?:(by|without)\s*\(([^)]*)\))?|(on|ignoring))\s*\(`)
)

// parenthesized returns the text before the first unmatched closing parenthesis.
func parenthesized(text string) string {
	depth := 0
	for i, c := range text {
		if c == '(' {
			depth++
		} else if c == ')' {
			depth--
			if depth < 0 {
				return text[:i]
			}
		}
	}
	return text
}

// keepsClustersApart reports whether an alert's expression adds the cluster's label before it combines nodes, and
// never drops it.
func keepsClustersApart(expr string) bool {
	for _, at := range combining.FindAllStringIndex(expr, -1) {
		match := combining.FindStringSubmatch(expr[at[0]:])
		listed, inner := strings.Contains(match[3], clusterLabel), parenthesized(expr[at[1]:])
		ok := false
		switch modifier := match[2] + match[4]; modifier {
		case "by", "without":
			ok = listed == (modifier == "by") && strings.Contains(inner, addCluster)
		case "on":
			ok = strings.HasPrefix(expr[at[0]:], sameNode) ||
				strings.Contains(inner, clusterLabel) && strings.Contains(expr[:at[0]], addCluster) && strings.Contains(expr[at[1]:], addCluster)
		}
		if !ok {
			return false
		}
	}
	return strings.Contains(expr, addCluster)
}

// selectsCluster reports whether every selector of a query is restricted to the cluster.
func selectsCluster(query, cluster string) bool {
	const mark = "\x00"
	query = strings.ReplaceAll(query, inCluster+cluster+"}", mark)
	return !slices.ContainsFunc(selector.FindAllStringIndex(query, -1), func(at []int) bool {
		return !strings.HasPrefix(query[at[1]:], mark)
	})
}

func TestAlertsKeepClustersApart(t *testing.T) {
	queries := regexp.MustCompile(`printf "(.*?)"`)
	for _, r := range readRules(t) {
		if r.Alert != "" && !keepsClustersApart(r.Expr) {
			t.Errorf("%s must use %q, and keep that label wherever it combines nodes", r.Alert, addCluster)
		}
		for _, query := range queries.FindAllStringSubmatch(r.Annotations["summary"]+r.Annotations["action"], -1) {
			if !selectsCluster(query[1], "%q") {
				t.Errorf("an annotation of %s queries all clusters: %s", r.Alert, query[1])
			}
		}
	}
	for _, bad := range []string{
		"x", "max(x ADD)", "max by (group) (x ADD)", "max by (phonond_cluster) (x) ADD", "max without (instance) (x) ADD",
		"sum without (phonond_cluster) (x ADD)", "x ADD unless on () y ADD", "x ADD and on (phonond_cluster) y", "absent(x ADD)",
	} {
		if keepsClustersApart(strings.ReplaceAll(bad, "ADD", addCluster)) {
			t.Errorf("the check accepts %s", bad)
		}
	}
}

func TestDashboardShowsOneCluster(t *testing.T) {
	for _, expr := range readPanels(t) {
		if !selectsCluster(expr, `"$cluster"`) {
			t.Errorf(`%s: every metric must be followed by%s"$cluster"}`, expr, inCluster)
		}
	}
}

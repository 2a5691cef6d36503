package proctest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
)

// Prometheus is a running server.
type Prometheus struct {
	*Process
	url string
}

// StartPrometheus starts a Prometheus that scrapes the cluster and evaluates docs/monitoring/alerts.yaml. If
// quick is set, it drops the rules' "for" delays above 15 s, and lets records wait only 3 s.
func StartPrometheus(c *Cluster, dir string, quick bool) (*Prometheus, error) {
	text, err := os.ReadFile("docs/monitoring/alerts.yaml")
	if err != nil {
		return nil, fmt.Errorf("read alert rules (run this from the repository's root): %w", err)
	}
	if quick {
		text = regexp.MustCompile(`(?m)^ +for: (30s|\d+[mh])\n`).ReplaceAll(text, nil)
		text = regexp.MustCompile(`(phonond_oldest_[^>]+>) \d+`).ReplaceAll(text, []byte("$1 3"))
	}
	conf := "global: {scrape_interval: 1s, evaluation_interval: 1s}\nrule_files: [alerts.yaml]\n" +
		"scrape_configs:\n- job_name: phonond\n"
	if c.opts.Password != "" {
		conf += fmt.Sprintf("  basic_auth: {username: default, password: %q}\n", c.opts.Password)
	}
	conf += "  static_configs:\n  - targets:\n"
	for _, n := range c.Nodes() {
		conf += fmt.Sprintf("    - %q\n", n.HTTP)
	}
	return RunPrometheus(dir, conf, text)
}

// RunPrometheus starts a Prometheus with a configuration, and with rules in the file alerts.yaml.
func RunPrometheus(dir, conf string, rules []byte) (*Prometheus, error) {
	for name, text := range map[string][]byte{"alerts.yaml": rules, "prometheus.yaml": []byte(conf)} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			return nil, err
		}
	}
	addr, err := FreeAddr()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command("prometheus", "--config.file="+filepath.Join(dir, "prometheus.yaml"),
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+addr)
	process, err := StartProcess(cmd)
	return &Prometheus{Process: process, url: "http://" + addr}, err
}

// Firing returns the sorted names of the firing alerts.
func (p *Prometheus) Firing(ctx context.Context) (names []string, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, p.url+"/api/v1/alerts", nil)
	if err != nil {
		return nil, err
	}
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	var page struct {
		Data struct {
			Alerts []struct {
				State  string
				Labels map[string]string
			}
		}
	}
	if err := json.NewDecoder(reply.Body).Decode(&page); err != nil {
		return nil, err
	}
	for _, a := range page.Data.Alerts {
		if a.State == "firing" {
			names = append(names, a.Labels["alertname"])
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

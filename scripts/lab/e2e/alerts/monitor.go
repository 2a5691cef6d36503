//go:build unix

package alerts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
)

const (
	httpPort = "8379"
	// The delays of the rules and of Alertmanager are divided by speedup and capped at longestDelay, which keeps the
	// order in which the alerts fire.
	speedup      = 5
	longestDelay = 35 * time.Second
)

// background lists the alerts that the test's clusters raise without any fault.
var background = []string{"PhonondBackupOld", "PhonondCertificateEnds"}

// monitor is a Prometheus that discovers a cluster's nodes, an Alertmanager, and its receiver.
type monitor struct {
	prometheus   *proctest.Prometheus
	alertmanager *proctest.Process
	receiver     *httptest.Server

	mu       sync.Mutex
	received []string
}

var delay = regexp.MustCompile(`(for|group_wait): (\d+[smh])`)

// shortened reads a file of docs/monitoring, and shortens its delays.
func shortened(name string) (string, error) {
	text, err := os.ReadFile(filepath.Join("docs/monitoring", name))
	short := delay.ReplaceAllStringFunc(string(text), func(setting string) string {
		match := delay.FindStringSubmatch(setting)
		d, _ := time.ParseDuration(match[2]) // the pattern matches only durations
		return fmt.Sprintf("%s: %ds", match[1], min(d/speedup, longestDelay)/time.Second)
	})
	return strings.Replace(short, "contact_seconds > 60", fmt.Sprint("contact_seconds > ", 60/speedup), 1), err
}

// startMonitor returns once Prometheus has scraped the nodes.
func startMonitor(ctx context.Context, c *proctest.Cluster, password string) (m *monitor, err error) {
	rules, err1 := shortened("alerts.yaml")
	routes, err2 := shortened("alertmanager.yaml")
	addr, err3 := proctest.FreeAddr()
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, err
	}
	m = new(monitor)
	m.receiver = httptest.NewServer(http.HandlerFunc(m.receive))
	routes = strings.Replace(routes, "  - name: phonond\n",
		"  - name: phonond\n    webhook_configs: [{url: '"+m.receiver.URL+"', send_resolved: false}]\n", 1)
	file := filepath.Join(c.Dir(), "alertmanager.yaml")
	if err = os.WriteFile(file, []byte(routes), 0o600); err == nil {
		m.alertmanager, err = proctest.StartProcess(exec.Command("prometheus-alertmanager",
			"--config.file="+file, "--storage.path="+filepath.Join(c.Dir(), "alertmanager"),
			"--web.listen-address="+addr, "--cluster.listen-address="))
	}
	if err == nil {
		m.prometheus, err = proctest.RunPrometheus(c.Dir(), prometheusConfig(c, addr, password), []byte(rules))
	}
	if err == nil {
		err = proctest.Within(ctx, fireTimeout, func() error { return m.scraped(ctx) })
	}
	if err != nil {
		m.close()
		return nil, err
	}
	return m, nil
}

func prometheusConfig(c *proctest.Cluster, alertmanager, password string) string {
	auth := fmt.Sprintf("basic_auth: {username: default, password: %q}", password)
	conf := "global: {scrape_interval: 2s, evaluation_interval: 2s}\nrule_files: [alerts.yaml]\n" +
		"alerting: {alertmanagers: [{static_configs: [{targets: ['" + alertmanager + "']}]}]}\n" +
		"scrape_configs:\n- job_name: phonond\n  " + auth + "\n  http_sd_configs:\n"
	for _, id := range []string{"a-1", "b-1"} {
		host, _, _ := net.SplitHostPort(c.Node(id).RESP)
		conf += fmt.Sprintf("  - {url: 'http://%s:%s/targets', refresh_interval: 5s, %s}\n", host, httpPort, auth)
	}
	return conf
}

// scraped returns nil once the short-lived certificates of the nodes have raised their alert.
func (m *monitor) scraped(ctx context.Context) error {
	firing, err := m.prometheus.Firing(ctx)
	if err == nil && !slices.ContainsFunc(firing, func(name string) bool { return slices.Contains(background, name) }) {
		err = errors.New("no node has been scraped")
	}
	return err
}

func (m *monitor) receive(_ http.ResponseWriter, r *http.Request) {
	var notification struct{ GroupLabels map[string]string }
	name := "an invalid notification"
	if json.NewDecoder(r.Body).Decode(&notification) == nil {
		name = notification.GroupLabels["alertname"]
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !slices.Contains(background, name) {
		m.received = append(m.received, name)
	}
}

// pages returns the alert of each notification so far, sorted.
func (m *monitor) pages() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(slices.Values(m.received))
}

func (m *monitor) close() {
	if m.prometheus != nil {
		m.prometheus.Kill()
	}
	if m.alertmanager != nil {
		m.alertmanager.Kill()
	}
	m.receiver.Close()
}

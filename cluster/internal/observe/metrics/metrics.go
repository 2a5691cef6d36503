// Package metrics exports a node's Prometheus metrics. Package node wires it to the node. A scrape reads counters
// that the node maintains anyway; only the durations in [Metrics.Timers] are measured for it. The package never
// affects how requests are served.
package metrics

import (
	"log/slog"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"phonond/cluster/internal/group"
)

// Metrics is the Prometheus registry of one node.
type Metrics struct {
	registry                *prometheus.Registry
	logWrite, apply, commit *prometheus.HistogramVec
}

// New returns the metrics of a node.
func New(s Source) *Metrics {
	m := &Metrics{
		registry: prometheus.NewRegistry(),
		logWrite: logWrite.vec(),
		apply:    apply.vec(),
		commit:   commit.vec(),
	}
	m.registry.MustRegister(
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		collector{s}, m.logWrite, m.apply, m.commit,
	)
	return m
}

// Timers returns the histograms for the stages of a group's writes.
func (m *Metrics) Timers(name string) group.Timers {
	return group.Timers{
		LogWrite: m.logWrite.WithLabelValues(name),
		Apply:    m.apply.WithLabelValues(name),
		Commit:   m.commit.WithLabelValues(name),
	}
}

// Handler returns the HTTP handler for scrapes.
func (m *Metrics) Handler(log *slog.Logger) http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelWarn),
		ErrorHandling:     promhttp.ContinueOnError,
		EnableOpenMetrics: true,
	})
}

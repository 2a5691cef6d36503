// Package metrics describes a node to Prometheus. A scrape reads the counters that the node has anyway; only the durations of
// [Metrics.Timers] are measured for it.
package metrics

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"phonond/cluster/clock"
	"phonond/cluster/group"
	"phonond/cluster/mirror"
	"phonond/cluster/storage"
	"phonond/redisproto"
)

// Source is what a node tells about itself. Only Serves and Ready may wait for other nodes, and only briefly.
type Source struct {
	Node, Region, Version string

	Serves       func() error // as the probes
	Ready        func() error
	Closed       func() error              // why all groups reject the commands of clients, nil if they do not
	Server       func() *redisproto.Server // nil before the port for clients is open
	Groups       func() map[string]*group.Group
	Restoring    func() bool
	Mirrors      func() []mirror.Status
	Disk         func() (space storage.Space, watched bool)
	Memory       func() (used, limit int64)
	MemoryFull   func() bool
	Certificates func() map[string]time.Time // when they end, by what they are for
	Backup       func() time.Time            // the last one; zero if there was none
	Clocks       func() *clock.Comparison

	// These count since the start.
	FencingRejects, MessagesLost, EventsDropped, ReadsEverywhere func() int64
	NearReads                                                    func() (calls int64, ages time.Duration)
}

// Metrics are the metrics of one node.
type Metrics struct {
	registry                *prometheus.Registry
	logWrite, apply, commit *prometheus.HistogramVec
}

// New returns the metrics of a node.
func New(s Source) *Metrics {
	m := &Metrics{
		registry: prometheus.NewRegistry(), logWrite: logWrite.vec(), apply: apply.vec(), commit: commit.vec(),
	}
	m.registry.MustRegister(
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		collector{s}, m.logWrite, m.apply, m.commit,
	)
	return m
}

// Timers returns the histograms for the steps of a group's writes.
func (m *Metrics) Timers(name string) group.Timers {
	return group.Timers{LogWrite: m.logWrite.WithLabelValues(name), Apply: m.apply.WithLabelValues(name), Commit: m.commit.WithLabelValues(name)}
}

// Handler answers scrapes.
func (m *Metrics) Handler(log *slog.Logger) http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelWarn), ErrorHandling: promhttp.ContinueOnError, EnableOpenMetrics: true,
	})
}

// Package metrics exports a node's Prometheus metrics. Package cluster wires it to the node. A scrape reads counters
// that the node maintains anyway; only the durations in [Metrics.Timers] are measured for it. The package never
// affects how requests are served.
package metrics

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/status"
	"phonond/fsm/system"
	"phonond/redisproto"
)

// Source provides a node's values for the metrics. Only Serves, Ready and Deadlocks may block on other nodes, and only
// briefly.
type Source struct {
	Node, Region, Version string

	Serves       func() error // Serves and Ready run the serving probe and the readiness probe
	Ready        func() error
	Gated        func() error              // returns an error while all groups reject client commands, as during a restore
	Server       func() *redisproto.Server // returns nil until the client port is open
	Groups       func() map[string]*group.Group
	State        func() *system.State // returns the cluster metadata, which is set if there are groups
	Links        func() []transport.FailedLink
	Restoring    func() bool
	Mirrors      func() []mirrortoredis.Status
	Disk         func() (space status.Space, watched bool)
	Memory       func() (used, limit int64)
	MemoryFull   func() bool
	Certificates func() map[string]time.Time // expiry times of the certificates, by use
	Backup       func() time.Time            // time of the last backup; zero if there is none
	Clocks       func() *clocksync.Comparison
	Deadlocks    func() (n int, ok bool) // ok is false if another node reports them, or a group does not respond
	// TracksRecords reports whether the feature level lets groups track records. Until then, their ages and failures are
	// unknown, and are not reported as zero.
	TracksRecords func() bool

	// Counters since the process started.
	FencingRejects, MessagesLost, EventsDropped, EverywhereReads func() int64
	LocalReads                                                   func() (calls int64, ages time.Duration)
}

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

package metrics

import (
	"context"
	"errors"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	dto "github.com/prometheus/client_model/go"

	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/lockstats"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/status"
	"phonond/fsm/system"
	"phonond/redisproto"
)

// fixed stands in for the parts of a node, and reports constant values.
type fixed struct{}

func (fixed) Serving(context.Context, string) error      { return nil }
func (fixed) Ready(context.Context, string) error        { return nil }
func (fixed) Err() error                                 { return errors.New("a backup is being restored") }
func (fixed) Running() bool                              { return true }
func (fixed) All() map[string]*group.Group               { return nil }
func (fixed) Enabled() bool                              { return true }
func (fixed) Usage() (used, limit int64)                 { return 7, 8 }
func (fixed) Full() bool                                 { return true }
func (fixed) Answered() (int64, time.Duration)           { return 1, time.Second }
func (fixed) AnsweredLatest() int64                      { return 1 }
func (fixed) CountDeadlocks(context.Context) (int, bool) { return 2, true }
func (fixed) MessagesLost() int64                        { return 0 }
func (fixed) EventsDropped() int64                       { return 0 }

func (fixed) Space() status.Space {
	return status.Space{Free: 5, Level: status.SpaceFull, Slow: true}
}

func (fixed) FailedLinks() []transport.FailedLink {
	return []transport.FailedLink{{Peer: "b-1", Via: "c-1", For: time.Minute, DropsLarge: true}, {Peer: "b-2", For: time.Second}}
}

func (fixed) MirrorStatus() []mirrortoredis.Status {
	return []mirrortoredis.Status{{Group: "a", State: mirrortoredis.OK, LagMs: 1500, Waiting: 3}}
}

func (fixed) Expiry() map[string]time.Time {
	return map[string]time.Time{"clients": time.UnixMilli(1_800_000_000_500)}
}

func (fixed) Comparison() *clocksync.Comparison {
	return &clocksync.Comparison{
		Agreed: true,
		Clocks: []clocksync.Clock{{Node: "a-1", Ahead: -1500 * time.Millisecond}, {Node: "a-2", Ahead: time.Hour}},
		Groups: []clocksync.Group{{Name: "a", Leader: "a-1", Ahead: time.Minute}, {Name: "b", Leader: "a-2"}},
	}
}

func source() Source {
	state := new(metadata.State)
	state.Store(&system.State{
		Name:     "prod",
		ID:       "3fa2c1d9000000000000000000000001",
		Settings: map[string]string{metadata.RestoreSetting: "running"},
	})
	var part fixed
	return Source{
		Node: "a-1", Region: "a", Version: "v",
		State: state, Server: new(late.Value[*redisproto.Server]), Fencing: new(FencingRejects),
		Groups: part, Gate: part, Probes: part, Links: part, Mirror: part, Disk: part, Memory: part,
		Certificates: part, Clocks: part, Locks: part, LocalReads: part, Broker: part,
	}
}

// Prometheus's linter finds no problem with the names and units.
func TestMetricNamesPassPrometheusLint(t *testing.T) {
	m := New(source())
	m.Timers("a").Apply.Observe(0.001)
	problems, err := testutil.GatherAndLint(m.registry)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		if strings.HasPrefix(p.Metric, "phonond_") {
			t.Errorf("%s: %s", p.Metric, p.Text)
		}
	}
}

func TestPrometheusScrapeReportsNodeValues(t *testing.T) {
	w := httptest.NewRecorder()
	New(source()).Handler(slog.New(slog.DiscardHandler)).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	for _, want := range []string{
		`phonond_cluster_info{phonond_cluster="prod/3fa2c1d9"} 1`,
		`phonond_info{node="a-1",region="a",version="v"} 1`, "phonond_ready 1", "phonond_restoring 1", "phonond_deadlocks 2",
		`phonond_mirror_lag_seconds{group="a"} 1.5`, `phonond_mirror_waiting_keys{group="a"} 3`, `phonond_mirror_ok{group="a"} 1`,
		"phonond_disk_free_bytes 5", "phonond_disk_level 2", "phonond_disk_slow 1", "phonond_memory_used_bytes 7", "phonond_memory_limit_bytes 8",
		`phonond_certificate_end_timestamp_seconds{use="clients"} 1.8000000005e+09`, "phonond_last_backup_timestamp_seconds 0",
		`phonond_link_down_seconds{drops="large",peer="b-1",via="c-1"} 60`, `phonond_link_down_seconds{drops="all",peer="b-2",via=""} 1`,
		"phonond_clock_ahead_seconds -1.5", `phonond_group_time_ahead_seconds{group="a"} 60`,
	} {
		if !strings.Contains(w.Body.String(), "\n"+want+"\n") {
			t.Errorf("%s is missing in\n%s", want, w.Body)
		}
	}
}

// Each Prometheus bucket includes the counts of all lower buckets.
func TestHistogramBucketsAreCumulative(t *testing.T) {
	var h lockstats.Histogram
	h.Counts[0], h.Counts[2], h.Counts[len(h.Counts)-1], h.Sum = 2, 3, 1, 90*time.Minute
	to := make(chan prometheus.Metric, 1)
	sink(to).histogram(lockWait, h.Sum, lockstats.HistogramBounds(), h.Counts[:])
	var got dto.Metric
	if err := (<-to).Write(&got); err != nil {
		t.Fatal(err)
	}
	if n, sum := got.Histogram.GetSampleCount(), got.Histogram.GetSampleSum(); n != 6 || sum != 5400 {
		t.Errorf("count = %d and sum = %v, want 6 and 5400", n, sum)
	}
	want := map[float64]uint64{0.001: 2, 0.005: 2, 0.01: 5, 600: 5}
	for _, b := range got.Histogram.Bucket {
		if n, ok := want[b.GetUpperBound()]; ok && b.GetCumulativeCount() != n {
			t.Errorf("count = %d in bucket le=%v, want %d", b.GetCumulativeCount(), b.GetUpperBound(), n)
		}
	}
}

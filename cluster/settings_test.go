package cluster

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"phonond/cluster/config"
	"phonond/redisproto"
)

func TestLogLevelHasRedissName(t *testing.T) {
	conf := config.Default()
	conf.Log.Level = "warn"
	n := &Node{cfg: Config{Config: conf}, log: slog.New(slog.DiscardHandler)}
	for _, s := range n.settings() {
		if s.Name == "loglevel" && s.Get() == "warning" {
			return
		}
	}
	t.Error("there is no setting loglevel, or it is not warning")
}

func TestConfigSetAcceptsOrdinarySpellings(t *testing.T) {
	var log strings.Builder
	n := &Node{cfg: Config{Config: config.Default()}, log: slog.New(slog.NewTextHandler(&log, nil))}
	rows := n.settings()
	for _, tt := range []struct{ name, value, want string }{
		{"maxmemory", "2G", "2000000000"}, {"maxmemory", "512Mi", "536870912"}, {"maxmemory", "1GiB", "1073741824"}, {"maxmemory", "512", "512"},
		{"loglevel", "WARN", "warning"}, {"loglevel", "info", "notice"}, {"appendonly", "True", "yes"},
	} {
		row := rows[slices.IndexFunc(rows, func(s redisproto.Setting) bool { return s.Name == tt.name })]
		apply, err := row.Set(tt.value)
		if err == nil {
			err = apply(t.Context())
		}
		if err != nil || row.Get() != tt.want {
			t.Errorf("%s %s: %s, %v; want %s", tt.name, tt.value, row.Get(), err, tt.want)
		}
	}
	if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "maxmemory is only 512 bytes") {
		t.Errorf("the log has %q, want one warning about the unit", got)
	}
}

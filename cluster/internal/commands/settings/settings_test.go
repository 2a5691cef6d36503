package settings

import (
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"phonond/cluster/config"
	"phonond/fsm"
	"phonond/redisproto"
)

func findParam(p Params, name string) redisproto.Setting {
	all := p.Settings()
	return all[slices.IndexFunc(all, func(s redisproto.Setting) bool { return s.Name == name })]
}

func TestConfigGetUsesRedisLogLevelNames(t *testing.T) {
	p := Params{Config: config.Default(), Shared: new(Shared)}
	p.Config.Log.Level = "warn"
	if got := findParam(p, "loglevel").Get(); got != "warning" {
		t.Errorf("CONFIG GET loglevel = %q, want warning", got)
	}
}

func TestConfigSetAcceptsCommonSpellings(t *testing.T) {
	var log strings.Builder
	p := Params{Config: config.Default(), Log: slog.New(slog.NewTextHandler(&log, nil)), MaxMemory: new(atomic.Int64), Shared: new(Shared)}
	for _, tt := range []struct{ name, value, want string }{
		{"maxmemory", "2G", "2000000000"}, {"maxmemory", "512Mi", "536870912"}, {"maxmemory", "1GiB", "1073741824"}, {"maxmemory", "512", "512"},
		{"loglevel", "WARN", "warning"}, {"loglevel", "info", "notice"}, {"appendonly", "True", "yes"},
	} {
		param := findParam(p, tt.name)
		apply, err := param.Set(tt.value)
		if err == nil {
			err = apply(t.Context())
		}
		if err != nil || param.Get() != tt.want {
			t.Errorf("after CONFIG SET %s %s: %s, %v; want %s", tt.name, tt.value, param.Get(), err, tt.want)
		}
	}
	if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "maxmemory is only 512 bytes") {
		t.Errorf("log = %q, want one warning about the unit", got)
	}
}

// CONFIG GET omits some letters of notify-keyspace-events. The stored value must not.
func TestNotifyKeyspaceEventsSettingRoundTrips(t *testing.T) {
	for _, set := range []string{"", "KEA", "KEAn", "Kgn", "E$lshzxetdn", "KEAnm"} {
		classes, ok := fsm.ParseEventClasses(set)
		stored, okStored := fsm.ParseEventClasses(classLetters(classes))
		if !ok || !okStored || stored != classes {
			t.Errorf("%q is stored as %q, which selects different classes", set, classLetters(classes))
		}
	}
}

func TestStoredKeyMissClassIsNeitherShownNorBackedUp(t *testing.T) {
	stored := map[string]string{notifySetting: "Km"}
	p := Params{Config: config.Default(), Shared: new(Shared)}
	p.Shared.Apply(t.Context(), stored, slog.New(slog.DiscardHandler))
	param := findParam(p, notifySetting)
	if _, err := param.Set(param.Get() + "x"); err != nil || param.Get() != "K" {
		t.Errorf("CONFIG GET returns %q, and adding a class to that fails with %v", param.Get(), err)
	}
	if got := Stored(stored)[notifySetting]; got != "K" {
		t.Errorf("a backup has %q, want K", got)
	}
}

package replicamanager

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/group/storage"
)

// newManager returns the manager of a node that starts with the data directory dir.
func newManager(t *testing.T, dir string, uptime func() time.Duration) *Manager {
	t.Helper()
	id, err := membership.LoadIdentity(dir, "e1", "east")
	if err != nil {
		t.Fatal(err)
	}
	conf := config.Default()
	conf.DataDir = dir
	return NewManager(Config{Settings: conf, Log: slog.New(slog.DiscardHandler), Uptime: uptime}, id)
}

func zeroUptime() time.Duration { return 0 }

// A node that granted a 10 s leader lease restarts with leases disabled. The lease binds it until a run lasts
// 10 s.
func TestGrantedLeaderLeaseIsHonoredAcrossQuickRestarts(t *testing.T) {
	now, dir := time.Hour, t.TempDir()
	if err := (membership.Identity{Node: "e1", Region: "east", LeaseGrant: 10_000}).Save(dir); err != nil {
		t.Fatal(err)
	}
	for i, tt := range []struct{ want, runFor time.Duration }{{10 * time.Second, time.Second}, {10 * time.Second, 11 * time.Second}, {0, time.Second}, {0, 0}} {
		m := newManager(t, dir, func() time.Duration { return now })
		if err := m.RecordStart(1); err != nil {
			t.Fatal(err)
		}
		now += tt.runFor
		m.Close()
		if m.priorGrant != tt.want {
			t.Errorf("start %d: node refuses to vote for %v, want %v", i+1, m.priorGrant, tt.want)
		}
	}
}

func TestDataDirKeepsItsLogStoreKind(t *testing.T) {
	votes := map[string]string{"bolt": "raft.db", "wal": "wal/wal-meta.db"}
	for kind, other := range map[string]string{"bolt": "wal", "wal": "bolt"} {
		dir := t.TempDir()
		open := func(kind string) (*storage.Storage, error) {
			m := newManager(t, dir, zeroUptime)
			m.Settings.LogStore = kind
			return m.claimStorage("east")
		}
		for _, k := range []string{kind, kind, config.LogStoreAuto} {
			s, err := open(k)
			if err != nil {
				t.Fatal(err)
			}
			if err := s.Closer.Close(); err != nil {
				t.Fatal(err)
			}
		}
		file := filepath.Join(dir, "groups", "east", votes[kind])
		if _, err := os.Stat(file); err != nil {
			t.Errorf("%s: %v", kind, err)
		}
		if _, err := open(other); !errors.Is(err, storage.ErrOtherStore) {
			t.Errorf("open %s as %s = %v, want %v", kind, other, err, storage.ErrOtherStore)
		}
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
		for _, k := range []string{kind, other, config.LogStoreAuto} {
			if _, err := open(k); err == nil || !strings.Contains(err.Error(), "has lost its log") {
				t.Errorf("open %s as %s after deleting its log = %v, want a lost-log error", kind, k, err)
			}
		}
	}
}

func TestNewDataDirDefaultsToWAL(t *testing.T) {
	m := newManager(t, t.TempDir(), zeroUptime)
	for _, group := range []string{"east", "west"} {
		s, err := m.claimStorage(group)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		if kind := storage.KindOf(s.Path); kind != storage.KindWAL {
			t.Errorf("log store of %s = %q, want %q", group, kind, storage.KindWAL)
		}
	}
}

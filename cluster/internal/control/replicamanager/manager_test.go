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
	for i, tt := range []struct{ want, runFor time.Duration }{
		{10 * time.Second, time.Second},
		{10 * time.Second, 11 * time.Second},
		{0, time.Second},
		{0, 0},
	} {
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

func TestReplicaOpensOnlyOnceItIsListedOnDisk(t *testing.T) {
	dir := t.TempDir()
	m := newManager(t, dir, zeroUptime)
	if err := os.Mkdir(filepath.Join(dir, membership.IdentityFile+".tmp"), 0o700); err != nil { // makes each save fail
		t.Fatal(err)
	}
	for attempt := range 2 {
		if s, err := m.claimStorage("east#4"); err == nil {
			s.Close()
			t.Errorf("attempt %d has opened a replica that %s does not list", attempt+1, membership.IdentityFile)
		}
	}
}

func TestSaveThatFailedAfterItsRenameIsUndone(t *testing.T) {
	dir := t.TempDir()
	startWith(t, dir, config.LogStoreAuto, "east")
	m := newManager(t, dir, zeroUptime)
	obstacle := filepath.Join(dir, membership.IdentityFile+".tmp")
	err := m.changeIdentity(func(id *membership.Identity) {
		id.Drop("east")
		if err := errors.Join(id.Save(dir), os.Mkdir(obstacle, 0o700)); err != nil {
			t.Fatal(err)
		}
	})
	if err == nil {
		t.Fatal("the save has not failed")
	}
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	m.undoFailedSave()
	if id := newManager(t, dir, zeroUptime).identity; len(id.Groups) != 1 || len(id.Dropped) != 0 {
		t.Errorf("the next start finds %+v, want the replica that has stayed open", id)
	}
}

// startWith starts a node's manager in a cluster at a feature level, opens the replicas in order, and returns their
// log stores.
func startWith(t *testing.T, dir, setting string, replicas ...string) string {
	t.Helper()
	m := newManager(t, dir, zeroUptime)
	m.Settings.LogStore = setting
	if err := m.chooseLogStores(); err != nil {
		t.Fatal(err)
	}
	var kinds []string
	for _, replica := range replicas {
		s, err := m.claimStorage(replica)
		if err != nil {
			t.Fatal(err)
		}
		kinds = append(kinds, storage.KindOf(s.Path))
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	return strings.Join(kinds, " ")
}

func TestLaterReplicasUseTheStoresOfTheFirstStart(t *testing.T) {
	for name, tt := range map[string]struct {
		setting string
		want    string // for the system group, and for a data group
	}{
		"default": {config.LogStoreAuto, "bolt wal"},
		"bolt":    {"bolt", "bolt bolt"},
		"wal":     {"wal", "wal wal"},
	} {
		for _, first := range []string{"system", "east"} {
			dir := t.TempDir()
			startWith(t, dir, tt.setting, first)
			got := startWith(t, dir, config.LogStoreAuto, "system", "east", "system#4", "west#5")
			if want := tt.want + " " + tt.want; got != want {
				t.Errorf("%s, starting with %s: log stores = %s, want %s", name, first, got, want)
			}
		}
	}
}

func TestMixedLogStoresOutlastARollback(t *testing.T) {
	dir := t.TempDir()
	startWith(t, dir, config.LogStoreAuto, "system", "east")
	old := newManager(t, dir, zeroUptime).identity
	old.MixedLogStores = false // an older release rewrites the file without it
	if err := old.Save(dir); err != nil {
		t.Fatal(err)
	}
	if got, want := startWith(t, dir, config.LogStoreAuto, "west#4", "system#5"), "wal bolt"; got != want {
		t.Errorf("log stores = %s, want %s", got, want)
	}
}

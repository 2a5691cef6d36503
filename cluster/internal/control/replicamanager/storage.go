package replicamanager

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/placement"
)

func (m *Manager) path(dir string) string { return filepath.Join(m.Settings.DataDir, "groups", dir) }

// openStorage opens the storage in a replica directory, creating it if necessary.
func (m *Manager) openStorage(dir string) (*storage.Storage, error) {
	switch {
	case m.OpenStorage != nil:
		return m.OpenStorage(dir)
	case m.logStoreKind(dir) == storage.KindBolt:
		return storage.OpenBolt(m.path(dir), m.Log)
	}
	return storage.OpenWAL(m.path(dir), m.Log)
}

// chooseLogStores decides whether a new data directory keeps the system group in raft-boltdb.
func (m *Manager) chooseLogStores() error {
	replicas, _ := os.ReadDir(m.path("")) // a new data directory lacks this one
	if m.Settings.LogStore != config.LogStoreAuto || len(replicas)+len(m.identity.Groups) > 0 {
		return nil
	}
	return m.changeIdentity(func(id *membership.Identity) { id.MixedLogStores = true })
}

// logStoreKind returns the log store to use for a replica.
func (m *Manager) logStoreKind(dir string) string {
	if m.Settings.LogStore != config.LogStoreAuto {
		return m.Settings.LogStore
	}
	// After a crash, dir may exist without being listed in the identity file.
	if kind := storage.KindOf(m.path(dir)); kind != "" {
		return kind
	}
	if m.identity.MixedLogStores {
		return MixedLogStore(dir)
	}

	// A rollback to 0.5.0 or older has dropped MixedLogStores from the identity file, so prefer a replica of the
	// same sort as the model.
	kind := storage.KindWAL
	for _, other := range m.identity.Groups {
		switch found := storage.KindOf(m.path(other)); {
		case found != "" && MixedLogStore(other) == MixedLogStore(dir):
			return found
		case found != "":
			kind = found
		}
	}
	return kind
}

// MixedLogStore returns the default log store of a replica directory: raft-boltdb for the system group, for whose
// second fsync no command on keys waits, and the faster raft-wal for the data groups.
func MixedLogStore(dir string) string {
	if group, _, _ := placement.ParseReplicaDir(dir); group == placement.System {
		return storage.KindBolt
	}
	return storage.KindWAL
}

// claimStorage opens a replica's storage and lists it in the identity file. From then on the node opens the replica at
// every start, regardless of the metadata.
func (m *Manager) claimStorage(dir string) (*storage.Storage, error) {
	listed := slices.Contains(m.identity.Groups, dir)
	if listed && m.OpenStorage == nil && !storage.HasLog(m.path(dir)) {
		return nil, fmt.Errorf("%s has lost its log, including this node's votes: %s",
			m.path(dir), storage.DamageAdvice)
	}
	s, err := m.openStorage(dir)
	if err != nil || listed {
		return s, err
	}
	if err := m.changeIdentity(func(id *membership.Identity) { id.Add(dir) }); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

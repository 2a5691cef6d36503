package replicamanager

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"phonond/cluster/config"
	"phonond/cluster/internal/group/storage"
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

// logStoreKind returns the log store to use for a replica. All replicas in a data directory use the same kind.
func (m *Manager) logStoreKind(dir string) string {
	if m.Settings.LogStore != config.LogStoreAuto {
		return m.Settings.LogStore
	}
	// Check dir too: after a crash it may exist without being listed in the identity file.
	for _, dir := range append([]string{dir}, m.identity.Groups...) {
		if kind := storage.KindOf(m.path(dir)); kind != "" {
			return kind
		}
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
	m.identity.Add(dir)
	if err := m.identity.Save(m.Settings.DataDir); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

package provision

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
)

// The shared files that nodes and clients get.
var (
	nodeSecrets   = []string{"cluster-ca.crt", "clients-ca.crt", "gossip.keys", "password"}
	clientSecrets = []string{"clients-ca.crt", "password"}
)

// sources returns, by file name, the path of the original of each secret that all nodes get. The original is the file
// at the top of m.dir, or in m.extra. The directories of nodes and clients hold copies of it. An operator may rotate a
// secret in either place, so a [history] of its versions decides whether a copy may be overwritten.
func (m *certGenerator) sources() (map[string]string, error) {
	paths := map[string]string{}
	names, err := secretsIn(m.extra)
	for _, name := range names {
		paths[name] = filepath.Join(m.extra, name)
	}
	for _, name := range nodeSecrets {
		paths[name] = filepath.Join(m.dir, name)
	}
	return paths, err
}

// loadHistory reads the history of the originals, and adds the operator's changes to it.
func (m *certGenerator) loadHistory() error {
	sources, err := m.sources()
	if err != nil {
		return err
	}
	m.history, err = readHistory(m.dir)
	if err != nil {
		return err
	}

	for name, source := range sources {
		was := m.history.latest(name)
		if was == "" {
			err = m.legacyHistory(name, source)
		}
		if err := errors.Join(err, m.history.observe(name, source)); err != nil {
			return err
		}
		is := m.history.latest(name)
		// An original that has changed to a version that it had before may be a stale file. Distributing it would undo
		// a rotation, so the operator has to ask for that.
		reverted := was != "" && is != was && m.history.count(name, is) > 1
		if reverted && !slices.Contains(m.replace, name) {
			return fmt.Errorf(
				"%s is back at an earlier version: restore the current one, or undo its rotation with --replace %s",
				source, name)
		}
	}
	return m.history.checkReplace(m.replace)
}

// distribute copies the originals to the directories of the nodes and clients.
func (m *certGenerator) distribute(nodes []node) error {
	sources, err := m.sources()
	extras, _ := filesIn(m.extra) // sources reports the error
	for _, name := range extras {
		if path := filepath.Join(m.extra, name); sources[name] != path {
			m.warnings = append(m.warnings, fmt.Sprintf("ignored %s, because init writes its own %s", path, name))
		}
	}

	for name, source := range sources { // this run may have created or renewed some
		err = errors.Join(err, m.history.observe(name, source))
	}
	if err := errors.Join(err, m.history.write(m.dir)); err != nil {
		return err
	}

	for _, n := range nodes {
		if err := m.updateNodeDir(m.nodeDir(n.ID), sources); err != nil {
			return err
		}
	}

	// Clients get no history, since it has the digests of other secrets. Their password may be that of their own user.
	for _, client := range m.clients {
		for _, name := range clientSecrets {
			err := m.updateCopy(history{}, m.clientDir(client), name, sources[name])
			if err != nil && !errors.Is(err, errBothChanged) {
				return err
			}
		}
	}
	return nil
}

func (m *certGenerator) updateNodeDir(dir string, sources map[string]string) error {
	h, err := readHistory(dir)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		if err := m.updateCopy(h, dir, name, sources[name]); err != nil {
			return err
		}
	}

	names, err := secretsIn(dir)
	for _, name := range names {
		if m.history[name] == nil { // the operator gave it to this node alone
			if _, err := h.observeCopy(name, filepath.Join(dir, name)); err != nil {
				return err
			}
		}
	}
	return errors.Join(err, h.write(dir))
}

// updateCopy copies a secret to a directory with the history h, unless the copy there may be newer.
func (m *certGenerator) updateCopy(h history, dir, name, source string) error {
	path := filepath.Join(dir, name)
	ok, err := h.accept(m.history, name, path, slices.Contains(m.replace, name))
	if ok {
		return copyFile(path, source)
	}
	text := fmt.Sprintf("%s, which differs from %s: if it is current, copy it there; if not, add --replace %s",
		path, source, name)
	m.warnings = append(m.warnings, "kept "+text)
	if errors.Is(err, errBothChanged) {
		return fmt.Errorf("%w. Check %s", err, text)
	}
	return err
}

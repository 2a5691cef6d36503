package membership

import (
	"errors"
	"os"
	"path/filepath"

	"phonond/fsm/system"
)

// stateFile caches the last metadata that the node applied. A node starts from it until the system group has a
// leader, so that the data groups can start, and keys are routed correctly, without the system group.
const stateFile = "state.json"

// LoadState returns the metadata saved in the data directory, or the genesis metadata if there is nothing
// newer.
func LoadState(dir string, g *Genesis) (*system.State, error) {
	s := new(system.State)
	err := readJSON(filepath.Join(dir, stateFile), s)
	if err == nil {
		s, err = system.Decode(s.Encode())
	}
	switch {
	case errors.Is(err, os.ErrNotExist):
		return &g.State, nil
	case err != nil:
		return &g.State, err
	case s.ID != g.State.ID || !s.Newer(&g.State):
		return &g.State, nil
	}
	return s, nil
}

// SavedState returns the metadata saved in a data directory. It returns nil if there is no cluster yet, or if
// the genesis file is corrupt, which the node reports at startup.
func SavedState(dir string) *system.State {
	g := new(Genesis)
	if err := readJSON(filepath.Join(dir, genesisFile), g); err != nil {
		return nil
	}
	s, _ := LoadState(dir, g)
	return s
}

// SaveState saves the metadata to the data directory. It does not try while the disk is full.
func (m *Membership) SaveState(s *system.State) error {
	if m.diskFull() {
		return errors.New("the disk is full")
	}
	return writeJSON(filepath.Join(m.Config.DataDir, stateFile), s)
}

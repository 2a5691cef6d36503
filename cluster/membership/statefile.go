package membership

import (
	"errors"
	"os"
	"path/filepath"

	"phonond/fsm/system"
)

// stateFile has the last state of the system group that the node has used. A node starts with it, and follows the
// system group when that has a leader. So the other groups start without it, and keys are looked for where they are.
const stateFile = "state.json"

// LastState returns the last state that was stored in the data directory, or the first one of the cluster.
func LastState(dir string, g *Genesis) (*system.State, error) {
	s := new(system.State)
	err := readJSON(filepath.Join(dir, stateFile), s)
	if err == nil {
		s, err = system.Decode(s.Encode())
	}
	if err != nil || s.ID != g.State.ID || !s.Newer(&g.State) {
		if errors.Is(err, os.ErrNotExist) {
			err = nil
		}
		return &g.State, err
	}
	return s, nil
}

// StateIn returns the last state in a data directory. It returns nil if there is no cluster yet, or if its description is
// damaged, which the node reports when it starts.
func StateIn(dir string) *system.State {
	g := new(Genesis)
	if err := readJSON(filepath.Join(dir, genesisFile), g); err != nil {
		return nil
	}
	s, _ := LastState(dir, g)
	return s
}

// KeepState stores the state that this node uses from then on.
func (m *Membership) KeepState(s *system.State) {
	if m.DiskFull() {
		return
	}
	if err := writeJSON(filepath.Join(m.Config.DataDir, stateFile), s); err != nil {
		m.Log.Warn("could not store the state of the system group", "error", err)
	}
}

package health

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/redisproto/feature"
)

// Up to 0.3.0: old nodes ask each other which commands they support.

// CheckSetTime returns an error unless every node supports [fsm.SetTime], and none can roll back to a release that does
// not. A node exits if it finds an unknown command in its log. From the level of repair on, no node need be asked.
func (s *Survey) CheckSetTime() error {
	const command = fsm.SetTime
	if s.State.Supports(feature.Repair) {
		return nil
	}
	know := rpc.CallAll(s.Peers, func(ctx context.Context, node string) (struct{}, error) {
		_, err := s.Peers.Call(ctx, node, "knows", []byte(command))
		return struct{}{}, err
	})
	state := s.State.Load()
	missing := slices.DeleteFunc(state.NodeIDs(), func(id string) bool {
		_, ok := know[id]
		return ok
	})
	if len(missing) > 0 {
		slices.Sort(missing)
		return fmt.Errorf("this needs all nodes, but these are unreachable or run an older release: %s",
			strings.Join(missing, ", "))
	}
	return metadata.CheckFeatureLevel(state, feature.Chunks)
}

// knows handles the RPC that asks whether this node supports a command. An error means no, since releases
// without the RPC also return one. phonon.restore|hold counts as supported: release 0.2.1 asks for it before
// an in-place restore (see package backup).
func knows(command []byte) error {
	if string(command) != "phonon.restore|hold" && fsm.DataCommands().Lookup([][]byte{command}) == nil {
		return errors.New("unsupported command")
	}
	return nil
}

// Up to 0.2.0: old nodes report neither their index of a few seconds ago nor the last one that they have applied.

// legacyMaxLag is how many entries a replica may lag and still count as caught up, under such a leader.
const legacyMaxLag = 1000

// legacyNoIndexes reports whether s may come from such a node.
func legacyNoIndexes(s *status.Status) bool { return s.Done == 0 && s.Recent == 0 }

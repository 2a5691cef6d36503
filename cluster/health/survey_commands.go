package health

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/cluster/rpc"
	"phonond/fsm"
)

// Supported returns an error unless all nodes have confirmed that they know a command, and cannot go back to a release that does
// not. A node that finds an unknown command in the log stops.
func (s *Survey) Supported(command string) error {
	know := rpc.CallAll(s.Peers, func(ctx context.Context, node string) (struct{}, error) {
		_, err := s.Peers.Call(ctx, node, "knows", []byte(command))
		return struct{}{}, err
	})
	state := s.State.Load()
	missing := slices.DeleteFunc(state.NodeIDs(), func(id string) bool { _, ok := know[id]; return ok })
	if len(missing) > 0 {
		slices.Sort(missing)
		return fmt.Errorf("all nodes have to be up and to run a release that can do it; these do not answer, or run an older release: %s", strings.Join(missing, ", "))
	}
	return metadata.CheckFeatureLevel(state, metadata.RequiredFeatureLevel(command))
}

// knows answers the question of another node. The answer for no is an error, because that is also what
// nodes of older releases reply. Those of b77a793 ask before a restore in place, which this node obeys: see restore.Held.
func knows(command []byte) error {
	if string(command) != "phonon.restore|hold" && fsm.DataCommands().Lookup([][]byte{command}) == nil {
		return errors.New("the command is unknown")
	}
	return nil
}

// LastToken returns the highest fencing token of any group, as far as the nodes that answer know.
func (s *Survey) LastToken() (last uint64) {
	for _, replicas := range s.Nodes() {
		for _, r := range replicas {
			if r.Group != placement.System { // which gives none, but has epochs
				last = max(last, r.Token)
			}
		}
	}
	return last
}

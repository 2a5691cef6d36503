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

// CheckCommand returns an error unless every node confirms that it supports a command, and none can roll back
// to a release that does not. A node exits if it finds an unknown command in its log.
func (s *Survey) CheckCommand(command string) error {
	know := rpc.CallAll(s.Peers, func(ctx context.Context, node string) (struct{}, error) {
		_, err := s.Peers.Call(ctx, node, "knows", []byte(command))
		return struct{}{}, err
	})
	state := s.State.Load()
	missing := slices.DeleteFunc(state.NodeIDs(), func(id string) bool { _, ok := know[id]; return ok })
	if len(missing) > 0 {
		slices.Sort(missing)
		return fmt.Errorf("all nodes must be up and run a release that supports this; these do not answer or run an older release: %s", strings.Join(missing, ", "))
	}
	return metadata.CheckFeatureLevel(state, metadata.RequiredFeatureLevel(command))
}

// knows handles the "knows" RPC. It answers no with an error, because that is also what releases without the
// RPC return. Release b77a793 queries phonon.restore|hold before an in-place restore, whose held phase this
// node honors: see package backup.
func knows(command []byte) error {
	if string(command) != "phonon.restore|hold" && fsm.DataCommands().Lookup([][]byte{command}) == nil {
		return errors.New("unsupported command")
	}
	return nil
}

// LastToken returns the highest fencing token of any group that any reachable node has seen.
func (s *Survey) LastToken() (last uint64) {
	for _, replicas := range s.Nodes() {
		for _, r := range replicas {
			if r.Group != placement.System { // it issues no tokens, though it has a token epoch
				last = max(last, r.Token)
			}
		}
	}
	return last
}

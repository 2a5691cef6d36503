package backup

import (
	"fmt"
	"strings"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// This file records which cluster's backup was restored, so that its mirrors and guards can be taken over (ADR 48).
// That cluster may itself have been restored from another. The first cluster in such a chain is called the origin.

// sourceSetting holds the [metadata.Restored] of a restore that has not completed.
const sourceSetting = "restore-source"

// maxClusterID limits the length of the ids that a backup names.
const maxClusterID = 64

// source implements PHONON.RESTORE SOURCE id cluster-id origin-id [LINEAGE id] [PARTIAL].
func (c *Commands) source(args [][]byte) resp.Value {
	r := metadata.Restored{ID: string(args[2]), Cluster: string(args[3]), Origin: string(args[4])}
	options := args[5:]
	if len(options) >= 2 && strings.EqualFold(string(options[0]), "LINEAGE") {
		r.Lineage, options = string(options[1]), options[2:]
	}
	r.Partial = len(options) > 0
	switch {
	case len(options) > 1 || r.Partial && !strings.EqualFold(string(options[0]), "PARTIAL"):
		return resp.ErrSyntax
	case r.Cluster == "" || r.Origin == "" || max(len(r.Cluster), len(r.Origin), len(r.Lineage)) > maxClusterID:
		return resp.Err("ERR invalid backup: the IDs of the clusters that it comes from must be 1 to 64 bytes long")
	}

	s, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error {
		inProgress := loading(s, r.ID) || inPlaceOf(s.Settings).ID == r.ID
		if r.ID == "" || !inProgress {
			return errEnded
		}
		if r.Cluster != s.ID {
			s.Settings[sourceSetting] = r.String()
		}
		return nil
	})
	if err == nil && LineageMayChange(s) {
		c.State.AwaitResponsive(c.Peers.Ctx, s.Epoch)
	}
	return okUnless(err)
}

// LineageMayChange reports whether a restore is in progress that may change [metadata.State.Identity].
func LineageMayChange(s *system.State) bool {
	if s.Settings[metadata.RestoreSetting] != "" {
		return true
	}
	id := inPlaceOf(s.Settings).ID
	return id != "" && metadata.ParseRestored(s.Settings[sourceSetting]).ID == id
}

// recordSource publishes the source of a restore, in the metadata change that completes it.
func (c *Commands) recordSource(s *system.State, id string) error {
	r := metadata.ParseRestored(s.Settings[sourceSetting])
	if r.ID != id || id == "" {
		return nil
	}
	r.TimeMs = time.Now().UnixMilli()
	r.Positions = map[uint32][2]uint64{}
	for _, group := range s.RegionNames() {
		// The reply holds the group's epoch and the index of its last applied entry.
		at := c.run(group, "position")
		if at.IsError() {
			return fmt.Errorf("group %s: %s", group, at.Str)
		}
		r.Positions[metadata.PositionKey(group)] = [2]uint64{uint64(at.Elems[0].Int), uint64(at.Elems[1].Int)}
	}
	delete(s.Settings, sourceSetting)
	s.Settings[metadata.RestoredSetting] = r.String()
	return nil
}

// origin returns the origin that this cluster's backups name, or "". A partial restore ends the chain: later backups
// look complete, but lack keys that the origin's mirrors may hold.
func origin(s *system.State) string {
	if r := metadata.LastRestored(s); !r.Partial {
		return r.Origin
	}
	return ""
}

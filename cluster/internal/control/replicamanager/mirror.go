package replicamanager

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/route"
)

// maxMirrorBacklog is how many changed keys a group tracks while the region's Redis rejects writes (about 50 MiB).
// Beyond that, the mirror falls back to a full resync.
const maxMirrorBacklog = 1 << 18

func (m *Manager) stopMirroring(g *group.Group) {
	if m.Mirror != nil && g.Name() != placement.System {
		m.Mirror.Remove(g.Name())
	}
}

// mirrorLayout implements [mirrortoredis.Layout].
type mirrorLayout struct {
	state *metadata.State
	table *atomic.Pointer[route.Table]
}

func (l mirrorLayout) Groups() []string        { return l.state.Load().RegionNames() }
func (l mirrorLayout) Owner(key []byte) string { return l.table.Load().Region(key) }
func (l mirrorLayout) Moving() bool            { return l.table.Load().Migrating() }
func (l mirrorLayout) Migrated() bool          { return l.state.Load().LastMigration > 0 }

func (l mirrorLayout) Restored() mirrortoredis.Restore {
	r := metadata.LastRestored(l.state.Load())
	return mirrortoredis.Restore{Cluster: r.Cluster, Origin: r.Origin, TimeMs: r.TimeMs}
}

func (l mirrorLayout) RestoredAt(group string) (epoch, index uint64) {
	at := metadata.LastRestored(l.state.Load()).Positions[metadata.PositionKey(group)]
	return at[0], at[1]
}

// mirrorSource implements [mirrortoredis.Source].
type mirrorSource struct {
	*group.Group
	manager *Manager
	opened  time.Time
}

// SinceLeader returns the time since the last contact with a leader, or since the replica was opened if there was none.
func (s mirrorSource) SinceLeader() time.Duration {
	if d := s.LastContact(); d >= 0 {
		return d
	}
	return time.Since(s.opened)
}

func (s mirrorSource) LeaderIndex(ctx context.Context) (uint64, error) {
	leader := s.Leader()
	if leader == "" {
		return 0, errors.New("no leader is known")
	}
	ctx, cancel := context.WithTimeout(ctx, rpc.Timeout)
	defer cancel()
	replicas, err := s.manager.Survey.Node(ctx, leader)
	if err != nil {
		return 0, fmt.Errorf("ask leader %s: %w", leader, err)
	}
	for _, r := range replicas {
		if r.Group == s.Name() && r.Serving {
			return r.Applied, nil
		}
	}
	return 0, fmt.Errorf("%s is not the leader", leader)
}

// Generation returns the group's recovery generation: the lowest replica number assigned in its latest
// recovery. A replica superseded by a recovery returns its own number, which the mirror treats as outdated.
func (s mirrorSource) Generation() uint64 {
	state := s.manager.State.Load()
	if g := state.Group(s.Name()); g != nil && !metadata.ReplicaOutdated(state, s.Name(), s.Replica()) {
		return g.RecoveryGen
	}
	return placement.ReplicaNumber(s.Replica())
}

func (s mirrorSource) Outdated(generation uint64) bool {
	return metadata.NumberOutdated(s.manager.State.Load(), s.Name(), generation)
}

package migration

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/system"
)

// A group whose quorum is in one region commits entries before any other region has them, so the loss of that region
// loses its latest entries. During a migration, those entries hold keys that may have been written long ago. The
// migration therefore waits until they are offsite: on a replica outside the destination's home region.

// requireOffsite waits until the latest entries of the given groups are offsite, and fails after offsiteTimeout. It
// uses only the keys of the map.
func (m *migration) requireOffsite(groups map[string]int64) error {
	if m.skipOffsite.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, offsiteTimeout)
	defer cancel()
	for name := range groups {
		if err := m.waitOffsite(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// awaitOffsite is like requireOffsite, but only logs a timeout. It runs before the source deletes migrated
// keys, a step that blocks commands on all keys and so must not stall.
func (m *migration) awaitOffsite(groups map[string]int64) {
	if err := m.requireOffsite(groups); err != nil {
		m.skipOffsite.Store(m.returning)
		m.Log.Warn("some keys were migrated without a replica outside their new region",
			"group", m.from.Name(), "error", err)
	}
}

// secureLoads waits until a chunk's keys are offsite, in those destinations that have a quorum in their home region. It
// runs before the destinations open the slots, because from then on the source's copies cannot be used again.
//
// A timeout fails the chunk the first time. When the chunk is resumed, or during a rollback, the timeout is only
// logged: clients are waiting for the closed slots, and the destination has just stored the keys, so it is up.
func (m *migration) secureLoads(c *chunk, leaving map[string][]fsm.KeyName) error {
	state := m.State.Load()
	exposed := map[string]int64{}
	regionOf := func(id string) string { return cmp.Or(state.Node(id), &system.Node{}).Region }
	for name := range leaving {
		if spec := state.Group(name); spec != nil && placement.QuorumRegion(spec.Voters, regionOf) == spec.Home {
			exposed[name] = keyBytes
		}
	}
	if c.resumed || m.returning {
		m.awaitOffsite(exposed)
		return nil
	}
	return m.requireOffsite(exposed)
}

// offsiteTimeout is how long a chunk waits for the previous one to be replicated to another region.
const offsiteTimeout = 5 * time.Second

func (m *migration) waitOffsite(ctx context.Context, name string) error {
	state := m.State.Load()
	spec := state.Group(name)
	if spec == nil {
		return nil
	}
	var away []string
	for _, id := range spec.Replicas() {
		if node := state.Node(id); node != nil && node.Region != spec.Home {
			away = append(away, id)
		}
	}

	want := uint64(0) // the leader's last index when the wait started
	for len(away) > 0 {
		logs := map[string]uint64{}
		copied := m.queryReplicas(ctx, spec, func(node string, s status.Status) bool {
			logs[node] = s.LastLog
			if want == 0 && s.Serving {
				want = s.LastLog
			}
			return want > 0 && slices.ContainsFunc(away, func(id string) bool { return logs[id] >= want })
		})
		if copied {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("group %s has no copy of its latest entries outside region %s, so losing that region would lose the migrated keys: "+
				"restart or remove %s", name, spec.Home, strings.Join(away, " or "))
		}
		m.Tasks.Pause(offsitePollInterval, false)
	}
	return nil
}

// offsitePollInterval is how often the other replicas' log positions are polled.
const offsitePollInterval = 20 * time.Millisecond

// queryReplicas passes the status of each of a group's replicas to enough, until that returns true, and reports
// whether it did. The status is zero for a node that does not respond within a second.
func (m *migration) queryReplicas(
	ctx context.Context, spec *system.Group, enough func(node string, s status.Status) bool,
) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	nodes := spec.Replicas()
	type answer struct {
		node string
		status.Status
	}
	answers := tasks.Race(nodes, func(id string) answer {
		all, _ := m.Survey.Node(ctx, id)
		if i := slices.IndexFunc(all, func(s status.Status) bool { return s.Group == spec.Name }); i >= 0 {
			return answer{node: id, Status: all[i]}
		}
		return answer{node: id}
	})
	for range nodes {
		if a := <-answers; enough(a.node, a.Status) {
			return true
		}
	}
	return false
}

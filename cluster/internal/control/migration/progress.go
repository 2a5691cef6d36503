package migration

import (
	"context"
	"slices"
	"strings"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// Progress is the progress of a migration across all groups.
type Progress struct {
	Slots       int      // finished slots, summed over all groups
	Least       int      // finished slots of the slowest group
	Idle        bool     // no key is in transit
	Unreachable []string // groups that did not respond; they count as not started
	Unfinished  []string // groups that may have keys left to send
}

// Progress queries the leaders of all groups for their progress in a migration.
func (m *Migrator) Progress(move uint64) Progress {
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, rpc.Timeout)
	defer cancel()
	return m.queryLeaders(ctx, move)
}

func (m *Migrator) queryLeaders(ctx context.Context, move uint64) Progress {
	names := m.State.Load().RegionNames()
	replies := tasks.Map(names, func(name string) resp.Value {
		return m.Router.Get().RunOne(ctx, 0, name, "move.state")
	})
	p := Progress{Least: fsm.AllSlots, Idle: true}
	for i, reply := range replies {
		done := 0
		switch at := parseState(reply); {
		case reply.IsError():
			p.Idle = false
			p.Unreachable = append(p.Unreachable, names[i])
		case at.Number == move:
			done = at.Cleared
			p.Idle = p.Idle && at.Closed == at.Cleared
		}
		if done < fsm.AllSlots {
			p.Unfinished = append(p.Unfinished, names[i])
		}
		p.Slots += done
		p.Least = min(p.Least, done)
	}
	return p
}

// groupState is a reply to move.state.
type groupState struct {
	fsm.MigrationState // without the plan
	// The group may have begun to delete outgoing keys in the slots below released. It does that only after their
	// targets have opened those slots.
	released int
	token    uint64 // the group's last fencing token if it was recovered during the migration, else 0
}

// parseState parses a reply of move.state, in which missing fields count as 0:
//
//	number closed cleared [released [token]]
func parseState(reply resp.Value) (s groupState) {
	var fields [5]int64
	for i := range min(len(reply.Elems), len(fields)) {
		fields[i] = reply.Elems[i].Int
	}
	s.Number = uint64(fields[0])
	s.Closed = int(fields[1])
	s.Cleared = int(fields[2])
	s.released = max(s.Cleared, int(fields[3]))
	s.token = uint64(fields[4])
	return s
}

// stateOf reads a group's progress from its leader.
func (m *Migrator) stateOf(name string) (groupState, error) {
	reply, err := m.send(name, "move.state")
	return parseState(reply), err
}

// Handlers returns the RPC handlers for migrations by method name.
func (m *Migrator) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// returns the slots that are closed for migration, according to the local replicas
		"move-closed": rpc.JSON(func(struct{}) ([]fsm.WrongGroup, error) { return m.localClosedSlots(), nil }),
		// returns why the migration is stalled on this node
		"move-stalls": rpc.JSON(func(move uint64) ([]string, error) { return m.localStalls(move), nil }),
		// returns how busy this node's clients are, and how far its migrations have got
		"move-activity": rpc.JSON(func(struct{}) (nodeActivity, error) { return m.localActivity(), nil }),
		// returns how many bytes the migration would move out of a group
		"move-sizes": rpc.JSON(m.localSizes),
	}
}

// progressPollInterval is how often a node polls the others for migration progress.
const progressPollInterval = 500 * time.Millisecond

// followProgress keeps the routing table current during a migration. Otherwise this node would depend on
// redirects from a key's old group, and migrated keys would be unavailable whenever that group is.
func (m *Migrator) followProgress() {
	for m.Tasks.Pause(progressPollInterval, false) {
		if !m.Table.Load().Migrating() {
			continue
		}
		for _, node := range m.Peers.Nodes() {
			m.Tasks.Go(func() { // an unreachable node must not delay the next poll
				ctx, cancel := context.WithTimeout(m.Tasks.Ctx, rpc.Timeout)
				defer cancel()
				progress := m.Table.Load().Progress() // a recovery replaces it, and voids this reply
				closed, _ := rpc.CallJSON[[]fsm.WrongGroup](ctx, m.Peers, node, "move-closed", nil)
				for i := range closed {
					progress.Record(&closed[i])
				}
			})
		}
	}
}

func (m *Migrator) localClosedSlots() (list []fsm.WrongGroup) {
	for name, g := range m.Groups.All() {
		if name == placement.System {
			continue
		}
		g.View(func(machine fsm.State) {
			for group, slot := range machine.ClosedSlots() {
				list = append(list, fsm.WrongGroup{Move: machine.Migration().Number, Group: group, Closed: slot})
			}
		})
	}
	return list
}

// stall records why a group's leader is making no progress in a migration.
type stall struct {
	move uint64
	why  string
}

// recordResult records the outcome of a migration attempt for a group. A repeated error is logged only once.
func (m *Migrator) recordResult(group string, move uint64, err error) {
	if err == nil || m.Tasks.Ctx.Err() != nil || m.State.Load().LastMigration != move {
		m.stalls.Delete(group)
		return
	}
	now := stall{move: move, why: strings.ReplaceAll(err.Error(), "\n", "; ")}
	if last, _ := m.stalls.Swap(group, now); last != now {
		m.Log.Warn("migration is stalled", "group", group, "error", now.why)
	}
}

func (m *Migrator) localStalls(move uint64) (reasons []string) {
	for name, g := range m.Groups.All() {
		if s, ok := m.stalls.Load(name); ok && s.(stall).move == move && g.IsLeader() {
			reasons = append(reasons, s.(stall).why)
		}
	}
	return reasons
}

// Stalls queries the given leaders for the reasons why a migration is stalled.
func (m *Migrator) Stalls(move uint64, leaders []string) (reasons []string) {
	replies := rpc.CallAll(m.Peers, func(ctx context.Context, node string) ([]string, error) {
		if !slices.Contains(leaders, node) {
			return nil, nil
		}
		return rpc.CallJSON[[]string](ctx, m.Peers, node, "move-stalls", move)
	})
	for _, some := range replies {
		reasons = append(reasons, some...)
	}
	slices.Sort(reasons)
	return slices.Compact(reasons)
}

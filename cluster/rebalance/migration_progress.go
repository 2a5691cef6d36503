package rebalance

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/cluster/placement"
	"phonond/cluster/rpc"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// Progress says how far the groups are with a move.
type Progress struct {
	Slots       int      // how many slots they are done with, all together
	Least       int      // the same for the group that is behind, because it has most keys to move
	Still       bool     // no key is in transit
	Unreachable []string // the groups that did not answer; they count as not having begun
}

// Progress asks the leaders of all groups how far they are with a move.
func (m *Moves) Progress(move uint64) Progress {
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, rpc.Timeout)
	defer cancel()
	return m.askLeaders(ctx, move)
}

func (m *Moves) askLeaders(ctx context.Context, move uint64) Progress {
	names := m.State.Load().RegionNames()
	states := make([]resp.Value, len(names))
	var asking sync.WaitGroup
	for i, name := range names {
		asking.Go(func() { states[i] = m.Router().RunOne(ctx, 0, name, "move.state") })
	}
	asking.Wait()
	p := Progress{Least: fsm.AllSlots, Still: true}
	for i, v := range states {
		done := 0
		switch {
		case len(v.Elems) != 3:
			p.Still, p.Unreachable = false, append(p.Unreachable, names[i])
		case uint64(v.Elems[0].Int) == move:
			done = int(v.Elems[2].Int)
			p.Still = p.Still && v.Elems[1].Int == v.Elems[2].Int
		}
		p.Slots, p.Least = p.Slots+done, min(p.Least, done)
	}
	return p
}

// Answers returns the handlers of the RPCs about moves.
func (m *Moves) Answers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// the slots that groups have closed, as far as the replicas here know
		"move-closed": rpc.JSON(func(struct{}) ([]fsm.WrongGroup, error) { return m.closedHere(), nil }),
		// why this node does not get on with a move
		"move-stalls": rpc.JSON(func(move uint64) ([]string, error) { return m.stallsHere(move), nil }),
		// how many bytes would leave a group
		"move-sizes": rpc.JSON(m.sizesHere),
	}
}

// followEvery is how often a node asks the others how far a move is.
const followEvery = 500 * time.Millisecond

// followProgress keeps the routing table up to date during a move. Otherwise only the old group of a key would redirect this node, and
// keys that have moved would be unavailable whenever that group is.
func (m *Moves) followProgress() {
	for m.Tasks.Pause(followEvery, false) {
		if !m.Table.Load().Migrating() {
			continue
		}
		for _, node := range m.Peers.Nodes() {
			m.Tasks.Go(func() { // a node that does not answer must not delay the next round
				ctx, cancel := context.WithTimeout(m.Tasks.Ctx, rpc.Timeout)
				defer cancel()
				closed, _ := rpc.CallJSON[[]fsm.WrongGroup](ctx, m.Peers, node, "move-closed", nil)
				for i := range closed {
					m.Table.Load().Progress().Record(&closed[i])
				}
			})
		}
	}
}

func (m *Moves) closedHere() (list []fsm.WrongGroup) {
	for name, g := range m.Groups() {
		if name == placement.System {
			continue
		}
		g.View(func(machine *fsm.Machine) {
			for group, slot := range machine.ClosedSlots() {
				list = append(list, fsm.WrongGroup{Move: machine.Migration().Number, Group: group, Closed: slot})
			}
		})
	}
	return list
}

// stall is why the leader of a group does not get on with a move.
type stall struct {
	move uint64
	why  string
}

// noteResult records the result of an attempt to get on with a move as the leader of a group. It logs an error once.
func (m *Moves) noteResult(group string, move uint64, err error) {
	if err == nil || m.Tasks.Ctx.Err() != nil || m.State.Load().LastMigration != move {
		m.stalls.Delete(group)
		return
	}
	now := stall{move, strings.ReplaceAll(err.Error(), "\n", "; ")}
	if last, _ := m.stalls.Swap(group, now); last != now {
		m.Log.Warn("keys could not be moved yet", "group", group, "error", now.why)
	}
}

func (m *Moves) stallsHere(move uint64) (reasons []string) {
	for name, g := range m.Groups() {
		if s, ok := m.stalls.Load(name); ok && s.(stall).move == move && g.IsLeader() {
			reasons = append(reasons, s.(stall).why)
		}
	}
	return reasons
}

// Stalls asks some nodes why the groups that they lead do not get on with a move.
func (m *Moves) Stalls(move uint64, leaders []string) (reasons []string) {
	for _, some := range rpc.CallAll(m.Peers, func(ctx context.Context, node string) ([]string, error) {
		if !slices.Contains(leaders, node) {
			return nil, nil
		}
		return rpc.CallJSON[[]string](ctx, m.Peers, node, "move-stalls", move)
	}) {
		reasons = append(reasons, some...)
	}
	slices.Sort(reasons)
	return slices.Compact(reasons)
}

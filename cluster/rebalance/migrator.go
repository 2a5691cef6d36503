package rebalance

// This part moves keys to other groups after an operator has changed where they live. The leader of each group sends away
// the keys that leave it, slot by slot. All steps may be repeated. So when another node leads, it goes on from what the
// group's state says.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/health"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/cluster/tasks"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Moves are the moves of keys out of the groups that a node leads.
type Moves struct {
	Log    *slog.Logger
	Tasks  *tasks.Tasks
	State  *metadata.State
	Table  *atomic.Pointer[route.Table]
	Peers  *rpc.Peers
	Survey *health.Survey
	Router func() *route.Router
	Groups func() map[string]*group.Group // the replicas on this node
	Ended  func()                         // is called when a move has ended

	stalls sync.Map // a [stall] by the name of a group, while the latest attempt of this node for it has failed
}

// migrationPollInterval is how often a node looks for keys that have to move.
const migrationPollInterval = time.Second

// Run moves keys until the node stops.
func (m *Moves) Run() {
	m.Tasks.Go(m.followProgress)
	known := uint64(0)
	for m.Tasks.Pause(migrationPollInterval, m.State.Load().Migration != nil) {
		s := m.State.Load()
		if s.Migration == nil {
			m.settle(s)
			continue
		}
		if known != s.Migration.Number {
			m.State.Propagate(m.Tasks.Ctx, s.Epoch) // until then, other nodes would not look for keys in their new group
			known = s.Migration.Number
		}
		var moving sync.WaitGroup
		groups := m.Groups()
		for name, g := range groups {
			if name != placement.System && g.IsLeader() {
				moving.Go(func() { m.noteResult(name, s.Migration.Number, m.work(s, g)) })
			}
		}
		moving.Wait()
		if g := groups[placement.System]; g != nil && g.IsLeader() {
			m.noteResult(placement.System, s.Migration.Number, m.advance(s))
		}
	}
}

// work does the part of the present move that is up to the leader of a group.
func (m *Moves) work(s *system.State, g *group.Group) error {
	one := mover{Moves: m, from: g, move: s.Migration.Number, text: textOf(s)}
	switch s.Migration.RollbackStep() {
	case system.RollbackHalt:
		return nil
	case system.RollbackSettle:
		return one.settleHalted(s.Migration.Rollback)
	case system.RollbackReturn:
		one.returning = true
	}
	return one.run()
}

// advance ends the present move, or begins the next step of a rollback, if all groups are ready for it. It is called on the
// leader of the system group.
func (m *Moves) advance(s *system.State) (err error) {
	var next *system.Rollback
	if s.Migration.RollbackStep() == system.RollbackHalt {
		if next, err = m.halt(s); err != nil {
			return err
		}
	} else if m.Progress(s.Migration.Number).Least < fsm.AllSlots {
		return nil
	}
	if r := s.Migration.Rollback; s.Migration.RollbackStep() == system.RollbackSettle && len(r.Moved) > 0 {
		next = &system.Rollback{Step: system.RollbackReturn, Abandoned: r.Abandoned, Moved: r.Moved}
	}
	ended := false
	if _, err := m.State.Change(m.Tasks.Ctx, func(now *system.State) error {
		switch ended = false; {
		case now.Migration == nil || now.Migration.Number != s.Migration.Number:
		case next != nil:
			now.StartMigration(now.KeyPlacement(), next)
		default:
			now.FinishMigration()
			ended = true
		}
		return nil
	}); err != nil || !ended {
		return err
	}
	m.Log.Info("keys have moved", "move", s.Migration.Number, "cancelled", s.Migration.Rollback != nil)
	m.Ended()
	return nil
}

// tell sends a command to a group, which has to accept it.
func (m *Moves) tell(name string, args ...string) error {
	_, err := m.send(name, fsm.DataCommands().Call(args...))
	return err
}

func (m *Moves) send(name string, c command.Call) (resp.Value, error) {
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, moveTimeout)
	defer cancel()
	replies, err := m.Router().Run(ctx, name, []command.Call{c})
	switch {
	case err != nil:
		return resp.Value{}, err // it names the group
	case replies[0].IsError():
		return resp.Value{}, fmt.Errorf("group %s: %s", name, strings.TrimPrefix(replies[0].Str, "ERR "))
	}
	return replies[0], nil
}

// forEach calls f for some groups at once.
func forEach(names []string, f func(name string) error) error {
	errs := make([]error, len(names))
	var running sync.WaitGroup
	for i, name := range names {
		running.Go(func() { errs[i] = f(name) })
	}
	running.Wait()
	return errors.Join(errs...)
}

// settle ends the latest move in the groups that this node leads, and that were recovered from a state before its end.
func (m *Moves) settle(s *system.State) {
	if s.LastMigration == 0 {
		return
	}
	settled := *s
	settled.Migration = &system.Migration{KeyPlacement: s.KeyPlacement()}
	text := textOf(&settled)
	for name, g := range m.Groups() {
		if spec := s.Group(name); name == placement.System || spec == nil || spec.RecoveryGen == 0 || !g.IsLeader() {
			continue
		}
		one := mover{Moves: m, from: g, move: s.LastMigration, text: text}
		if err := one.settle(); err != nil && m.Tasks.Ctx.Err() == nil {
			m.Log.Warn("a recovered group does not know yet which keys it has", "group", name, "error", err)
		}
	}
}

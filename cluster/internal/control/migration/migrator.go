// Package migration moves keys between groups, and derives the routing table from the cluster metadata. Package
// node runs the [Migrator], and package admin reports its progress. It never decides where keys belong: package
// metadata does.
//
// ADR 26 describes the steps of a chunk. A group stores only the slots below which keys are closed, open and deleted,
// so a chunk takes each step once all earlier chunks are ready for it.
//
// A change of leader begins no new [fsm.Attempt]: closed keys do not change, and dropping or invalidating keys visits
// all keys of the group in one entry.
//
// Each step of a rollback is stored as a migration with its own number. Groups reject earlier numbers, which fences the
// leaders that still work on the previous step.
//
// Commands in any group slow a migration, even if they share no node with it. A client that starts during an idle
// migration competes with a full window for about a second.
package migration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/route"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// Migrator moves keys out of the groups that this node leads, slot by slot, after an operator has changed their
// placement. Every step is idempotent, so a new leader resumes from the progress recorded in the group's state.
type Migrator struct {
	Log    *slog.Logger
	Tasks  *tasks.Tasks
	State  *metadata.State
	Table  *atomic.Pointer[route.Table]
	Peers  *rpc.Peers
	Survey *health.Survey
	Router *late.Value[*route.Router]
	Groups group.Local
	Server *late.Value[*redisproto.Server]
	Limits Limits

	stalls    sync.Map // group name to [stall], for groups whose last attempt on this node failed
	estimates sync.Map // group name to [estimate], for groups whose keys this node is migrating
	activity  activity
}

// migrationPollInterval is how often a node checks for keys to migrate.
const migrationPollInterval = time.Second

// Run migrates keys until the node stops.
func (m *Migrator) Run() {
	m.Tasks.Go(m.followProgress)
	m.Tasks.Go(m.followActivity)
	known := uint64(0)
	var working sync.Map // the names of the groups that this node is working on
	for m.Tasks.Pause(migrationPollInterval, m.State.Load().Migration != nil) {
		s := m.State.Load()
		if s.Migration == nil {
			m.resolveRecovered(s)
			continue
		}
		if known != s.Migration.Number {
			m.State.Propagate(m.Tasks.Ctx, s.Epoch) // otherwise other nodes would not look for keys in their new group
			known = s.Migration.Number
		}

		groups := m.Groups.All()
		for name, g := range groups {
			if name == placement.System || !g.IsLeader() {
				continue
			}
			// One group's work can take hours, and must not delay another's, whose slots may be closed to clients.
			if _, busy := working.LoadOrStore(name, true); !busy {
				m.Tasks.Go(func() {
					defer working.Delete(name)
					m.recordResult(name, s.Migration.Number, m.work(s, g))
				})
			}
		}
		if g := groups[placement.System]; g != nil && g.IsLeader() {
			m.recordResult(placement.System, s.Migration.Number, m.advance(s))
		}
	}
}

// work performs g's part of the current migration. This node must lead g.
func (m *Migrator) work(s *system.State, g *group.Group) error {
	one := migration{Migrator: m, from: g, move: s.Migration.Number, text: encodePlan(s)}
	switch s.Migration.RollbackStep() {
	case system.RollbackHalt:
		return nil
	case system.RollbackSettle:
		return one.resolveHalted(s.Migration.Rollback)
	case system.RollbackReturn:
		one.returning = true
	}
	one.generations = recoveryGenerations(s)
	return one.run()
}

// advance finishes the current migration, or starts the next step of a rollback, once all groups are ready. It
// runs on the system group's leader.
func (m *Migrator) advance(s *system.State) (err error) {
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
	_, err = m.State.Change(m.Tasks.Ctx, func(now *system.State) error {
		ended = false
		switch {
		case now.Migration == nil || now.Migration.Number != s.Migration.Number:
		case metadata.HasNewRecovery(s, now): // a group may have lost the progress that it has reported
		case next != nil:
			now.StartMigration(now.KeyPlacement(), next)
		default:
			now.FinishMigration()
			ended = true
		}
		return nil
	})
	if err != nil || !ended {
		return err
	}
	m.Log.Info("migration finished", "move", s.Migration.Number, "cancelled", s.Migration.Rollback != nil)
	return nil
}

// stepTimeout bounds one step of a migration. The next pass retries it.
const stepTimeout = 30 * time.Second

// exec runs a command in a group, and treats an error reply as an error.
func (m *Migrator) exec(name string, args ...string) error {
	_, err := m.send(name, args...)
	return err
}

func (m *Migrator) send(name string, args ...string) (resp.Value, error) {
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, stepTimeout)
	defer cancel()
	replies, err := m.Router.Get().Run(ctx, name, fsm.Call(args...))
	switch {
	case err != nil:
		return resp.Value{}, err // the error already names the group
	case replies[0].IsError():
		return resp.Value{}, fmt.Errorf("group %s: %s", name, strings.TrimPrefix(replies[0].Str, "ERR "))
	}
	return replies[0], nil
}

// forEach calls f concurrently for each group, and joins the errors.
func forEach(names []string, f func(name string) error) error {
	return errors.Join(tasks.Map(names, f)...)
}

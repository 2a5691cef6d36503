package migration

import (
	"errors"
	"slices"
	"strconv"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/system"
)

// This file keeps a migration consistent when one of its groups is recovered: see [fsm.Attempt].
//
// A group that is recovered from quorum loss may have lost its latest entries. A source can thus forget that it has
// closed slots which a target serves, and a target that it has opened slots whose keys the source has deleted. So
// before keys move again, each side learns the other's progress. An attempt is a source's work between two recoveries.

// Latest describes the latest migration in s to a group that is being recovered.
func Latest(s *system.State) (fsm.LatestMigration, error) {
	latest := fsm.LatestMigration{Number: s.LastMigration, Began: s.LastMigration}
	if s.Migration == nil {
		latest.Text = finalPlan(s)
	} else {
		latest.Text = encodePlan(s)
		latest.Moving = s.Migration.RollbackStep() != system.RollbackSettle
		if s.Migration.RollbackStep() == system.RollbackHalt {
			latest.Began-- // a halt takes the number after that of the migration that it stops
		}
	}
	var err error
	latest.Plan, err = ParsePlan(latest.Text)
	return latest, err
}

// finalPlan returns a plan that keeps all keys where s places them.
func finalPlan(s *system.State) string {
	final := *s
	final.Migration = &system.Migration{KeyPlacement: s.KeyPlacement()}
	return encodePlan(&final)
}

// recoveryGenerations returns the value of [migration.generations].
func recoveryGenerations(s *system.State) map[string]uint64 {
	generations := map[string]uint64{}
	for _, g := range s.Groups {
		if g.Name != placement.System && g.RecoveryGen != 0 {
			generations[g.Name] = g.RecoveryGen
		}
	}
	return generations
}

func (m *migration) anyRecovered() bool { return len(m.generations) > 0 }

// attempt returns the first argument of this attempt's commands to a group.
func (m *migration) attempt(to string) string {
	a := fsm.Attempt{Number: m.move}
	if m.generations != nil {
		a.From = m.from.Name()
		a.Source = m.generations[a.From]
		a.Target = m.generations[to]
	}
	return a.String()
}

// beginAttempt has all targets admit this attempt, and tells the source how far they have opened its keys.
func (m *migration) beginAttempt() error {
	source := m.from.Name()
	// If a recovery has superseded the local replica, its stale keys must not be sent under the new generation, which
	// the targets would accept.
	if metadata.ReplicaOutdated(m.State.Load(), source, m.from.Replica()) {
		return errDeposed
	}
	at, err := m.stateOf(source) // a deposed leader's own state could have closed fewer slots
	if err != nil {
		return err
	}
	if at.Number != m.move {
		return errStopped
	}

	// Each target opens the slots in which the source has deleted keys, in case it has lost that step, and replies with
	// the slot below which it serves the source's keys. at.token is set only if the source was recovered.
	options := []string{strconv.Itoa(at.released), strconv.Itoa(at.Closed)}
	if at.token != 0 {
		options = append(options, "RECOVERED")
	}
	type answer struct {
		opened int64
		err    error
	}
	answers := tasks.Map(m.others(), func(to string) answer {
		reply, err := m.send(to, append([]string{fsm.MoveAttempt, m.attempt(to)}, options...)...)
		return answer{opened: reply.Int, err: err}
	})
	opened := int64(0)
	for _, a := range answers {
		opened = max(opened, a.opened)
		err = errors.Join(err, a.err)
	}
	if err != nil || at.token == 0 {
		return err
	}
	// A recovered source serves no outgoing key until this tells it which slots must stay closed.
	return m.exec(source, fsm.MoveConfirm, m.attempt(source), strconv.FormatInt(opened, 10))
}

// accountForRecoveries corrects the outcome of a halt for groups that were recovered during the migration. Such a group
// may have lost the step that opened some slots. If their source has deleted keys in them, they count as moved
// nevertheless.
func (m *Migrator) accountForRecoveries(r *system.Rollback, groups []string) error {
	states := map[string]groupState{}
	for _, name := range groups {
		var err error
		states[name], err = m.stateOf(name)
		if err != nil {
			return err
		}
		r.Token = max(r.Token, states[name].token)
	}
	recovered := slices.DeleteFunc(slices.Clone(groups), func(name string) bool { return states[name].token == 0 })
	for from, source := range states {
		for _, to := range recovered {
			if to != from && source.released > r.Moved[from][to] {
				setMoved(r, from, to, source.released)
			}
		}
	}
	return nil
}

// resolveRecovered applies the outcome of the last migration to locally led groups that were recovered before it ended.
func (m *Migrator) resolveRecovered(s *system.State) {
	if s.LastMigration == 0 {
		return
	}
	text := finalPlan(s)
	for name, g := range m.Groups.All() {
		spec := s.Group(name)
		recovered := spec != nil && spec.RecoveryGen != 0
		if name == placement.System || !recovered || !g.IsLeader() {
			continue
		}
		one := migration{Migrator: m, from: g, move: s.LastMigration, text: text}
		if err := one.resolve(); err != nil && m.Tasks.Ctx.Err() == nil {
			m.Log.Warn("failed to update key ownership in a recovered group", "group", name, "error", err)
		}
	}
}

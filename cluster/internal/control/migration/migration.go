package migration

import (
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// migration moves the keys that leave one source group.
type migration struct {
	*Migrator
	from *group.Group
	move uint64 // the migration's number
	text string // the encoded migrationPlan
	// generations holds the recovery generation of each data group that has ever been recovered. Commands carry those
	// of their source and target, so that a group can reject a sender that has missed a recovery: see [fsm.Attempt].
	// It is nil in [migration.resolve], which is part of no attempt.
	generations map[string]uint64
	// returning is set while a cancelled migration moves keys back. That waits neither for capacity nor for
	// copies in other regions, or a migration stuck on either could not be cancelled.
	returning   bool
	skipOffsite atomic.Bool // set after giving up the wait for copies in other regions

	keys  *outgoingKeys
	trips roundTrips
}

// run migrates keys until none are left. It returns early if the migration is paused or cancelled, if this node stops
// or loses leadership, or on an error such as an unreachable or full destination. [Migrator.Run] then calls it again,
// on whichever node leads.
func (m *migration) run() error {
	if m.idle() && !m.anyRecovered() { // a recovered target may need to learn the source's progress
		return nil
	}
	plan, err := ParsePlan(m.text)
	if err != nil {
		return err
	}

	// Every group must have the plan before any slot is closed to clients.
	err = forEach(m.State.Load().RegionNames(), func(name string) error {
		_, err := m.probe(name, "move.begin", m.number(), m.text)
		return err
	})
	if err != nil {
		return err
	}
	if err := m.beginAttempt(); err != nil {
		return err
	}

	m.keys = newOutgoingKeys(m.from.Name(), plan)
	unwatch := m.from.Watch(m.keys.onChange, m.keys.onReplace)
	defer unwatch()
	defer m.estimates.Delete(m.from.Name())
	return m.migrateChunks()
}

// idle reports whether the source has finished, or is paused with no keys in transit. It then writes no log entries.
func (m *migration) idle() bool {
	at := m.progress()
	noneInTransit := at.Number == m.move && at.Closed == at.Cleared
	return at.Cleared == fsm.AllSlots || (m.paused() && noneInTransit)
}

func (m *migration) paused() bool { return m.State.Load().Settings[metadata.MigrationPaused] != "" }

// recheckInterval is how soon a waiting migration notices a pause, a new rate limit or a change in the clients' load.
const recheckInterval = 100 * time.Millisecond

// migrateChunks starts chunks in slot order as the pacer admits them. After a failure it starts no more, and it
// returns only when none is in flight.
func (m *migration) migrateChunks() (failure error) {
	pace := newPacer(m.Limits)
	var meter rateMeter
	last := finishedChunk(m.progress().Cleared)
	stopped := false
	done := make(chan *chunk)
	for {
		wait := recheckInterval
		closed := m.progress().Closed
		now := m.conditions()
		now.resuming = last.end < closed // an interrupted attempt has left slots closed to clients: finish those first
		switch {
		case stopped, last.end == fsm.AllSlots, !m.mayContinue(now.resuming):
			stopped = true
			if pace.chunks == 0 {
				return failure
			}
		case last.end >= m.keys.scanned:
			if pace.chunks == 0 { // a scan discards the changes that the chunks in flight still need
				m.keys.scan(last.end, m.snapshot)
				continue
			}
		default:
			size, delay := pace.next(now)
			if delay > 0 {
				wait = min(wait, delay)
				break
			}
			if pace.chunks == 0 {
				m.trips.refresh()
			}
			c := m.nextChunk(last, size, closed)
			pace.start(&c.flight)
			go func(previous *steps) {
				c.err = m.migrateChunk(c, previous)
				done <- c
			}(last.steps)
			last = c
			continue
		}

		// No chunk can start yet. Publish the progress, and wait for a chunk to end or for the next check.
		m.estimates.Store(m.from.Name(), estimate{
			Move:  m.move,
			Bytes: m.keys.bytes + pace.bytes,
			Rate:  meter.rate(now.rate),
		})
		select {
		case <-time.After(wait):
		case c := <-done:
			pace.finish(&c.flight, now)
			meter.add(c.size)
			switch {
			case c.err == nil && failure == nil:
				m.recordResult(m.from.Name(), m.move, nil)
			case failure == nil && !errors.Is(c.err, errStopped):
				failure = c.err
			}
			stopped = stopped || c.err != nil
		}
	}
}

// mayContinue reports whether this node should work on a chunk. A pause does not stop one that is closed already.
func (m *migration) mayContinue(closed bool) bool {
	inCharge := m.from.IsLeader() && m.State.Load().LastMigration == m.move && m.Tasks.Ctx.Err() == nil
	return inCharge && (closed || !m.paused())
}

// conditions returns what limits the migration's pace at present.
func (m *migration) conditions() conditions {
	a := m.activity.summary(m.move)
	c := conditions{load: 1, held: a.held}
	if limit := metadata.MigrationRateLimit(m.State.Load()); limit > 0 {
		c.rate = max(limit/int64(max(a.sources, 1)), 1)
	}
	if a.known {
		// Commands per second times seconds per command estimates the part of the time in which a client is waiting.
		c.load = min(1, a.commands*max(m.trips.to(m.from.Name()), minCommandTime).Seconds())
	}
	return c
}

// minCommandTime is the least time that a client is assumed to wait for a command, including its own network.
const minCommandTime = time.Millisecond

// probe runs a command that carries no data, which measures the round trip to a group.
func (m *migration) probe(name string, args ...string) (resp.Value, error) {
	began := time.Now()
	reply, err := m.send(name, args...)
	if err == nil {
		m.trips.note(name, time.Since(began))
	}
	return reply, err
}

// number returns the migration's number as a command argument.
func (m *migration) number() string { return strconv.FormatUint(m.move, 10) }

// others returns all data groups except the source.
func (m *migration) others() []string {
	return slices.DeleteFunc(m.State.Load().RegionNames(), func(name string) bool { return name == m.from.Name() })
}

// progress returns the source group's progress in this migration.
func (m *migration) progress() fsm.MigrationState {
	if s := m.latest(); s.Number == m.move {
		return s
	}
	return fsm.MigrationState{}
}

// latest returns the source group's progress in its latest migration, which may be another one.
func (m *migration) latest() (s fsm.MigrationState) {
	m.from.View(func(machine fsm.State) { s = machine.Migration() })
	return s
}

// snapshot returns a copy-on-write snapshot of the source group.
func (m *migration) snapshot() (b fsm.Backup) {
	m.from.View(func(machine fsm.State) { b = machine.Backup() })
	return b
}

package rebalance

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/metadata"
	"phonond/cluster/sessionlease"
	"phonond/fsm"
	"phonond/redisproto/command"
)

const (
	// chunkBytes is the approximate amount of data migrated at a time. Commands on those keys block meanwhile.
	chunkBytes = 256 << 10
	keyBytes   = 64 // per-key overhead added to the size of its value
	// maxScannedKeys is how many key names a leader keeps in memory. With more keys, it scans the state
	// repeatedly.
	maxScannedKeys = 500_000
	// clearBatch is how many migrated keys one entry deletes. No other entry is applied meanwhile.
	clearBatch = 4000
	// throttleFactor is the pause after each chunk, as a multiple of the work it took, which leaves disks and
	// CPUs to clients. It must be large: a chunk occupies the state machines of all replicas, and clients get
	// almost nothing done meanwhile.
	throttleFactor = 9
	// stepTimeout bounds one step of a migration. The next pass retries it.
	stepTimeout = 30 * time.Second
)

// migration moves the keys that leave one source group.
type migration struct {
	*Migrator
	from   *group.Group
	move   uint64 // the migration's number
	text   string // the encoded migrationPlan
	places fsm.MigrationPlan
	// returning is set while a cancelled migration moves keys back. That waits neither for capacity nor for
	// copies in other regions, or a migration stuck on either could not be cancelled.
	returning   bool
	skipOffsite bool // set after giving up the wait for copies in other regions

	mu       sync.Mutex
	changed  map[int]map[fsm.KeyName]string // keys changed since the last scan, by slot, with their destination groups
	replaced bool                           // set if changed is incomplete, because a snapshot has replaced the state since the scan
	keys     map[int][]leavingKey           // the keys that leave the group, by slot
	scanned  int                            // the first slot that the scan for leaving keys has not covered
	// idle estimates the network latency in a chunk's duration. It is the shortest time observed for a chunk's
	// two steps that copy no data.
	idle time.Duration
	// waited is the time that the current chunk spent waiting for copies in other regions.
	waited time.Duration
}

type leavingKey struct {
	fsm.KeyName
	to   string
	size int64
}

// run migrates keys until none are left. It returns early if the migration is paused between chunks or
// cancelled, if this node stops or loses leadership, or on an error such as an unreachable or full destination.
// [Migrator.Run] calls it again a second later, on whichever node then leads.
func (m *migration) run() error {
	if m.progress().Cleared == fsm.AllSlots {
		return nil
	}
	var err error
	if m.places, err = ParsePlan(m.text); err != nil {
		return err
	}
	for _, name := range m.State.Load().RegionNames() { // every group must have the plan before any slot is closed to clients
		if err := m.exec(name, "move.begin", m.number(), m.text); err != nil {
			return err
		}
	}
	m.resetChanges()
	defer m.from.Watch(m.onChange, m.onSnapshot)()
	for {
		at := m.progress()
		switch {
		case at.Cleared == fsm.AllSlots:
			return nil
		case at.Closed == at.Cleared && m.State.Load().Settings[metadata.MigrationPaused] != "":
			return nil
		case !m.from.IsLeader() || m.superseded():
			return nil
		}
		if at.Cleared >= m.scanned || at.Closed > m.scanned {
			m.scan(at.Cleared)
		}
		began := time.Now()
		m.waited = 0
		if err := m.migrateChunk(at); err != nil {
			return err
		}
		m.recordResult(m.from.Name(), m.move, nil)
		took := time.Since(began) - m.waited
		for left := max(took, throttleFactor*(took-2*m.idle)); left > 0 && !m.superseded(); left -= migrationPollInterval {
			m.Tasks.Pause(min(left, migrationPollInterval), false)
		}
	}
}

// superseded reports whether the migration was cancelled or the node is stopping.
func (m *migration) superseded() bool {
	return m.State.Load().LastMigration != m.move || m.Tasks.Ctx.Err() != nil
}

// number returns the migration's number as a command argument.
func (m *migration) number() string { return strconv.FormatUint(m.move, 10) }

// others returns all data groups except the source.
func (m *migration) others() []string {
	return slices.DeleteFunc(m.State.Load().RegionNames(), func(name string) bool { return name == m.from.Name() })
}

// progress returns the source group's progress in this migration.
func (m *migration) progress() (s fsm.MigrationState) {
	m.from.View(func(machine fsm.State) { s = machine.Migration() })
	if s.Number != m.move {
		return fsm.MigrationState{}
	}
	return s
}

// onChange is called for each key that changes in the source group.
func (m *migration) onChange(db int, key string) {
	from, to, slot := m.places.Of([]byte(key))
	if from != m.from.Name() || to == from {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.changed[slot] == nil {
		m.changed[slot] = map[fsm.KeyName]string{}
	}
	m.changed[slot][fsm.KeyName{DB: db, Key: key}] = to
}

// onSnapshot is called when this node has lost leadership and installs a snapshot from the new leader. A step
// in progress continues, because its commands are routed to that leader.
func (m *migration) onSnapshot() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.replaced = true
}

// missedChanges reports whether keys may have changed without a call to onChange.
func (m *migration) missedChanges() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.replaced
}

// resetChanges discards the changes recorded so far.
func (m *migration) resetChanges() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.changed, m.replaced = map[int]map[fsm.KeyName]string{}, false
}

// snapshot returns a copy-on-write snapshot of the source group.
func (m *migration) snapshot() (b fsm.Backup) {
	m.from.View(func(machine fsm.State) { b = machine.Backup() })
	return b
}

// scan collects the names of the keys that leave the group, from the given slot on, up to about maxScannedKeys.
func (m *migration) scan(from int) {
	m.resetChanges() // reset before taking the snapshot, so that every change is in the snapshot or recorded afterwards
	m.keys, m.scanned = map[int][]leavingKey{}, fsm.AllSlots
	total := 0
	m.snapshot().EachOutgoing(func(k fsm.KeyName, to string, slot int, size int64) bool {
		if slot < from || slot >= m.scanned {
			return true
		}
		m.keys[slot] = append(m.keys[slot], leavingKey{k, to, size + keyBytes})
		for total++; total > maxScannedKeys && m.scanned > from+1; {
			m.scanned--
			total -= len(m.keys[m.scanned])
			delete(m.keys, m.scanned)
		}
		return true
	})
}

// migrateChunk migrates the keys of the next slots.
func (m *migration) migrateChunk(at fsm.MigrationState) error {
	resumed := at.Closed > at.Cleared // an interrupted attempt left slots closed to clients: finish those before closing more
	end, size, to := at.Cleared, int64(0), map[string]int64{}
	for end < m.scanned && (end < at.Closed || !resumed && size < chunkBytes) {
		for _, k := range m.keys[end] {
			size += k.size
			to[k.to] += k.size
		}
		end++
	}
	if !resumed && !m.returning {
		if err := m.requireOffsite(to); err != nil {
			return err
		}
	}
	began := time.Now()
	if !resumed {
		if err := forEach(m.others(), func(name string) error { return m.checkCapacity(name, to[name]) }); err != nil {
			return err
		}
	}
	slot := strconv.Itoa(end)
	token, err := m.send(m.from.Name(), fsm.DataCommands().Call("move.close", m.number(), slot))
	if err != nil {
		return err
	}
	if m.progress().Closed < end {
		return errors.New("this node lost leadership of the source group")
	}
	if took := time.Since(began); m.idle == 0 || took < m.idle {
		m.idle = took
	}
	if m.missedChanges() { // rescanning is safe: the slots being migrated are closed to clients, so their keys cannot change
		m.scan(at.Cleared)
		end = min(end, m.scanned)
		slot = strconv.Itoa(end)
	}
	state, leaving := m.snapshot(), m.leaving(at.Cleared, end)
	if err := forEach(m.others(), func(name string) error {
		if err := m.exec(name, fsm.RaiseTokens, strconv.FormatInt(token.Int, 10)); err != nil {
			return err
		}
		if err := m.load(state, name, leaving[name]); err != nil {
			return err
		}
		return m.exec(name, "move.open", m.number(), m.from.Name(), slot)
	}); err != nil {
		return err
	}
	for name := range leaving { // keys may have been added since the last scan
		to[name] += keyBytes
	}
	m.awaitOffsite(to)
	return m.clear(leaving, slot)
}

// leaving returns the keys that leave the group in the slots [from, end), by destination and in slot order.
// Those slots are closed to clients, so the keys cannot change.
func (m *migration) leaving(from, end int) map[string][]fsm.KeyName {
	m.mu.Lock()
	defer m.mu.Unlock()
	keys := map[string][]fsm.KeyName{}
	for slot := from; slot < end; slot++ {
		changed := m.changed[slot]
		for _, k := range m.keys[slot] {
			delete(changed, k.KeyName)
			keys[k.to] = append(keys[k.to], k.KeyName)
		}
		for k, to := range changed {
			keys[to] = append(keys[to], k)
		}
		delete(m.keys, slot)
		delete(m.changed, slot)
	}
	return keys
}

// load stores keys in their destination group, which hides them from clients until it takes over their slots.
func (m *migration) load(state fsm.Backup, to string, keys []fsm.KeyName) error {
	for block := range state.MigrationBlocks(fsm.BackupBlock/4, keys) {
		c := command.Call{Args: [][]byte{[]byte(fsm.MoveLoad), []byte(m.number()), slices.Clone(block)}}
		c.Spec = fsm.DataCommands().Lookup(c.Args)
		if _, err := m.send(to, c); err != nil {
			return err
		}
	}
	for _, id := range state.Sessions(keys) { // create the owning sessions in the destination after their keys, so that even a full group accepts them
		errReply := m.Router().Sessions.Extend(m.Tasks.Ctx, id, to)
		if sessionlease.Lost(errReply) { // the session has closed meanwhile; its copy in the destination would hold the keys until its TTL expires
			ctx, cancel := context.WithTimeout(m.Tasks.Ctx, stepTimeout)
			errReply = m.Router().Sessions.CloseSubsession(ctx, id, to, "its session has ended")
			cancel()
		}
		if errReply.IsError() {
			return errors.New(errReply.Str)
		}
	}
	for chunk := range state.ReceiptChunks(fsm.BackupBlock/4, keys) {
		if err := m.exec(to, fsm.MoveReceipts, m.number(), chunk); err != nil {
			return err
		}
	}
	return nil
}

// clear deletes migrated keys from the source. Its last entry also records that all slots below slot are done.
func (m *migration) clear(moved map[string][]fsm.KeyName, slot string) error {
	byDB := map[int][]string{}
	for _, keys := range moved {
		for _, k := range keys {
			byDB[k.DB] = append(byDB[k.DB], k.Key)
		}
	}
	var steps [][]string
	for db, keys := range byDB {
		for part := range slices.Chunk(keys, clearBatch) {
			steps = append(steps, append([]string{"move.clear", m.number(), "0", strconv.Itoa(db)}, part...))
		}
	}
	if steps == nil {
		steps = [][]string{{"move.clear", m.number(), "0", "0"}}
	}
	steps[len(steps)-1][2] = slot
	for _, args := range steps {
		if err := m.exec(m.from.Name(), args...); err != nil {
			return err
		}
	}
	return nil
}

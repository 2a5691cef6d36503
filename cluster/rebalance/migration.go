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
	"phonond/cluster/session"
	"phonond/fsm"
	"phonond/redisproto/command"
)

const (
	// pieceBytes is about how much is moved at a time. Clients wait for these keys meanwhile.
	pieceBytes = 256 << 10
	keyBytes   = 64 // what a key counts besides its value
	// knownKeys is how many names of keys a leader keeps in memory. For more it reads the state several times.
	knownKeys = 500_000
	// clearAtOnce is how many keys an entry deletes after they have moved. No other entry is applied meanwhile.
	clearAtOnce = 4000
	// giveWay is how much longer than for moving keys a leader then leaves the disks and processors to clients. It has to be
	// long: the state machines of all replicas are busy with a piece, and clients get next to nothing meanwhile.
	giveWay = 9
	// moveTimeout bounds a step. The next one tries it again.
	moveTimeout = 30 * time.Second
)

// mover moves the keys that leave one group.
type mover struct {
	*Moves
	from   *group.Group
	move   uint64 // its number
	text   string // where keys live before and after the move
	places fsm.MigrationPlan
	// returning is set if the keys go back after a cancel. They do so without the room and the copies that a move waits for,
	// or there would be no way out of such a wait.
	returning bool
	uncopied  bool // the mover has given up waiting for copies

	mu       sync.Mutex
	changed  map[int]map[fsm.KeyName]string // keys that have changed since keys was made: by slot, with their new groups
	replaced bool                           // changed lacks some keys, because a snapshot has replaced the state since
	keys     map[int][]leavingKey           // by slot
	known    int                            // the slots below are in keys
	// idle is the least time that the two steps of a piece took that do no work. So much of the other steps is waiting for
	// other nodes, too.
	idle time.Duration
	// waited is the part of the present piece that was only waiting for copies.
	waited time.Duration
}

type leavingKey struct {
	fsm.KeyName
	to   string
	size int64
}

// run moves keys until none is left. It stops half-way if an operator has paused moves and no key is closed, if this node leads the group
// no longer or stops, if the move is cancelled, or after an error, such as a group that does not answer or has no room. [Moves.Run] calls it again a second later,
// on the node that leads then.
func (m *mover) run() error {
	if m.progress().Cleared == fsm.AllSlots {
		return nil
	}
	var err error
	if m.places, err = ParsePlaces(m.text); err != nil {
		return err
	}
	for _, name := range m.State.Load().RegionNames() { // before any key is closed, all groups have to know where it goes
		if err := m.tell(name, "move.begin", m.number(), m.text); err != nil {
			return err
		}
	}
	m.forget()
	defer m.from.Watch(m.note, m.noteSnapshot)()
	for {
		at := m.progress()
		switch {
		case at.Cleared == fsm.AllSlots:
			return nil
		case at.Closed == at.Cleared && m.State.Load().Settings[metadata.MovesPaused] != "":
			return nil
		case !m.from.IsLeader() || m.superseded():
			return nil
		}
		if at.Cleared >= m.known || at.Closed > m.known {
			m.look(at.Cleared)
		}
		began := time.Now()
		m.waited = 0
		if err := m.piece(at); err != nil {
			return err
		}
		m.noteResult(m.from.Name(), m.move, nil)
		took := time.Since(began) - m.waited
		for left := max(took, giveWay*(took-2*m.idle)); left > 0 && !m.superseded(); left -= migrationPollInterval {
			m.Tasks.Pause(min(left, migrationPollInterval), false)
		}
	}
}

// superseded reports whether the move was cancelled, or the node stops.
func (m *mover) superseded() bool {
	return m.State.Load().LastMigration != m.move || m.Tasks.Ctx.Err() != nil
}

// number returns the number of the move for commands.
func (m *mover) number() string { return strconv.FormatUint(m.move, 10) }

// others returns the groups of all regions except the one that the keys leave.
func (m *mover) others() []string {
	return slices.DeleteFunc(m.State.Load().RegionNames(), func(name string) bool { return name == m.from.Name() })
}

// progress returns how far the group is with this move.
func (m *mover) progress() (s fsm.MigrationState) {
	m.from.View(func(machine *fsm.Machine) { s = machine.Migration() })
	if s.Number != m.move {
		return fsm.MigrationState{}
	}
	return s
}

// note is called for each key that changes in the group.
func (m *mover) note(db int, key string) {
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

// noteSnapshot is called when this node has lost the lead, and another leader sends it a snapshot. A step that has begun before goes on,
// because its commands reach that leader.
func (m *mover) noteSnapshot() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.replaced = true
}

// lacksChanges reports whether keys may have changed without being noted.
func (m *mover) lacksChanges() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.replaced
}

// forget forgets the changes so far.
func (m *mover) forget() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.changed, m.replaced = map[int]map[fsm.KeyName]string{}, false
}

// content returns the present state of the group.
func (m *mover) content() (b *fsm.Backup) {
	m.from.View(func(machine *fsm.Machine) { b = machine.Backup() })
	return b
}

// look finds the names of the keys that leave the group, from a slot on, as many as it may keep.
func (m *mover) look(from int) {
	m.forget() // before the state is read, so that no change is missing in both
	m.keys, m.known = map[int][]leavingKey{}, fsm.AllSlots
	total := 0
	m.content().EachOutgoing(func(k fsm.KeyName, to string, slot int, size int64) bool {
		if slot < from || slot >= m.known {
			return true
		}
		m.keys[slot] = append(m.keys[slot], leavingKey{k, to, size + keyBytes})
		for total++; total > knownKeys && m.known > from+1; {
			m.known--
			total -= len(m.keys[m.known])
			delete(m.keys, m.known)
		}
		return true
	})
}

// piece moves the keys of the next slots.
func (m *mover) piece(at fsm.MigrationState) error {
	resumed := at.Closed > at.Cleared // clients wait for the closed keys, so nothing may hold them up, and no others join them
	end, size, to := at.Cleared, int64(0), map[string]int64{}
	for end < m.known && (end < at.Closed || !resumed && size < pieceBytes) {
		for _, k := range m.keys[end] {
			size += k.size
			to[k.to] += k.size
		}
		end++
	}
	if !resumed && !m.returning {
		if err := m.copied(to); err != nil {
			return err
		}
	}
	began := time.Now()
	if !resumed {
		if err := forEach(m.others(), func(name string) error { return m.room(name, to[name]) }); err != nil {
			return err
		}
	}
	slot := strconv.Itoa(end)
	token, err := m.send(m.from.Name(), fsm.DataCommands().Call("move.close", m.number(), slot))
	if err != nil {
		return err
	}
	if m.progress().Closed < end {
		return errors.New("another node leads the group")
	}
	if took := time.Since(began); m.idle == 0 || took < m.idle {
		m.idle = took
	}
	if m.lacksChanges() { // the keys in the closed slots do not change any more
		m.look(at.Cleared)
		end = min(end, m.known)
		slot = strconv.Itoa(end)
	}
	state, leaving := m.content(), m.leaving(at.Cleared, end)
	if err := forEach(m.others(), func(name string) error {
		if err := m.tell(name, fsm.RaiseTokens, strconv.FormatInt(token.Int, 10)); err != nil {
			return err
		}
		if err := m.load(state, name, leaving[name]); err != nil {
			return err
		}
		return m.tell(name, "move.open", m.number(), m.from.Name(), slot)
	}); err != nil {
		return err
	}
	for name := range leaving { // keys may have come since the last look
		to[name] += keyBytes
	}
	m.awaitCopies(to)
	return m.clear(leaving, slot)
}

// leaving returns the keys that leave the group in some slots, by their new groups and in the order of slots. These slots
// are closed, so the keys do not change any more.
func (m *mover) leaving(from, end int) map[string][]fsm.KeyName {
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

// load stores keys in their new group, where they stay invisible until their slots are opened.
func (m *mover) load(state *fsm.Backup, to string, keys []fsm.KeyName) error {
	for block := range state.MigrationBlocks(fsm.BackupBlock/4, keys) {
		c := command.Call{Args: [][]byte{[]byte(fsm.MoveLoad), []byte(m.number()), slices.Clone(block)}}
		c.Spec = &fsm.DataCommands().Lookup(c.Args).Spec
		if _, err := m.send(to, c); err != nil {
			return err
		}
	}
	for _, id := range state.Sessions(keys) { // after the keys: then a group without room accepts their sessions
		refusal := m.Router().Sessions.Extend(m.Tasks.Ctx, id, to)
		if session.Lost(refusal) { // a part that was opened too late would hold the keys until its time is over
			ctx, cancel := context.WithTimeout(m.Tasks.Ctx, moveTimeout)
			refusal = m.Router().Sessions.CloseSubsession(ctx, id, to, "its session has ended")
			cancel()
		}
		if refusal.IsError() {
			return errors.New(refusal.Str)
		}
	}
	for chunk := range state.ReceiptChunks(fsm.BackupBlock/4, keys) {
		if err := m.tell(to, fsm.MoveReceipts, m.number(), chunk); err != nil {
			return err
		}
	}
	return nil
}

// clear deletes keys that have moved. The last of its entries also says that no others are left in the slots below slot.
func (m *mover) clear(moved map[string][]fsm.KeyName, slot string) error {
	byDB := map[int][]string{}
	for _, keys := range moved {
		for _, k := range keys {
			byDB[k.DB] = append(byDB[k.DB], k.Key)
		}
	}
	var steps [][]string
	for db, keys := range byDB {
		for part := range slices.Chunk(keys, clearAtOnce) {
			steps = append(steps, append([]string{"move.clear", m.number(), "0", strconv.Itoa(db)}, part...))
		}
	}
	if steps == nil {
		steps = [][]string{{"move.clear", m.number(), "0", "0"}}
	}
	steps[len(steps)-1][2] = slot
	for _, args := range steps {
		if err := m.tell(m.from.Name(), args...); err != nil {
			return err
		}
	}
	return nil
}

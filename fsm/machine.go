// Package fsm is the replicated state machine: keys and their types, expiry, the data commands, and
// the formats of log entries and snapshots. Package cluster/group has a machine for each Raft
// group.
//
// The new state and the replies depend only on the old state and the entry. The package uses no
// clock, network or file, and does not depend on Raft. So two machines that have applied the same
// entries are equal.
package fsm

import (
	"errors"
	"fmt"
	"sync"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// ErrDiverged is returned when this replica's state differs from the state that the leader had
// after the same entry. The replica must stop, because its replies would be wrong.
var ErrDiverged = errors.New("fsm: this replica's state differs from the leader's")

// Config is the configuration of a machine. All functions may be nil.
type Config struct {
	Group string    // name of the group, which a snapshot has to match
	Seed  [2]uint64 // key of the hash that orders the keys: secret, and the same on all replicas
	Table *Table    // the commands that the group knows
	// OnPanic is called after a command has panicked. Its changes were dropped.
	OnPanic func(command string, panicked any)
	// Events returns the classes of keyspace events that somebody has subscribed to. It is called
	// once for each entry.
	Events func() EventClass
	// Changed is called for each key that was stored or deleted, when the command commits. by is the
	// [command.Call.TrackingID] of the client that has sent the command.
	Changed func(db int, key string, by string)
	// Swapped is called after SWAPDB with the two databases. It is also called after a database was
	// emptied: then a and b are both that database.
	Swapped func(a, b int)
	// Replaced is called after FLUSHDB, FLUSHALL and SWAPDB if they have changed any key.
	Replaced func()
	// Changes, which may be nil, lists the keys that change, for the mirror.
	Changes *Changes
	// SessionChanged is called for each session that was opened, changed or ended, when the command
	// commits.
	SessionChanged func(s Session, ended bool)
	// Packing returns the largest sizes at which Redis uses compact encodings. Only OBJECT ENCODING
	// uses it. The default is [DefaultPacking].
	Packing func() *Packing
	// Queue returns the queue of a key, the oldest call first, for LOCK.INFO.
	Queue func(db int, key string) []QueuedCall
	// Hottest describes the n keys for which clients have waited longest, for LOCK.TOP.
	Hottest func(n int) []resp.Value
	// OpenBackup keeps a backup until it is read, and returns how to read it.
	OpenBackup func(b *Backup) resp.Value
	// Places reads where keys live before and after a move. All replicas must read the same text in the same way.
	Places func(text string) (Places, error)
	// Tag returns the part of a key that the prefixes of covered keys apply to. It must be the same on all replicas. The
	// default is the whole key.
	Tag func(key []byte) []byte
}

// Machine is the state machine of one group. Only one goroutine may call Apply. Methods that read
// may run at the same time as each other, but not as Apply. Where a comment says that the caller
// holds off Apply, the caller has to make sure that Apply does not run until the method returns.
type Machine struct {
	cfg Config

	ks         *keyspace
	scripts    *scripts // known to EVALSHA
	sessions   *dict[sessionState]
	draining   *dict[string] // the reasons of ended sessions that have grants left, by id: see [Tx.stopSession]
	receipts   receipts      // of REF.MERGE
	journal    *journal
	audits     []audit        // of LOCK.FORCE, the oldest first
	moves      *moves         // nil if no keys were ever moved between groups
	restoring  *stagedRestore // nil unless a restore in place is under way
	everywhere everywhere
	origins    map[uint64]*origin
	// The field unfinished has requests of which some pieces are still to come, the oldest first. All pieces of a request come in one
	// term.
	unfinished []unfinished

	epoch     uint64     // high bits of fencing tokens, to be raised when a group is restored from a backup
	counter   uint64     // number of fencing tokens given so far
	version   uint64     // number of changes of keys so far
	deletions *deletions // when keys were deleted, for WATCH
	clock     int64      // cluster clock, ms; never goes back
	wall      int64      // time of day, Unix ms; approaches that of the entries, and goes back only by [SetTime]
	slew      int64      // millionths of a ms by which wall may still be corrected, see advance
	sweepAt   int64      // clock at which idle origins are looked for next
	index     uint64     // Raft index of the last entry applied
	term      uint64     // Raft term of the last entry applied
	sum       digest

	applyingIndex uint64  // index of the entry that is being applied, for cfg.Changes
	entryWall     int64   // time of day in that entry
	released      int64   // grants of ended sessions that this entry has released: see [Tx.drain]
	intents       Buckets // that this entry has declared
	missing       Buckets // the intents for lack of which the last call was rolled back
	atomic        bool    // a transaction or the effects of a script are being applied: see [Machine.run]
	forked        bool    // this is a copy of a replica's state

	speculative  bool         // on a fork: calls are executed outside the log
	cloning      sync.Mutex   // held by clone, because copying a tree also writes to the original
	recent       []checkpoint // the latest digests, at index modulo recentDigests
	eventClasses EventClass   // classes of keyspace events that this entry collects
	events       []Event      // of the last entry
	scripted     bool         // on a fork: a script has called the command
	reserved     reservedKeys // keys for which queued calls in this entry could not be served yet
	tx           Tx
	room         room   // of strings that the entry has made longer
	shared       uint64 // version up to which collections may share tree nodes with others: see [collection]

	expiredKeys int64 // number of expired keys, for INFO
}

// recentDigests is the number of digests that a machine remembers. Only these can be compared with
// the leader's.
const recentDigests = 1024

// checkpoint is the digest after an entry.
type checkpoint struct{ index, digest uint64 }

// New returns an empty machine.
func New(cfg Config) *Machine {
	h := hasher{cfg.Seed[0], cfg.Seed[1]}
	return &Machine{
		cfg: cfg, ks: newKeyspace(h), scripts: newScripts(h), sessions: newSessions(h), draining: newDraining(h), journal: newJournal(0), origins: map[uint64]*origin{},
		epoch: 1, deletions: &deletions{}, sum: newDigest(), recent: make([]checkpoint, recentDigests),
	}
}

// maxExpiries limits the expired keys that one entry deletes, and so the time that it takes. The
// leader proposes another entry while expired keys are left.
const maxExpiries = 256

// Apply executes an entry and returns the outcomes of its requests, in order. An error wraps
// [ErrEntry] or [ErrDiverged], and the machine must not be used after it.
func (m *Machine) Apply(index, term uint64, e *Entry) ([]Outcome, error) {
	if err := m.check(e); err != nil {
		return nil, err
	}
	if term != m.term {
		m.unfinished = nil
	}
	m.beginEvents()
	m.reserved, m.applyingIndex, m.shared, m.released, m.intents = nil, index, m.version, 0, nil
	a := applying{Machine: m, outcomes: make([]Outcome, len(e.Requests))}
	if e.Term != term || e.Epoch != m.epoch {
		// The leader lost its term, or the group's epoch was raised, before the entry was in the
		// log. So the entry's clock and the versions in it mean nothing.
		m.sum.begin(index, term, m.clock, m.wall)
		for i := range a.outcomes {
			a.outcomes[i].Status = Void
		}
	} else {
		m.advance(e, term)
		m.sum.begin(index, term, m.clock, m.wall)
		m.expireDue(maxExpiries)
		m.receipts.expire(m.clock)
		for i := range e.Requests {
			if err := a.request(i, &e.Requests[i]); err != nil {
				return nil, fmt.Errorf("entry %d: %w", index, err)
			}
		}
		m.forgetIdleOrigins()
	}
	m.index, m.term, m.room = index, term, nil
	m.sum.end()
	m.recent[index%recentDigests] = checkpoint{index, m.sum.sum}
	return a.outcomes, nil
}

// check compares the leader's digest of an earlier entry with this replica's.
func (m *Machine) check(e *Entry) error {
	c := m.recent[e.CheckIndex%recentDigests]
	if e.CheckIndex != 0 && c.index == e.CheckIndex && c.digest != e.CheckDigest {
		return fmt.Errorf("%w: after entry %d the leader has digest %016x, this replica %016x",
			ErrDiverged, e.CheckIndex, e.CheckDigest, c.digest)
	}
	return nil
}

// Read replies to a reading call from the current state. The caller holds off Apply, and has made
// sure that the state is recent enough.
func (m *Machine) Read(c command.Call) resp.Value { return m.read(&View{m: m, db: c.DB}, c) }

func (m *Machine) read(v *View, c command.Call) (reply resp.Value) {
	cmd := m.cfg.Table.Lookup(c.Args)
	switch {
	case cmd == nil || cmd.Read == nil:
		return resp.ErrInternal
	case !cmd.ArityOK(len(c.Args)):
		return resp.ErrArity(cmd.Name)
	case m.lacks(cmd, c.Args):
		return m.elsewhere().Reply()
	case m.fenced(cmd, &c):
		return ErrRestoring
	}
	defer m.recovered(cmd, &reply)
	return cmd.Read(v, c.Args)
}

// Refuse replies to a call that would change nothing in the current state: a reading call, or a
// writing call such as SET NX on an existing key. ok is false if the call has to go through the
// log. The caller holds off Apply.
func (m *Machine) Refuse(c command.Call) (reply resp.Value, ok bool) {
	cmd := m.cfg.Table.Lookup(c.Args)
	if cmd == nil || !cmd.ArityOK(len(c.Args)) || m.lacks(cmd, c.Args) {
		return reply, false
	}
	ok = true
	defer m.recovered(cmd, &reply)
	v := &View{m: m, db: c.DB}
	switch {
	case m.fenced(cmd, &c):
		return ErrRestoring, true
	case cmd.Read != nil:
		return cmd.Read(v, c.Args), true
	case cmd.Refuse != nil:
		return cmd.Refuse(v, c.Args)
	}
	return reply, false
}

// recovered turns the panic of a reading command into an error reply.
func (m *Machine) recovered(cmd *Command, reply *resp.Value) {
	if p := recover(); p != nil {
		m.onPanic(cmd.Name, p)
		*reply = resp.ErrInternal
	}
}

func (m *Machine) onPanic(name string, p any) {
	if m.cfg.OnPanic != nil {
		m.cfg.OnPanic(name, p)
	}
}

// hasher returns the hash function that orders keys and fields.
func (m *Machine) hasher() hasher { return hasher{m.cfg.Seed[0], m.cfg.Seed[1]} }

func (m *Machine) flushDB(db int) {
	m.version++
	if m.ks[db].keys.len() > 0 {
		m.noteDeletions(db)
		m.databasesChanged(db)
	}
	m.ks[db] = newDatabase(m.hasher())
	m.sum.flushed(db)
	if m.cfg.Swapped != nil {
		m.cfg.Swapped(db, db)
	}
}

func (m *Machine) swapDBs(a, b int) {
	m.version++
	// A client may watch a key that does not exist. If one SWAPDB creates the key and the next one
	// removes it, the client's transaction has to fail. So SWAPDB notes a deletion in each database
	// that gets keys. In a database that gets none it notes nothing, even if the database loses
	// keys.
	for _, db := range [][2]int{{a, b}, {b, a}} {
		if m.ks[db[1]].keys.len() > 0 {
			m.noteDeletions(db[0])
			m.databasesChanged(a, b)
		}
	}
	m.ks[a], m.ks[b] = m.ks[b], m.ks[a]
	m.sum.swapped(a, b)
	if m.cfg.Swapped != nil {
		m.cfg.Swapped(a, b)
	}
}

// databasesChanged calls Config.Replaced, and lists databases in Config.Changes, because all of their
// keys may have changed.
func (m *Machine) databasesChanged(dbs ...int) {
	if m.cfg.Replaced != nil {
		m.cfg.Replaced()
	}
	for _, db := range dbs {
		if m.cfg.Changes != nil {
			m.cfg.Changes.addDatabase(m, db)
		}
	}
}

// Index returns the index of the last entry applied.
func (m *Machine) Index() uint64 { return m.index }

// Term returns the Raft term of the last entry applied.
func (m *Machine) Term() uint64 { return m.term }

// Digest returns the rolling digest after the last entry.
func (m *Machine) Digest() uint64 { return m.sum.sum }

// Clock returns the cluster clock in ms.
func (m *Machine) Clock() int64 { return m.clock }

// Offset returns the time of day minus the cluster clock, in ms. Add it to a deadline to get a Unix
// time. It changes whenever the time of day is corrected.
func (m *Machine) Offset() int64 { return m.wall - m.clock }

// Epoch returns the group's epoch.
func (m *Machine) Epoch() uint64 { return m.epoch }

// NextDeadline returns the cluster clock at which the next key or the next holder's grant expires,
// 0 if nothing expires.
func (m *Machine) NextDeadline() int64 {
	d, _ := m.ks.nextKeyExpiry()
	l, _ := m.ks.nextHolderExpiry()
	if d.at == 0 || l.at != 0 && l.at < d.at {
		return l.at
	}
	return d.at
}

// printable returns the beginning of a call, for error texts.
func printable(args [][]byte) string {
	s := ""
	for i, a := range args {
		if i == 2 || len(s) > 64 {
			break
		}
		s += string(a[:min(len(a), 64)]) + " "
	}
	return s
}

package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"sync"

	"phonond/fsm/changefeed"
	"phonond/fsm/errtext"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/packed"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// ErrDiverged is returned when this replica's digest differs from the leader's at the same entry. The replica
// must stop, because its replies would be wrong.
var ErrDiverged = errors.New("fsm: this replica's state differs from the leader's")

// ErrCharges is returned for an entry that exceeds [Machine.LimitCharges].
var ErrCharges = errors.New("fsm: the entry allocates too much")

// Config configures a machine. All function fields are optional.
type Config struct {
	Group string    // name of the Raft group; snapshots must match it
	Seed  [2]uint64 // key of the hash that orders the keys: secret, and the same on all replicas
	Table Table     // the commands that the group supports
	// OnPanic is called after a command has panicked. Its changes were dropped.
	OnPanic func(command string, panicked any)
	// MakeRoom is called before a command allocates a large block. It may wait for a garbage collection.
	MakeRoom func(bytes int64)
	// Events returns the classes of keyspace events that have subscribers. It is called once per entry.
	Events func() EventClass
	// Changed is called on commit for each key that was stored or deleted. by is the [command.Call.TrackingID] of
	// the writing client.
	Changed func(db int, key string, by string)
	// Swapped is called with the two databases after SWAPDB, and with a == b after a database was flushed.
	Swapped func(a, b int)
	// Replaced is called after FLUSHDB, FLUSHALL and SWAPDB if they have changed any key.
	Replaced func()
	// Changes, if not nil, receives the changed keys for the mirror.
	Changes *changefeed.Feed
	// SessionChanged is called for each session that was opened, changed or ended, when the command
	// commits.
	SessionChanged func(s Session, ended bool)
	// EncodingLimits returns the size thresholds for OBJECT ENCODING. The default is [DefaultEncodingLimits].
	EncodingLimits func() *EncodingLimits
	// Queue returns the waiters of a key, oldest first, for LOCK.INFO.
	Queue func(db int, key string) []QueuedCall
	// Now estimates the cluster clock, which otherwise advances only with entries. It may return 0.
	Now func() int64
	// Contended returns the keys that have waiters. It requires Queue.
	Contended func() []ContendedKey
	// Hottest describes the n keys for which clients have waited longest, for LOCK.TOP.
	Hottest func(n int) []resp.Value
	// OpenBackup retains a backup until it has been read, and returns a reply that tells the client how to
	// fetch it.
	OpenBackup func(b Backup) resp.Value
	// ParsePlan decodes a migration plan. It must be deterministic across replicas.
	ParsePlan func(text string) (MigrationPlan, error)
	// Tag returns the part of a key that read-everywhere prefixes are matched against. It must be the same on
	// all replicas. The default is the whole key.
	Tag func(key []byte) []byte

	// Only the simulation sets the remaining fields.

	// Expiries and ReadReplyBytes, unless 0, replace maxExpiries and maxReadReplyBytes. They must be the same on all
	// replicas.
	Expiries       int
	ReadReplyBytes int64
	// ProposerIdle, ReceiptTTL and MinBackoff, unless 0, replace [ProposerIdleTimeout], receiptTTL and minBackoff. They
	// too must be the same on all replicas.
	ProposerIdle, ReceiptTTL, MinBackoff int64
	// PackedElements, unless 0, lowers the number of elements up to which a collection is packed. If it is negative,
	// none is. Replicas may differ in it.
	PackedElements int
	// Executing is called before call i of a logged request, other than a [oplog.Wait], or with 0 if it has no calls.
	// Only a copy of state may be changed or kept.
	Executing func(r *oplog.Request, i int, state Fork)
}

// machine implements [Machine] and [Fork].
type machine struct {
	cfg   Config
	table *table // cfg.Table, with its handlers

	ks              *keyspace
	scripts         *scripts // the script cache of EVALSHA
	sessions        *dict.Dict[sessionState]
	sessionRankings sessionRankings
	draining        *dict.Dict[string] // end reasons of ended sessions that still have grants: see [txn.stopSession]
	receipts        receipts           // records of applied REF.MERGE calls, which make retries idempotent
	watches         watches            // the keys that clients have watched recently
	guardedTypes    guardedTypes       // the types of records that sqlguard has stored
	seenTables      seenTables         // how far the tables of sqlguard have got
	recoveredFrom   RecoveryPoint      // see [Position.RecoveredFrom]
	lastEventIndex  uint64             // see [Position.LastEventIndex]
	journal         *journal
	audits          []audit        // records of LOCK.FORCE, oldest first
	migration       *migration     // state of the latest key migration; nil before the first
	restoring       *stagedRestore // nil unless an in-place restore is in progress
	everywhere      everywhere
	proposers       map[uint64]*proposer
	// partialRequests holds the chunked requests that are still incomplete, oldest first. All chunks of a
	// request must arrive in one term.
	partialRequests []partialRequest
	mainArgument    []byte // a large argument of this request that a key may keep uncopied: see [mainArgument]

	epoch     uint64     // raised by a recovery, and when the high bits of the tokens pass it
	counter   uint64     // the last fencing token minus epoch<<48, modulo 2^64
	version   uint64     // number of key writes so far
	deletions *deletions // when keys were deleted, for mirrors, restores and [machine.legacyStayedAbsent]
	clock     int64      // cluster clock, ms; never goes back
	wall      int64      // cluster wall time, Unix ms: see [machine.advance]. Only [SetTime] moves it back
	slew      int64      // how far the wall time may still be corrected, in ns: see [machine.advance]
	level     int        // feature level of the log, or 0 before [FirstLoggedLevel]
	sweepAt   int64      // cluster clock of the next sweep for idle proposers
	index     uint64     // Raft index of the last entry applied
	term      uint64     // Raft term of the last entry applied
	sum       digest

	applyingIndex uint64  // Raft index of the entry being applied, which the mirror's change feed records
	entryWall     int64   // wall time in the entry being applied
	released      int64   // number of grants of ended sessions that the current entry has released
	intents       Buckets // buckets of read-everywhere keys that the current entry may write
	undeclared    Buckets // if not nil, the last call was rolled back for lack of these intents: see [machine.run]
	atomic        bool    // a transaction or the effects of a script are being applied: see [machine.run]
	limits        limits  // of the current call
	meter         meter   // of the current call
	refused       Refusal // why the last call was rolled back for its memory: see [machine.run]

	chargesLeft   *int64       // see [Machine.LimitCharges]; shared with dry runs, and nil without a limit
	speculative   bool         // this is a clone, whose writes are not part of the log
	loggedVersion uint64       // on a fork: the last version that a log entry has assigned
	cloning       sync.Mutex   // held by clone, because copying a tree also writes to the original
	recent        []checkpoint // ring buffer of recent digests, by Raft index modulo recentDigests
	eventClasses  EventClass   // classes of keyspace events that this entry collects
	events        []Event      // keyspace events of the last entry
	reads         *ReadSet     // on a fork: records what the current request reads; may be nil
	scripted      bool         // on a fork: the current call comes from a script
	reserved      reservedKeys // keys that older blocked lock requests in this entry are waiting for
	tx            txn
	appendBuffers appendBuffers // spare capacity of the strings that this entry has appended to
	sharedVersion uint64        // collections stored up to this version may share tree nodes: see [edit]

	expiredKeys int64        // number of expired keys, for INFO
	resumptions []Resumption // see [Position.Resumptions]
}

// recentDigests is the number of past digests that a machine keeps for comparison with the leader's.
const recentDigests = 1024

// checkpoint is the state digest after the log entry at index.
type checkpoint struct{ index, digest uint64 }

// New returns an empty machine.
//
//go:noinline
func New(cfg Config) Machine { return newMachine(cfg) }

func newMachine(cfg Config) *machine {
	h := dict.Hasher{K0: cfg.Seed[0], K1: cfg.Seed[1]}
	cfg.Expiries = cmp.Or(cfg.Expiries, maxExpiries)
	cfg.ReadReplyBytes = cmp.Or(cfg.ReadReplyBytes, maxReadReplyBytes)
	cfg.PackedElements = cmp.Or(cfg.PackedElements, packed.MaxEntries)
	cfg.ProposerIdle = cmp.Or(cfg.ProposerIdle, ProposerIdleTimeout)
	cfg.ReceiptTTL = cmp.Or(cfg.ReceiptTTL, receiptTTL)
	cfg.MinBackoff = cmp.Or(cfg.MinBackoff, minBackoff)
	return &machine{
		cfg:             cfg,
		table:           cfg.Table.(*table),
		ks:              newKeyspace(h),
		scripts:         newScripts(h),
		sessions:        newSessions(h),
		sessionRankings: sessionRankings{own: newRanking(), lossy: newRanking()},
		draining:        newDraining(h),
		journal:         newJournal(0),
		proposers:       map[uint64]*proposer{},
		receipts:        receipts{ttl: cfg.ReceiptTTL},
		watches:         newWatches(h),
		epoch:           1,
		deletions:       &deletions{},
		sum:             newDigest(),
		recent:          make([]checkpoint, recentDigests),
	}
}

// maxExpiries limits the expired keys that one entry deletes, which bounds its apply time. The leader proposes
// further entries while expired keys remain.
const maxExpiries = 256

func (m *machine) Apply(index, term uint64, e *oplog.Entry) ([]Outcome, error) {
	if err := m.check(e); err != nil {
		return nil, err
	}

	if term != m.term {
		m.partialRequests = nil
	}
	m.beginEvents()
	m.reserved = nil
	m.applyingIndex = index
	m.released = 0
	m.intents = nil

	a := applying{machine: m, allowance: e.Allowance, outcomes: make([]Outcome, len(e.Requests))}
	if e.Term != term || e.Epoch != m.epoch {
		// The term or epoch changed between proposal and commit, so the entry's timestamp and key versions are
		// meaningless.
		m.sum.begin(index, term, m.clock, m.wall)
		for i := range a.outcomes {
			a.outcomes[i].Status = Void
		}
	} else {
		m.advance(e, term)
		m.sum.begin(index, term, m.clock, m.wall)
		m.expire()
		for i := range e.Requests {
			if err := a.request(i, &e.Requests[i]); err != nil {
				return nil, fmt.Errorf("entry %d: %w", index, err)
			}
		}
		if m.chargesLeft != nil && *m.chargesLeft < 0 {
			return nil, ErrCharges
		}
		m.expireIdleProposers()
	}

	if len(m.events) > 0 && !m.legacyForgetsEvents() {
		m.lastEventIndex = index
	}
	m.index = index
	m.term = term
	m.appendBuffers = appendBuffers{}
	m.tx.reset(m, 0) // it refers to what the last command has deleted, and a full node may accept no further one
	m.sum.end()
	m.recent[index%recentDigests] = checkpoint{index: index, digest: m.sum.sum}
	return a.outcomes, nil
}

// expire removes what has expired by the cluster clock, as an entry does before its requests.
func (m *machine) expire() {
	m.expireDue(m.cfg.Expiries)
	m.receipts.expire(m.clock)
	m.expireWatches()
}

// check compares the leader's digest of an earlier entry with this replica's.
func (m *machine) check(e *oplog.Entry) error {
	c := m.recent[e.CheckIndex%recentDigests]
	if e.CheckIndex != 0 && c.index == e.CheckIndex && c.digest != e.CheckDigest {
		return fmt.Errorf("%w: after entry %d the leader has digest %016x, this replica %016x",
			ErrDiverged, e.CheckIndex, e.CheckDigest, c.digest)
	}
	return nil
}

func (m *machine) Read(c command.Call) resp.Value { return m.read(&view{untracked: m, db: c.DB}, c) }

func (m *machine) read(v *view, c command.Call) (reply resp.Value) {
	cmd := m.table.lookup(c.Args)
	switch {
	case cmd == nil || cmd.Read == nil:
		return resp.ErrInternal
	case !cmd.ArityOK(len(c.Args)):
		return resp.ErrArity(cmd.Name)
	case m.misrouted(cmd, &c):
		return m.wrongGroup().Reply()
	case m.fenced(cmd, &c):
		return ErrRestoring
	}
	defer m.recoverPanic(cmd, &reply)
	return cmd.Read(v, c.Args)
}

func (m *machine) NoOp(c command.Call) (reply resp.Value, ok bool) {
	return m.noOp(&view{untracked: m, db: c.DB}, c)
}

func (m *machine) noOp(v *view, c command.Call) (reply resp.Value, ok bool) {
	cmd := m.table.lookup(c.Args)
	if cmd == nil || !cmd.ArityOK(len(c.Args)) || m.misrouted(cmd, &c) {
		return reply, false
	}
	ok = true // if the handler panics, the error that recoverPanic sets is the final reply
	defer m.recoverPanic(cmd, &reply)
	switch {
	case m.fenced(cmd, &c):
		return ErrRestoring, true
	case cmd.Has(command.SessionAware) && v.inForeignSession(&c):
		return errtext.ForeignSession, true
	case cmd.Read != nil:
		return cmd.Read(v, c.Args), true
	case cmd.NoOp != nil:
		return cmd.NoOp(v, c.Args)
	}
	return reply, false
}

// recoverPanic is deferred to turn a panic in a read command into an error reply. A command that has exceeded
// its meter's limit gets the zero reply.
func (m *machine) recoverPanic(cmd *commandDef, reply *resp.Value) {
	switch p := recover(); p.(type) {
	case nil:
	case overLimit:
		*reply = resp.Value{}
	case tooManyLookups:
		*reply = errtext.TooManyLookups
	default:
		m.onPanic(cmd.Name, p)
		*reply = resp.ErrInternal
	}
}

func (m *machine) onPanic(name string, p any) {
	if m.cfg.OnPanic != nil {
		m.cfg.OnPanic(name, p)
	}
}

// hasher returns the hash function that orders keys and fields.
func (m *machine) hasher() dict.Hasher { return dict.Hasher{K0: m.cfg.Seed[0], K1: m.cfg.Seed[1]} }

func (m *machine) flushDB(db int) {
	m.version++
	if m.ks[db].keys.Len() > 0 {
		m.noteDeletions(db)
		m.databasesChanged(db)
	}
	m.flushWatches(db)
	m.guardedTypes = m.guardedTypes.without(db)
	m.ks[db] = newDatabase(m.hasher())
	m.sum.flushed(db)
	if m.cfg.Swapped != nil {
		m.cfg.Swapped(db, db)
	}
}

func (m *machine) swapDBs(a, b int) {
	m.version++
	// WATCH of a missing key must detect a SWAPDB that brings the key in, followed by one that removes it
	// again. So SWAPDB records a deletion in each database that receives keys, but not in one that only loses
	// keys.
	for _, db := range [][2]int{{a, b}, {b, a}} {
		if m.ks[db[1]].keys.Len() > 0 {
			m.noteDeletions(db[0])
			m.databasesChanged(a, b)
		}
	}
	m.ks[a], m.ks[b] = m.ks[b], m.ks[a]
	m.swapWatches(a, b)
	m.sum.swapped(a, b)
	if m.cfg.Swapped != nil {
		m.cfg.Swapped(a, b)
	}
}

// databasesChanged notifies Config.Replaced and Config.Changes that any key of dbs may have changed.
func (m *machine) databasesChanged(dbs ...int) {
	if m.cfg.Replaced != nil {
		m.cfg.Replaced()
	}
	for _, db := range dbs {
		if m.cfg.Changes != nil {
			m.cfg.Changes.AddDatabase(m.change(db, ""))
		}
	}
}

func (m *machine) Index() uint64 { return m.index }

func (m *machine) Term() uint64 { return m.term }

func (m *machine) Digest() uint64 { return m.sum.sum }

func (m *machine) Clock() int64 { return m.clock }

func (m *machine) Offset() int64 { return m.wall - m.clock }

func (m *machine) Epoch() uint64 { return m.epoch }

// printable returns the first words of a call, truncated for error messages.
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

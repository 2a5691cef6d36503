package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/client/internal/wire"
)

// LockInfo describes a lock or semaphore.
type LockInfo struct {
	Key     string   `json:"key"`
	Mode    string   `json:"mode"` // exclusive, shared or semaphore
	Native  bool     `json:"native"`
	DelayMs int64    `json:"delay_ms"`
	Limit   int64    `json:"limit"`      // a semaphore's total number of permits
	FreeMs  int64    `json:"free_in_ms"` // time until the lock is free; -1 if it has no expiry time
	Holders []Holder `json:"holders"`    // empty during the delay that follows the loss of a lock
	Queue   []InLine `json:"queue"`      // the waiting clients, oldest first
	DB      int      `json:"db"`
	// These totals are set by [Admin.TopLocks], whose Holders and Queue may be incomplete.
	HolderCount int   `json:"holder_count,omitempty"`
	WaiterCount int   `json:"waiter_count,omitempty"`
	TotalHolds  int64 `json:"total_holds,omitempty"` // for a semaphore, the permits taken
}

// Holder is an owner of a lock or of permits. For a lock taken with SET NX, only Owner (the key's value) is
// known.
type Holder struct {
	Owner     string `json:"owner"`
	Token     uint64 `json:"token"`
	Holds     int64  `json:"holds"`
	Session   string `json:"session"`
	Client    string `json:"client"` // the holding client's address and name
	Meta      string `json:"meta"`
	HeldMs    int64  `json:"held_ms"`       // how long the lock has been held; -1 if unknown
	ExpiresMs int64  `json:"expires_in_ms"` // time until the hold expires; -1 if it never does
	Renewals  int64  `json:"renewals"`
}

// InLine is a client waiting for a lock or permits.
type InLine struct {
	Owner   string `json:"owner"`
	Mode    string `json:"mode"`
	AgeMs   int64  `json:"age_ms"`
	Client  string `json:"client"`
	Session string `json:"session"`
}

// SessionInfo describes a session.
type SessionInfo struct {
	ID     string   `json:"id"`
	Name   string   `json:"name"`
	Meta   string   `json:"meta"`
	TTLMs  int64    `json:"ttl_ms"`
	OpenMs int64    `json:"open_ms"`
	Client string   `json:"client"`
	Conn   bool     `json:"conn"`   // the session is bound to a connection, and a node renews it while that is open
	Losses int64    `json:"losses"` // number of grants that the session has lost
	Groups []string `json:"groups"` // other Raft groups in which the session is also open
}

// ReferenceInfo describes a resource and its references.
type ReferenceInfo struct {
	Count         int64             `json:"count"`
	Generation    uint64            `json:"generation"`
	TimesModified int64             `json:"times_modified"`
	Processes     []ReferenceHolder `json:"processes"`
	Completions   []CompletionInfo  `json:"completions"`
}

// ReferenceHolder is a process that holds a reference. Clients of the Python library phonon have no session.
type ReferenceHolder struct {
	Process string `json:"process"`
	Session string `json:"session"`
	Client  string `json:"client"`
	HeldMs  int64  `json:"held_ms"`
}

// IsAggregator reports whether the reference is no process's, but the one that an aggregator holds to itself.
func (h ReferenceHolder) IsAggregator() bool { return h.Process == "(aggregator)" && h.Session == "" }

// CompletionInfo describes a completion: a resource's final payload that has not been stored yet.
type CompletionInfo struct {
	Generation uint64 `json:"generation"`
	Last       string `json:"last"`     // the process that released the last reference
	Executor   string `json:"executor"` // the process that is storing the payload; empty if none
	Token      uint64 `json:"token"`
}

// BacksOff reports whether the completion waits after a failed attempt. Executor then names no process.
func (c CompletionInfo) BacksOff() bool { return c.Executor == "(backoff)" }

// Audit records a forced release of a lock (LOCK.FORCE).
type Audit struct {
	TimeMs int64  `json:"time_ms"` // when the lock was released, in Unix ms
	Key    string `json:"key"`
	DB     int    `json:"db"`
	Owner  string `json:"owner"`
	Token  uint64 `json:"token"`
	Holder string `json:"holder"` // the client that held the lock
	Reason string `json:"reason"`
	Client string `json:"client"` // the client that forced the release
}

// LockFilter selects locks.
type LockFilter struct {
	Match string        // key pattern as in KEYS; empty matches LOCK and SEM locks and keys named *.lock
	Older time.Duration // only locks held for at least this long
	NoTTL bool          // only locks that do not expire
	// Client is a substring of an owner, client address and name, or session. If set, only locks that matching
	// clients hold or wait for are listed, showing only those clients.
	Client string
	// Holder is like Client, but must be a whole owner, address, connection name or session id.
	Holder string
	Most   int // stop scanning after this many locks; 0 for no limit
}

// only returns the locks, holders and waiters that match f.Client and f.Holder.
func (f LockFilter) only(locks []LockInfo) []LockInfo {
	if f.Client == "" && f.Holder == "" {
		return locks
	}
	other := func(owner, sender, session string) bool {
		addr, name, _ := strings.Cut(sender, " ")
		names := []string{owner, sender, session, addr, name}
		if f.Holder != "" && !slices.Contains(names, f.Holder) {
			return true
		}
		return !slices.ContainsFunc(names, func(name string) bool { return strings.Contains(name, f.Client) })
	}
	for i := range locks {
		l := &locks[i]
		l.Holders = slices.DeleteFunc(l.Holders, func(h Holder) bool { return other(h.Owner, h.Client, h.Session) })
		l.Queue = slices.DeleteFunc(l.Queue, func(w InLine) bool { return other(w.Owner, w.Client, w.Session) })
	}
	return slices.DeleteFunc(locks, func(l LockInfo) bool { return len(l.Holders)+len(l.Queue) == 0 })
}

func (l LockInfo) lastToken() (token uint64) {
	for _, h := range l.Holders {
		token = max(token, h.Token)
	}
	return token
}

// Locks scans the database for locks and semaphores. If two groups report a migrating lock, the later grant wins.
func (a Admin) Locks(ctx context.Context, f LockFilter) ([]LockInfo, error) {
	pageSize := lockPageSize
	limited := f.Most > 0 && f.Client == "" && f.Holder == ""
	if limited {
		pageSize = min(f.Most, lockPageSize) // doubled with each page, so that the reply is not much longer than needed
	}
	args := []any{"LOCK.LIST", "0", "COUNT", pageSize}
	args = wire.WithOptional(args, "MATCH", f.Match)
	if f.Older > 0 {
		args = append(args, "OLDER", f.Older.Milliseconds())
	}
	if f.NoTTL {
		args = append(args, "NOTTL")
	}

	all, at := []LockInfo{}, map[string]int{} // at maps a key to its index in all
	for {
		list, next, err := a.lockPage(ctx, args)
		if err != nil {
			return nil, err
		}
		for _, l := range list {
			l.DB = a.DB()
			i, known := at[l.Key]
			switch {
			case !known:
				at[l.Key] = len(all)
				all = append(all, l)
			case l.lastToken() >= all[i].lastToken():
				all[i] = l
			}
		}

		args[1] = next
		enough := limited && len(all) >= f.Most
		if next == "0" || enough {
			return f.only(all), nil
		}
		pageSize = min(2*pageSize, lockPageSize)
		args[3] = pageSize // the value of COUNT
	}
}

// lockPageSize is how many keys one LOCK.LIST scans.
const lockPageSize = 20_000

// lockPage sends one LOCK.LIST, and returns its locks and the next cursor, "0" at the end.
func (a Admin) lockPage(ctx context.Context, args []any) (list []LockInfo, next string, err error) {
	page, err := wire.As[[]any](a.conn.Read(ctx, args...))
	if err != nil || len(page) != 2 {
		return nil, "", cmp.Or(err, wire.ErrBadReply)
	}
	next, err = wire.Text(page[0], nil)
	list, err = wire.Decode[[]LockInfo](page[1], err)
	return list, next, err
}

var globEscaper = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// QuotePattern returns the pattern for [LockFilter.Match] that matches only text.
func QuotePattern(text string) string { return globEscaper.Replace(text) }

// LockNames completes a name that a user is typing: it returns up to count keys that start with prefix, among the locks
// that [Admin.Locks] lists without a pattern. It stops scanning once it has enough. On error, such as a context
// deadline, it also returns the names found so far.
func (a Admin) LockNames(ctx context.Context, prefix string, count int) (names []string, err error) {
	args := []any{"LOCK.LIST", "0", "COUNT", lockPageSize}
	if prefix != "" {
		args = append(args, "MATCH", QuotePattern(prefix)+"*")
	}
	for {
		list, next, err := a.lockPage(ctx, args)
		for _, l := range list {
			if l.Native || strings.HasSuffix(l.Key, ".lock") { // with a pattern, the node also lists SET NX strings
				names = append(names, l.Key)
			}
		}
		args[1] = next
		if err != nil || next == "0" || len(names) >= count {
			return names[:min(count, len(names))], err
		}
	}
}

// Sort orders for [Admin.TopLocks].
const (
	LongestHeld   = "HELD"   // longest held first
	LongestWaited = "WAITED" // longest-waiting client first
	MostWanted    = "WANTED" // most waiters first
)

// TopQuery selects locks for [Admin.TopLocks].
type TopQuery struct {
	By     string // LongestHeld, LongestWaited or MostWanted
	Count  int
	Client string // only locks held or awaited by a client whose owner, address, name or session contains this
	// Holder is like Client, but must be a whole owner, address, connection name or session id. Only that client's
	// grants and waits are described.
	Holder     string
	Key        string // only this lock
	MaxClients int    // the most holders, and the most waiters, to describe per lock; 0 for all
}

// TopLocks lists the top locks and semaphores. Without Client or Holder, its cost does not depend on their number.
func (a Admin) TopLocks(ctx context.Context, q TopQuery) ([]LockInfo, error) {
	args := []any{"LOCK.TOP", "COUNT", q.Count, "BY", q.By, "CLIENT", q.Client}
	if q.Holder != "" {
		args[5], args[6] = "HOLDER", q.Holder // replaces the option CLIENT
	}
	args = wire.WithOptional(args, "KEY", q.Key)
	if q.MaxClients > 0 {
		args = append(args, "CLIENTS", q.MaxClients)
	}

	list, err := readAs[[]LockInfo](ctx, a.conn, args...)
	for i := range list {
		list[i].DB = a.DB()
	}
	return list, err
}

// Lock describes a lock or semaphore. It returns [redis.Nil] if it is free. During the delay that follows its loss, a
// lock is not free, but has no Holders.
func (a Admin) Lock(ctx context.Context, key string) (LockInfo, error) {
	l, err := readAs[LockInfo](ctx, a.conn, "LOCK.INFO", key)
	l.Key = key
	l.DB = a.DB()
	return l, err
}

// ForceLock forcibly releases the grant with the given token. It returns false if there is no such grant.
func (a Admin) ForceLock(ctx context.Context, key string, token uint64, reason string) (bool, error) {
	n, err := wire.Number(a.conn.Do(ctx, "LOCK.FORCE", key, wire.Uint(token), "REASON", reason))
	return n == 1, err
}

// Audits lists the forced releases, newest first.
func (a Admin) Audits(ctx context.Context) ([]Audit, error) {
	return readAs[[]Audit](ctx, a.conn, "LOCK.AUDIT")
}

// Sessions lists the sessions.
func (a Admin) Sessions(ctx context.Context) ([]SessionInfo, error) {
	return readAs[[]SessionInfo](ctx, a.conn, "SESSION.LIST")
}

// OldestSessions lists up to count sessions, oldest first. If holder is not empty, it must be a session's whole id,
// name, address or connection name.
func (a Admin) OldestSessions(ctx context.Context, count int, holder string) ([]SessionInfo, error) {
	return readAs[[]SessionInfo](ctx, a.conn, wire.WithOptional([]any{"SESSION.LIST", "COUNT", count}, "HOLDER", holder)...)
}

// CloseSession ends a session as if it had expired, so each of its locks stays unavailable for its lock delay. It
// returns false if the session does not exist.
func (a Admin) CloseSession(ctx context.Context, id string) (bool, error) {
	n, err := wire.Number(a.conn.Do(ctx, "SESSION.CLOSE", id, "FORCE"))
	return n == 1, err
}

// Resource is a resource and its reference count.
type Resource struct {
	Resource   string `json:"resource"`
	References int64  `json:"references"`
	DB         int    `json:"db"`
}

// Resources lists up to count referenced resources, most references first.
func (a Admin) Resources(ctx context.Context, count int) ([]Resource, error) {
	list, err := readAs[[]Resource](ctx, a.conn, "REF.LIST", "COUNT", count)
	// The reply is sorted only within each group.
	slices.SortStableFunc(list, func(x, y Resource) int { return cmp.Compare(y.References, x.References) })
	for i := range list {
		list[i].DB = a.DB()
	}
	return list[:min(count, len(list))], err
}

// HeldReference is a reference that a process holds.
type HeldReference struct {
	Resource string `json:"resource"`
	DB       int    `json:"db"`
	Process  string `json:"process"`
	Session  string `json:"session"`
	HeldMs   int64  `json:"held_ms"` // -1 if unknown
}

// HeldReferences lists up to count references of the process, session, address or connection with exactly this name.
func (a Admin) HeldReferences(ctx context.Context, name string, count int) ([]HeldReference, error) {
	list, err := readAs[[]HeldReference](ctx, a.conn, "REF.HELD", name, count)
	for i := range list {
		list[i].DB = a.DB()
	}
	return list, err
}

// References describes the references to a resource.
func (a Admin) References(ctx context.Context, resource string) (ReferenceInfo, error) {
	return readAs[ReferenceInfo](ctx, a.conn, "REF.INFO", resource)
}

// SomePending lists up to count resources, in sorted order, whose final payload waits to be stored and is not claimed
// by any process. The count [AllRecords] lists all.
func (a Admin) SomePending(ctx context.Context, count int) ([]string, error) {
	list, err := readAs[[]string](ctx, a.conn, "REF.PENDING", "COUNT", count)
	slices.Sort(list) // the reply is sorted only within each group
	return list[:min(count, len(list))], err
}

// Deadlock is a cycle of clients that wait for each other's locks. The blocker of each wait is the client of the
// next, and that of the last is the client of the first.
type Deadlock []BlockedWait

// BlockedWait is a client's wait for a lock or for permits.
type BlockedWait struct {
	Owner          string `json:"owner"`
	Session        string `json:"session"`
	DB             int    `json:"db"`
	Key            string `json:"key"`
	AgeMs          int64  `json:"age_ms"`
	Blocker        string `json:"blocker"` // the owner that holds the lock
	BlockerSession string `json:"blocker_session"`
	Queued         bool   `json:"queued"` // the blocker does not hold the lock, but is ahead in its queue
}

// Deadlocks lists the deadlocks of all databases.
func (a Admin) Deadlocks(ctx context.Context) ([]Deadlock, error) {
	return readAs[[]Deadlock](ctx, a.conn, "LOCK.DEADLOCKS")
}

// Client returns the session that waits, or the owner if it has none.
func (w BlockedWait) Client() string { return cmp.Or(w.Session, w.Owner) }

// BlockingClient is like Client for the blocker.
func (w BlockedWait) BlockingClient() string { return cmp.Or(w.BlockerSession, w.Blocker) }

// String describes the wait, with quoted names.
func (w BlockedWait) String() string {
	where, how := "", "held by"
	if w.DB != 0 {
		where = fmt.Sprintf(" in database %d", w.DB)
	}
	if w.Queued {
		how = "behind"
	}
	return fmt.Sprintf("%q waits for %q%s, %s %q", w.Client(), w.Key, where, how, w.BlockingClient())
}

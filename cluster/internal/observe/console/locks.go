package console

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/client/admin"
)

// lockRow is a lock in a list.
type lockRow struct{ admin.LockInfo }

// HeldMs returns the age of the oldest grant, or -1 if it is unknown.
func (l lockRow) HeldMs() int64 {
	if len(l.Holders) == 0 {
		return -1
	}
	return l.Holders[0].HeldMs
}

// WaitedMs returns the age of the oldest wait, or 0.
func (l lockRow) WaitedMs() int64 {
	if len(l.Queue) == 0 {
		return 0
	}
	return l.Queue[0].AgeMs
}

// Others returns the number of holders after the first.
func (l lockRow) Others() int { return max(l.HolderCount, len(l.Holders)) - 1 }

// Blocked reports whether clients wait for a key that holds data, whose value names no owner.
func (l lockRow) Blocked() bool { return !l.Native && l.HolderCount > 0 && len(l.Holders) == 0 }

// Waiters returns the number of waiters.
func (l lockRow) Waiters() int { return max(l.WaiterCount, len(l.Queue)) }

// lockOrder is a sort order of the lock list.
type lockOrder struct {
	By, Text, Empty string
	rank            func(lockRow) int64
}

var lockOrders = []lockOrder{
	{
		By:    admin.LongestHeld,
		Text:  "Oldest",
		Empty: "No native lock, permit or *.lock key is held.",
		rank:  lockRow.HeldMs,
	},
	{
		By:    admin.LongestWaited,
		Text:  "Longest wait",
		Empty: "No lock has waiters.",
		rank:  lockRow.WaitedMs,
	},
	{
		By:    admin.MostWanted,
		Text:  "Most waiters",
		Empty: "No lock has waiters.",
		rank:  func(l lockRow) int64 { return int64(l.Waiters()) },
	},
}

// topLocks merges the top locks of all databases, in the order of q.
func (r *request) topLocks(ctx context.Context, q admin.TopQuery) ([]lockRow, error) {
	list, err := inAllDatabases(ctx, r, func(a admin.Admin) ([]admin.LockInfo, error) { return a.TopLocks(ctx, q) })
	rows := rowsOf(list)
	order := slices.IndexFunc(lockOrders, func(o lockOrder) bool { return o.By == q.By })
	rank := lockOrders[order].rank
	slices.SortStableFunc(rows, func(a, b lockRow) int { return cmp.Compare(rank(b), rank(a)) })
	return rows, err
}

func rowsOf(list []admin.LockInfo) []lockRow {
	rows := make([]lockRow, len(list))
	for i, l := range list {
		rows[i] = lockRow{l}
	}
	return rows
}

// locks is the data of the lock list page.
type locks struct {
	Orders     []lockOrder
	Order      lockOrder
	Locks      table[lockRow]
	Deadlocks  *result[[]admin.Deadlock] // nil if the user may not list them
	Search     *lockSearch               // if set, the fields above are not
	Restricted bool                      // the user may lack permission for some locks
}

func readLocks(r *request) (any, error) {
	l := locks{Orders: lockOrders, Restricted: r.restricted("LOCK.INFO")}
	defer r.parts.Wait()
	if text := r.query.Get("match"); text != "" {
		found, err := searchLocks(r, text)
		l.Search = &found
		return l, err
	}
	if r.may("LOCK.DEADLOCKS") {
		l.Deadlocks = fetch(r, r.Deadlocks)
	}
	by := cmp.Or(strings.ToUpper(r.query.Get("by")), admin.LongestHeld)
	i := slices.IndexFunc(lockOrders, func(o lockOrder) bool { return o.By == by })
	if i < 0 {
		return nil, errors.New("the order must be held, waited or wanted")
	}
	rows, err := r.topLocks(r.ctx, admin.TopQuery{By: by, Count: r.wanted("from"), MaxClients: 1})
	l.Order = lockOrders[i]
	l.Locks = pageOfTop(r, "from", rows)
	return l, err
}

// lock is the data of the lock page.
type lock struct {
	admin.LockInfo
	Grants    table[admin.Holder]
	Waiters   table[admin.InLine]
	Chosen    *admin.Holder // the holder that the page offers to force-release
	MayForce  bool
	Data      bool  // the key holds data
	Elsewhere []int // if the lock does not exist: the other databases in which it does
	Audits    *result[table[admin.Audit]]
}

// Blocked is like [lockRow.Blocked].
func (l lock) Blocked() bool { return lockRow{l.LockInfo}.Blocked() }

// Taken returns how many permits of a semaphore are taken.
func (l lock) Taken() (n int64) {
	for _, h := range l.Holders {
		n += h.Holds
	}
	return max(n, l.TotalHolds)
}

// Offset returns the number of holders before those shown.
func (l lock) Offset() int { return l.Grants.First - 1 }

// Forcible reports whether the page offers to force-release the lock. It does not for a plain string without a
// TTL or .lock suffix, which might be data.
func (l lock) Forcible() bool { return l.Native || l.FreeMs >= 0 || strings.HasSuffix(l.Key, ".lock") }

func holdsData(err error) bool { return redis.HasErrorPrefix(err, "WRONGTYPE") }

// describeLock returns a lock with its first clients. LOCK.INFO returns all of them, so it is only the fallback for
// keys that LOCK.TOP does not list, and for users who may not run that.
func describeLock(ctx context.Context, db admin.Admin, key string, clients int) (admin.LockInfo, error) {
	top, err := db.TopLocks(ctx, admin.TopQuery{By: admin.LongestHeld, Count: 1, Key: key, MaxClients: clients})
	if err == nil && len(top) == 1 && top[0].Key == key {
		return top[0], nil
	}
	return db.Lock(ctx, key)
}

func readLock(r *request) (any, error) {
	db, err := r.database()
	if err != nil {
		return nil, err
	}
	key := r.query.Get("key")
	l := lock{Audits: fetch(r, func(ctx context.Context) (table[admin.Audit], error) {
		all, err := r.Audits(ctx)
		return pageOf(r, "audit", slices.DeleteFunc(all, func(a admin.Audit) bool {
			return a.Key != key || a.DB != db.DB()
		})), err
	})}
	defer r.parts.Wait()
	// Read enough holders and waiters to fill the requested page of both tables, and one more to detect a next page.
	clients := min(max(r.offset("holders"), r.offset("waiters")), math.MaxInt32) + r.rows + 1
	l.LockInfo, err = describeLock(r.ctx, db, key, clients)
	// If the key is no lock in this database, the user may have chosen the wrong one, so look in the others.
	if holdsData(err) || errors.Is(err, redis.Nil) {
		l.Data = holdsData(err)
		l.Elsewhere, err = inAllDatabases(r.ctx, r, func(a admin.Admin) ([]int, error) {
			if _, err := a.Lock(r.ctx, key); !errors.Is(err, redis.Nil) && !holdsData(err) {
				return []int{a.DB()}, err
			}
			return nil, nil
		})
		l.Elsewhere = slices.DeleteFunc(l.Elsewhere, func(other int) bool { return other == db.DB() })
	}
	l.Grants = pageOf(r, "holders", l.Holders)
	l.Waiters = pageOf(r, "waiters", l.Queue)
	l.Grants.Total = max(l.Grants.Total, l.HolderCount)
	l.Waiters.Total = max(l.Waiters.Total, l.WaiterCount)
	// The form appears only for a token in the address, so that a refresh cannot turn it against the next holder.
	token := r.query.Get("token")
	i := slices.IndexFunc(l.Holders, func(h admin.Holder) bool {
		return strconv.FormatUint(h.Token, 10) == token
	})
	l.MayForce = r.may("LOCK.FORCE", key, "1", "REASON", "any")
	if i >= 0 && l.Forcible() && l.MayForce {
		l.Chosen = &l.Holders[i]
	}
	return l, err
}

// forceLock forcibly releases a lock.
func forceLock(r *request) (string, error) {
	db, err := r.database()
	if err != nil {
		return "", notApplied{err}
	}
	key := r.query.Get("key")
	why := r.query.Get("reason")
	token, err := strconv.ParseUint(r.query.Get("token"), 10, 64)
	if err != nil {
		return "", refuse("this holder has no token: delete the key instead")
	}
	if strings.TrimSpace(why) == "" {
		return "", refuse("a reason is required for the audit log")
	}

	taken, err := db.ForceLock(r.ctx, key, token, why)
	if err == nil && !taken {
		err = refuse("the lock has since been released or changed holders")
	}
	return "The lock was released by force.", err
}

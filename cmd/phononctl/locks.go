package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"

	"phonond/client"
	"phonond/cluster/shared/cli"
)

func (a *app) locks() *cobra.Command {
	var filter client.LockFilter
	c := &cobra.Command{Use: "locks", Args: argCount(0, 0)}
	c.Flags().StringVar(&filter.Match, "match", "",
		"only keys that match a `PATTERN` (default: keys of LOCK commands, and *.lock)")
	timeVar(c.Flags(), &filter.Older, "older", 0, "only locks that have been held for this long")
	c.Flags().BoolVar(&filter.NoTTL, "no-ttl", false, "only locks that never expire")
	c.Flags().StringVar(&filter.Client, "client", "",
		"only locks held or awaited by a client whose owner, address, name or session contains `TEXT`")
	c.Flags().StringVar(&filter.Holder, "holder", "", "like --client, but for exactly this `NAME`")
	a.db.flag(c.Flags(), listsDatabase)

	c.RunE = a.timed(func(ctx context.Context, _ []string) error {
		if filter.Older < 0 {
			return exitCode{code: exitUsage, text: fmt.Sprintf("--older %v: must not be negative", filter.Older)}
		}
		locks, err := inDatabases(ctx, a, func(db client.Admin) ([]client.LockInfo, error) {
			return db.Locks(ctx, filter)
		})
		if err != nil {
			return err
		}

		slices.SortFunc(locks, func(x, y client.LockInfo) int {
			return cmp.Or(cmp.Compare(heldFor(y), heldFor(x)), cmp.Compare(x.Key, y.Key), cmp.Compare(x.DB, y.DB))
		})
		var rows [][]string
		for _, l := range locks {
			rows = append(rows, lockRows(l, filter.Client != "" || filter.Holder != "")...)
		}
		if err := a.out.viewByDatabase(locks, locksTable, rows); err != nil {
			return err
		}
		a.reportDeadlocks(ctx, slices.ContainsFunc(locks, func(l client.LockInfo) bool { return len(l.Queue) > 0 }))
		return nil
	})
	return c
}

// lockRows returns the rows of a lock. Its waiters get rows only if they are filtered by client, since they would
// flood the list.
func lockRows(l client.LockInfo, ofClient bool) (rows [][]string) {
	switch {
	case ofClient && len(l.Holders) == 0:
		rows = waiters(l)
	case ofClient:
		rows = append(holders(l, ""), waiters(l)...)
	case len(l.Queue) > 0:
		rows = holders(l, strconv.Itoa(len(l.Queue)))
	default:
		rows = holders(l, "")
	}
	for i := range rows {
		rows[i] = append(rows[i], strconv.Itoa(l.DB))
	}
	return rows
}

// reportDeadlocks writes to standard error, so that the list stays parsable. That older releases cannot tell is
// worth a warning only if a listed lock is contended.
func (a *app) reportDeadlocks(ctx context.Context, contended bool) {
	deadlocks, err := a.client.Admin().Deadlocks(ctx)
	if err != nil && contended {
		a.notify("phononctl: warning: deadlocks are unknown: %v", err)
	}
	for _, cycle := range deadlocks {
		a.notify("\nDeadlock: %d clients wait for each other.", len(cycle))
		for _, w := range cycle {
			a.notify("  %v", w)
		}
	}
}

// heldFor returns how many ms the oldest holder has held a lock, or -1 if unknown.
func heldFor(l client.LockInfo) int64 {
	longest := int64(-1)
	for _, h := range l.Holders {
		longest = max(longest, h.HeldMs)
	}
	return longest
}

// holders returns one table row per holder of a lock. waiting is the cell with the number of waiters.
func holders(l client.LockInfo, waiting string) (rows [][]string) {
	for _, h := range l.Holders {
		rows = append(rows, []string{
			l.Key,
			mode(l, h),
			h.Owner,
			strconv.FormatUint(h.Token, 10),
			ago(h.HeldMs),
			until(h.ExpiresMs, h.Session),
			h.Session,
			h.Client,
			waiting,
		})
	}
	if rows == nil { // the lock has no holder, but its lock delay has not expired
		rows = append(rows, []string{l.Key, l.Mode, "", "", "", until(l.FreeMs, ""), "", "", waiting})
	}
	return rows
}

// waiters returns a row for each client that waits for a lock.
func waiters(l client.LockInfo) (rows [][]string) {
	for _, w := range l.Queue {
		rows = append(rows, []string{l.Key, "waits, " + w.Mode, w.Owner, "", ago(w.AgeMs), "", w.Session, w.Client, ""})
	}
	return rows
}

// mode formats the mode of a lock, and for a semaphore the holder's number of permits.
func mode(l client.LockInfo, h client.Holder) string {
	if l.Limit > 0 {
		return fmt.Sprintf("%s, %d of %d", l.Mode, h.Holds, l.Limit)
	}
	return l.Mode
}

// ago formats a duration in ms. A negative one is unknown and yields "".
func ago(ms int64) string {
	if ms < 0 {
		return ""
	}
	return inMs(ms).String()
}

// until formats the time until a holder's lock expires.
func until(ms int64, session string) string {
	switch {
	case ms >= 0:
		return inMs(ms).String()
	case session != "":
		return "session"
	}
	return "never"
}

func holdsOtherData(err error) bool { return redis.HasErrorPrefix(err, "WRONGTYPE") }

// findLock returns a lock, and whether it exists: see [find].
func findLock(ctx context.Context, a *app, key string) (client.LockInfo, bool, error) {
	return find(ctx, a, key, func(db client.Admin) (client.LockInfo, bool, error) {
		l, err := db.Lock(ctx, key)
		if errors.Is(err, redis.Nil) {
			return l, false, nil
		}
		return l, err == nil, err
	})
}

// lockInfo shows the holders and waiters of a lock.
func lockInfo(ctx context.Context, a *app, key string) error {
	l, found, err := findLock(ctx, a, key)
	switch {
	case err != nil:
		return err
	case !found && a.db.given:
		return fmt.Errorf("%s is not held in database %d", cli.Escape(key), a.db.number)
	case !found:
		return fmt.Errorf("%s is not held", cli.Escape(key))
	}
	return a.out.view(l, lockInfoTable, func() (rows [][]string) {
		for _, h := range l.Holders {
			rows = append(rows, []string{
				mode(l, h),
				h.Owner,
				strconv.FormatUint(h.Token, 10),
				ago(h.HeldMs),
				until(h.ExpiresMs, h.Session),
				strconv.FormatInt(h.Renewals, 10),
				h.Session,
				h.Client,
				h.Meta,
			})
		}
		if rows == nil { // the lock has no holder, but its lock delay has not expired
			rows = append(rows, []string{l.Mode, "", "", "", until(l.FreeMs, ""), "", "", "", ""})
		}
		for _, w := range l.Queue {
			rows = append(rows, []string{"waits, " + w.Mode, w.Owner, "", ago(w.AgeMs), "", "", w.Session, w.Client, ""})
		}
		return rows
	})
}

// lockForce forcibly releases a lock from the holder with the given fencing token.
func lockForce(ctx context.Context, a *app, key, token, reason string) error {
	n, err := strconv.ParseUint(token, 10, 64)
	if err != nil {
		return fmt.Errorf("invalid token %q: \"phononctl lock info %s\" shows the token", token, shellQuote(key))
	}
	done, err := a.client.Admin().ForceLock(ctx, key, n, reason)
	if err != nil {
		return err
	}
	if !done {
		if l, found, _ := findLock(ctx, a, key); found && l.DB != a.db.number {
			return fmt.Errorf("nothing was changed in database 0: add --db %d", l.DB)
		}
		return fmt.Errorf("%s is not held with that token", cli.Escape(key))
	}
	return a.out.message(map[string]any{"key": key, "token": n, "result": "taken"}, key+" was released by force.")
}

func lockAudit(ctx context.Context, a *app) error {
	list, err := a.client.Admin().Audits(ctx)
	if err != nil {
		return err
	}
	// The entries are sorted only within each group.
	slices.SortStableFunc(list, func(x, y client.Audit) int { return cmp.Compare(y.TimeMs, x.TimeMs) })
	list = slices.DeleteFunc(list, func(e client.Audit) bool { return a.db.given && e.DB != a.db.number })
	var rows [][]string
	for _, e := range list {
		rows = append(rows, []string{
			time.UnixMilli(e.TimeMs).UTC().Format(time.RFC3339),
			e.Key,
			e.Owner,
			strconv.FormatUint(e.Token, 10),
			e.Holder,
			e.Reason,
			e.Client,
			strconv.Itoa(e.DB),
		})
	}
	return a.out.viewByDatabase(list, auditTable, rows)
}

func (a *app) sessions() *cobra.Command {
	c := &cobra.Command{Use: "sessions [close ID]", Args: argCount(0, 0)}
	c.AddCommand(&cobra.Command{
		Use:         "close ID",
		Args:        argCount(1, 1),
		Annotations: mutating,
		RunE: a.timed(func(ctx context.Context, args []string) error {
			done, err := a.client.Admin().CloseSession(ctx, args[0])
			if err == nil && !done {
				err = fmt.Errorf("there is no session %s", cli.Escape(args[0]))
			}
			return err
		}),
	})

	c.RunE = a.timed(func(ctx context.Context, _ []string) error {
		list, err := a.client.Admin().Sessions(ctx)
		if err != nil {
			return err
		}
		slices.SortFunc(list, func(x, y client.SessionInfo) int {
			return cmp.Or(cmp.Compare(y.OpenMs, x.OpenMs), cmp.Compare(x.ID, y.ID))
		})
		return a.out.view(list, sessionsTable, func() (rows [][]string) {
			for _, s := range list {
				rows = append(rows, []string{
					s.ID,
					s.Name,
					ago(s.TTLMs),
					ago(s.OpenMs),
					strconv.FormatInt(s.Losses, 10),
					s.Client,
					s.Meta,
				})
			}
			return rows
		})
	})
	return c
}

package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"phonond/client/admin"
)

var locksHelp = topic{
	summary: "List the locks and semaphores",
	about: "List the locks and semaphores of all databases, the longest held first. Deadlocks are named on " +
		"standard error.",
	examples: []string{
		"Find locks that may be stuck", "phononctl locks --older 10m",
		"List what one worker holds or waits for", "phononctl locks --holder worker-1",
	},
}

var locksTable = table{
	{name: "KEY"},
	{name: "MODE"},
	{name: "OWNER", elastic: true},
	{name: "TOKEN", importance: medium},
	{name: "HELD", importance: high, readable: roundDuration},
	{name: "EXPIRES", importance: high, readable: roundDuration},
	{name: "SESSION", importance: medium},
	{name: "CLIENT", importance: low},
	{name: "WAITING", importance: high},
	{name: "DB"},
}

func (a *app) locks() *cobra.Command {
	var filter admin.LockFilter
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
		locks, err := inDatabases(ctx, a, func(db admin.Admin) ([]admin.LockInfo, error) {
			return db.Locks(ctx, filter)
		})
		if err != nil {
			return err
		}

		slices.SortFunc(locks, func(x, y admin.LockInfo) int {
			return cmp.Or(cmp.Compare(heldFor(y), heldFor(x)), cmp.Compare(x.Key, y.Key), cmp.Compare(x.DB, y.DB))
		})
		var rows [][]string
		for _, l := range locks {
			rows = append(rows, lockRows(l, filter.Client != "" || filter.Holder != "")...)
		}
		if err := a.out.viewByDatabase(locks, locksTable, rows); err != nil {
			return err
		}
		a.reportDeadlocks(ctx, slices.ContainsFunc(locks, func(l admin.LockInfo) bool { return len(l.Queue) > 0 }))
		return nil
	})
	return withHelp(c, locksHelp)
}

// lockRows returns the rows of a lock. Its waiters get rows only if they are filtered by client, since they would
// flood the list.
func lockRows(l admin.LockInfo, ofClient bool) (rows [][]string) {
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

// reportDeadlocks writes to standard error, so that the list stays parsable. A failure to list them is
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
func heldFor(l admin.LockInfo) int64 {
	longest := int64(-1)
	for _, h := range l.Holders {
		longest = max(longest, h.HeldMs)
	}
	return longest
}

// holders returns one table row per holder of a lock. waiting is the cell with the number of waiters.
func holders(l admin.LockInfo, waiting string) (rows [][]string) {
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
func waiters(l admin.LockInfo) (rows [][]string) {
	for _, w := range l.Queue {
		rows = append(rows, []string{l.Key, "waits, " + w.Mode, w.Owner, "", ago(w.AgeMs), "", w.Session, w.Client, ""})
	}
	return rows
}

// mode formats the mode of a lock, and for a semaphore the holder's number of permits.
func mode(l admin.LockInfo, h admin.Holder) string {
	if l.Limit > 0 {
		return fmt.Sprintf("%s, %d of %d", l.Mode, h.Holds, l.Limit)
	}
	return l.Mode
}

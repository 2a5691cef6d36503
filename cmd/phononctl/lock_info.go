package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

var lockInfoHelp = topic{
	summary:  "Show the holders and waiters of a lock",
	examples: []string{"Find out who holds a lock, and its token", "phononctl lock info invoices.lock"},
}

func (a *app) lockInfo() *cobra.Command {
	c := &cobra.Command{Use: "info KEY", Args: argCount(1, 1)}
	a.db.flag(c.Flags(), findsDatabase)
	c.RunE = a.timed(func(ctx context.Context, words []string) error { return showLock(ctx, a, words[0]) })
	c.ValidArgsFunction = a.completer(lockNames)
	return withHelp(c, lockInfoHelp)
}

var lockInfoTable = table{
	{name: ""},
	{name: "OWNER", elastic: true},
	{name: "TOKEN"},
	{name: "TIME", importance: high, readable: roundDuration},
	{name: "EXPIRES", importance: high, readable: roundDuration},
	{name: "RENEWED", importance: low},
	{name: "SESSION", importance: medium},
	{name: "CLIENT", importance: medium},
	{name: "META", importance: medium, elastic: true},
}

// showLock shows the holders and waiters of a lock.
func showLock(ctx context.Context, a *app, key string) error {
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

// findLock returns a lock, and whether it exists: see [find].
func findLock(ctx context.Context, a *app, key string) (admin.LockInfo, bool, error) {
	return find(ctx, a, key, func(db admin.Admin) (admin.LockInfo, bool, error) {
		l, err := db.Lock(ctx, key)
		if errors.Is(err, redis.Nil) {
			return l, false, nil
		}
		return l, err == nil, err
	})
}

package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

var lockForceHelp = topic{
	summary: "Release a lock by force",
	about: `Release a lock by force, if it is still held with the fencing token TOKEN. ` +
		`"phononctl lock info KEY" shows the token.`,
	examples: []string{
		"Take a lock from a worker that hangs",
		`phononctl lock force invoices.lock 1798497600000007 --reason "worker hangs"`,
	},
}

func (a *app) lockForce() *cobra.Command {
	c := &cobra.Command{Use: "force KEY TOKEN", Args: argCount(2, 2), Annotations: mutating}
	reason := c.Flags().String("reason", "", "`TEXT` to record for lock audit")
	a.db.flag(c.Flags(), lockDatabase)
	c.RunE = a.timed(func(ctx context.Context, words []string) error {
		return forceLock(ctx, a, words[0], words[1], *reason)
	})
	c.ValidArgsFunction = a.completer(lockNames, tokens)
	return withHelp(c, lockForceHelp)
}

// forceLock forcibly releases a lock from the holder with the given fencing token.
func forceLock(ctx context.Context, a *app, key, token, reason string) error {
	n, err := strconv.ParseUint(token, 10, 64)
	if err != nil {
		return fmt.Errorf("invalid token %q: \"phononctl lock info %s\" shows the token", token, cli.ShellQuote(key))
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

// tokens returns the tokens of a lock's holders.
func tokens(ctx context.Context, a *app, before []string, _ string) []string {
	l, _ := a.client.Admin().Lock(ctx, before[0])
	return mapSlice(l.Holders, func(h admin.Holder) string { return strconv.FormatUint(h.Token, 10) + "\t" + h.Owner })
}

package main

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"phonond/client/admin"
)

var lockAuditHelp = topic{
	summary:  "List the locks that were released by force",
	examples: []string{"See who forced which lock, and why", "phononctl lock audit"},
}

func (a *app) lockAudit() *cobra.Command {
	c := &cobra.Command{Use: "audit", Args: argCount(0, 0)}
	a.db.flag(c.Flags(), listsDatabase)
	c.RunE = a.timed(func(ctx context.Context, _ []string) error { return listForcedLocks(ctx, a) })
	return withHelp(c, lockAuditHelp)
}

var auditTable = table{
	{name: "TIME"},
	{name: "KEY"},
	{name: "OWNER", importance: medium, elastic: true},
	{name: "TOKEN", importance: low},
	{name: "HOLDER", importance: low},
	{name: "REASON", importance: high, elastic: true},
	{name: "BY", importance: high},
	{name: "DB"},
}

func listForcedLocks(ctx context.Context, a *app) error {
	list, err := a.client.Admin().Audits(ctx)
	if err != nil {
		return err
	}
	// The entries are sorted only within each group.
	slices.SortStableFunc(list, func(x, y admin.Audit) int { return cmp.Compare(y.TimeMs, x.TimeMs) })
	list = slices.DeleteFunc(list, func(e admin.Audit) bool { return a.db.given && e.DB != a.db.number })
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

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"

	"phonond/client"
)

func (a *app) locks() *cobra.Command {
	var filter client.LockFilter
	c := &cobra.Command{Use: "locks", Args: argCount(0, 0)}
	c.Flags().StringVar(&filter.Match, "match", "", "only keys that match a `PATTERN` (default: keys of LOCK commands, and *.lock)")
	timeVar(c.Flags(), &filter.Older, "older", 0, "only locks that have been held for this long")
	c.Flags().BoolVar(&filter.NoTTL, "no-ttl", false, "only locks that never expire")
	c.Flags().StringVar(&filter.Client, "client", "", "only locks held or awaited by a client whose owner, address, name or session contains `TEXT`")
	c.RunE = a.timed(func(ctx context.Context, _ []string) error {
		if filter.Older < 0 {
			return exitCode{exitUsage, fmt.Sprintf("--older %v: must not be negative", filter.Older)}
		}
		locks, err := a.client.Admin().Locks(ctx, filter)
		if err != nil {
			return err
		}
		slices.SortFunc(locks, func(x, y client.LockInfo) int {
			return cmp.Or(cmp.Compare(heldFor(y), heldFor(x)), cmp.Compare(x.Key, y.Key))
		})
		return a.out.view(locks, locksTable, func() (rows [][]string) {
			for _, l := range locks {
				waiting := "" // stays empty if there are no waiters, or if --client has filtered the queue
				if filter.Client == "" && len(l.Queue) > 0 {
					waiting = strconv.Itoa(len(l.Queue))
				}
				if filter.Client == "" || len(l.Holders) > 0 {
					rows = append(rows, holders(l, waiting)...)
				}
				if filter.Client != "" { // without --client, a contended lock's waiters would flood the list
					rows = append(rows, waiters(l)...)
				}
			}
			return rows
		})
	})
	return c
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
		rows = append(rows, []string{l.Key, mode(l, h), h.Owner, strconv.FormatUint(h.Token, 10), ago(h.HeldMs), until(h.ExpiresMs, h.Session), h.Session, h.Client, waiting})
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

// lockInfo shows the holders and waiters of a lock.
func lockInfo(ctx context.Context, a *app, key string) error {
	l, err := a.client.Admin().Lock(ctx, key)
	if errors.Is(err, redis.Nil) {
		return fmt.Errorf("%s is not held", key)
	}
	if err != nil {
		return err
	}
	return a.out.view(l, lockInfoTable, func() (rows [][]string) {
		for _, h := range l.Holders {
			rows = append(rows, []string{mode(l, h), h.Owner, strconv.FormatUint(h.Token, 10), ago(h.HeldMs), until(h.ExpiresMs, h.Session), strconv.FormatInt(h.Renewals, 10), h.Session, h.Client, h.Meta})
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
		return fmt.Errorf("invalid token %q: \"phononctl lock info %s\" shows the token", token, key)
	}
	done, err := a.client.Admin().ForceLock(ctx, key, n, reason)
	if err != nil {
		return err
	}
	if !done {
		return fmt.Errorf("%s is not held with that token", key)
	}
	return a.out.message(map[string]any{"key": key, "token": n, "result": "taken"}, key+" was released by force.")
}

func lockAudit(ctx context.Context, a *app) error {
	list, err := a.client.Admin().Audits(ctx)
	if err != nil {
		return err
	}
	slices.SortStableFunc(list, func(x, y client.Audit) int { return cmp.Compare(y.TimeMs, x.TimeMs) }) // the entries are sorted only within each group
	return a.out.view(list, auditTable, func() (rows [][]string) {
		for _, e := range list {
			rows = append(rows, []string{
				time.UnixMilli(e.TimeMs).UTC().Format(time.RFC3339), e.Key, e.Owner, strconv.FormatUint(e.Token, 10), e.Holder, e.Reason, e.Client,
			})
		}
		return rows
	})
}

func (a *app) sessions() *cobra.Command {
	c := &cobra.Command{Use: "sessions [close ID]", Args: argCount(0, 0)}
	c.AddCommand(&cobra.Command{
		Use: "close ID", Args: argCount(1, 1), Annotations: mutating,
		RunE: a.timed(func(ctx context.Context, args []string) error {
			done, err := a.client.Admin().CloseSession(ctx, args[0])
			if err == nil && !done {
				err = fmt.Errorf("there is no session %s", args[0])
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
				rows = append(rows, []string{s.ID, s.Name, ago(s.TTLMs), ago(s.OpenMs), strconv.FormatInt(s.Losses, 10), s.Client, s.Meta})
			}
			return rows
		})
	})
	return c
}

func (a *app) references() *cobra.Command {
	c := &cobra.Command{Use: "references [RESOURCE]", Args: argCount(0, 1)}
	pending := c.Flags().Bool("pending", false, "list the resources with a completion that no process executes")
	limit := c.Flags().Int("limit", 1000, "list at most `NUMBER` referenced resources; 0 lists all")
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		switch {
		case *limit < 0:
			return usageError{fmt.Errorf("--limit %d: must not be negative", *limit)}
		case *pending && len(args) > 0, c.Flags().Changed("limit") && (*pending || len(args) > 0):
			return usageError{errors.New("use only one of RESOURCE, --pending and --limit")}
		case *pending:
			return a.listPending(ctx)
		case len(args) > 0:
			return a.showReferences(ctx, args[0])
		}
		return a.listResources(ctx, *limit)
	})
	return c
}

// refs is the released name of references. Scripts rely on it to list the pending completions.
func (a *app) refs() *cobra.Command {
	return &cobra.Command{Use: "refs [RESOURCE]", Hidden: true, Args: argCount(0, 1), RunE: a.timed(func(ctx context.Context, args []string) error {
		if len(args) > 0 {
			return a.showReferences(ctx, args[0])
		}
		if isTerminal(a.stderr) {
			a.notify(`phononctl: refs is the older name of "phononctl references --pending"`)
		}
		return a.listPending(ctx)
	})}
}

func (a *app) listPending(ctx context.Context) error {
	list, err := a.client.Admin().Pending(ctx)
	if err != nil {
		return err
	}
	slices.Sort(list)
	return a.out.view(list, pendingTable, func() [][]string { return lines(list) })
}

// listResources lists the most referenced resources, or all if limit is 0.
func (a *app) listResources(ctx context.Context, limit int) error {
	if limit == 0 || limit == math.MaxInt {
		limit = math.MaxInt - 1
	}
	list, err := a.client.Admin().Resources(ctx, limit+1) // one more shows whether the list is cut
	if err != nil {
		return err
	}
	slices.SortFunc(list, func(x, y client.Resource) int {
		return cmp.Or(cmp.Compare(y.References, x.References), cmp.Compare(x.Resource, y.Resource))
	})
	shown := list[:min(limit, len(list))]
	err = a.out.view(shown, resourcesTable, func() (rows [][]string) {
		for _, r := range shown {
			rows = append(rows, []string{r.Resource, strconv.FormatInt(r.References, 10)})
		}
		return rows
	})
	if len(list) > limit {
		a.notify("phononctl: the list is cut after %s; --limit 0 lists all", plural(limit, "resource"))
	}
	return err
}

func (a *app) showReferences(ctx context.Context, resource string) error {
	r, err := a.client.Admin().References(ctx, resource)
	if err != nil {
		return err
	}
	slices.SortFunc(r.Processes, func(x, y client.ReferenceHolder) int {
		return cmp.Or(cmp.Compare(y.HeldMs, x.HeldMs), cmp.Compare(x.Process, y.Process))
	})
	return a.out.view(r, referencesTable, func() (rows [][]string) {
		for _, p := range r.Processes {
			rows = append(rows, []string{"reference", p.Process, strconv.FormatUint(r.Generation, 10), ago(p.HeldMs), p.Session, p.Client})
		}
		for _, c := range r.Completions {
			state := "unclaimed completion"
			if c.Executor != "" {
				state = "running completion"
			}
			rows = append(rows, []string{state, c.Executor, strconv.FormatUint(c.Generation, 10), "", "", ""})
		}
		return rows
	})
}

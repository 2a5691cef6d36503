package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

var sessionsHelp = topic{
	summary:  "List the sessions, or close some",
	usage:    []string{"sessions", "sessions COMMAND"},
	examples: []string{"List the sessions, the oldest first", "phononctl sessions"},
}

var sessionsTable = table{
	{name: "SESSION"},
	{name: "NAME", elastic: true},
	{name: "TTL", importance: high, readable: roundDuration},
	{name: "OPEN", importance: high, readable: roundDuration},
	{name: "LOSSES", importance: medium},
	{name: "CLIENT", importance: medium},
	{name: "META", importance: low, elastic: true},
}

// manySessions is the length from which a list also says whose sessions they are.
const manySessions = 100

// sessionFilter selects sessions. The zero value selects all.
type sessionFilter struct {
	holder string
	older  time.Duration
}

func (f *sessionFilter) flags(fs *pflag.FlagSet) {
	fs.StringVar(&f.holder, "holder", "", "only sessions with exactly this `NAME`, IP address or connection name")
	timeVar(fs, &f.older, "older", 0, "only sessions that have been open for this long")
}

func (a *app) listSessions(ctx context.Context, f sessionFilter) ([]admin.SessionInfo, error) {
	if f.older < 0 {
		return nil, usageError{errors.New("--older must not be negative")}
	}
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	list, err := a.client.Admin().Sessions(ctx)
	return slices.DeleteFunc(list, func(s admin.SessionInfo) bool {
		return f.older > 0 && s.OpenMs < f.older.Milliseconds() || f.holder != "" && !slices.Contains(holdersOf(s), f.holder)
	}), err
}

// holdersOf returns the values of --holder that select a session.
func holdersOf(s admin.SessionInfo) []string {
	addr, connection, _ := strings.Cut(s.Client, " ")
	host, _, _ := net.SplitHostPort(addr)
	names := []string{s.Name, connection, host, addr}
	slices.Sort(names)
	return slices.Compact(names)
}

// commonHolders names the three holders with the most sessions.
func commonHolders(list []admin.SessionInfo) string {
	counts := map[string]int{}
	for _, s := range list {
		for _, name := range holdersOf(s) {
			counts[name]++
		}
	}
	delete(counts, "")
	names := slices.SortedFunc(maps.Keys(counts), func(x, y string) int {
		return cmp.Or(cmp.Compare(counts[y], counts[x]), cmp.Compare(x, y))
	})
	return strings.Join(mapSlice(names[:min(len(names), 3)], func(name string) string {
		return fmt.Sprintf("%s (%d)", cli.Escape(name), counts[name])
	}), ", ")
}

func (a *app) sessions() *cobra.Command {
	var filter sessionFilter
	c := &cobra.Command{Use: "sessions [close ID]", Args: argCount(0, 0)}
	filter.flags(c.Flags())
	c.AddCommand(a.sessionsClose())

	c.RunE = a.untimed(func(ctx context.Context, _ []string) error {
		list, err := a.listSessions(ctx, filter)
		if err != nil {
			return err
		}
		if len(list) >= manySessions {
			defer a.notify("Of %d sessions, the most belong to %s. To end leaked ones, run "+
				`"phononctl sessions close --holder NAME".`, len(list), commonHolders(list))
		}
		slices.SortFunc(list, func(x, y admin.SessionInfo) int {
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
	return withHelp(c, sessionsHelp)
}

func sessionIDs(ctx context.Context, a *app, _ []string, _ string) []string {
	sessions, _ := a.client.Admin().Sessions(ctx)
	return mapSlice(sessions, func(s admin.SessionInfo) string { return s.ID + "\t" + s.Name })
}

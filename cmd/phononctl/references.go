package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"phonond/client/admin"
)

var referencesHelp = topic{
	summary: "List referenced resources and pending completions",
	about: "List the referenced resources, the most referenced first. With RESOURCE, list the processes that " +
		"reference it, and its completions.",
	examples: []string{
		"List the most referenced resources", "phononctl references",
		"Show who references one resource", "phononctl references views",
		"Find completions that no worker executes", "phononctl references --pending",
	},
}

func (a *app) references() *cobra.Command {
	c := &cobra.Command{Use: "references [RESOURCE]", Args: argCount(0, 1)}
	pending := c.Flags().Bool("pending", false, "list the resources with a completion that no process executes")
	limit := c.Flags().Int("limit", 1000, "list at most `NUMBER` referenced resources; 0 lists all")
	a.db.flag(c.Flags(), listsDatabase)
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
	c.ValidArgsFunction = a.completer(resourceNames)
	return withHelp(c, referencesHelp)
}

var pendingTable = table{
	{name: "RESOURCE"},
	{name: "DB"},
}

// pendingResource is a resource with a completion that no process executes.
type pendingResource struct {
	Resource string `json:"resource"`
	DB       int    `json:"db"`
}

func (a *app) listPending(ctx context.Context) error {
	list, err := inDatabases(ctx, a, func(db admin.Admin) ([]pendingResource, error) {
		names, err := db.SomePending(ctx, admin.AllRecords)
		return mapSlice(names, func(name string) pendingResource { return pendingResource{name, db.DB()} }), err
	})
	if err != nil {
		return err
	}
	rows := mapSlice(list, func(p pendingResource) []string { return []string{p.Resource, strconv.Itoa(p.DB)} })
	return a.out.viewByDatabase(list, pendingTable, rows)
}

var resourcesTable = table{
	{name: "RESOURCE"},
	{name: "REFERENCES"},
	{name: "DB"},
}

// listResources lists the most referenced resources, or all if limit is 0.
func (a *app) listResources(ctx context.Context, limit int) error {
	if limit == 0 || limit == math.MaxInt {
		limit = math.MaxInt - 1
	}
	list, err := inDatabases(ctx, a, func(db admin.Admin) ([]admin.Resource, error) {
		return db.Resources(ctx, limit+1) // one more shows whether the list is cut
	})
	if err != nil {
		return err
	}

	slices.SortFunc(list, func(x, y admin.Resource) int {
		return cmp.Or(cmp.Compare(y.References, x.References), cmp.Compare(x.Resource, y.Resource), cmp.Compare(x.DB, y.DB))
	})
	shown := list[:min(limit, len(list))]
	var rows [][]string
	for _, r := range shown {
		rows = append(rows, []string{r.Resource, strconv.FormatInt(r.References, 10), strconv.Itoa(r.DB)})
	}
	err = a.out.viewByDatabase(shown, resourcesTable, rows)
	if len(list) > limit {
		a.notify("phononctl: the list is cut after %s; --limit 0 lists all", plural(limit, "resource"))
	}
	return err
}

var referencesTable = table{
	{name: ""},
	{name: "PROCESS"},
	{name: "GENERATION", importance: low},
	{name: "HELD", importance: high, readable: roundDuration},
	{name: "SESSION", importance: high},
	{name: "CLIENT", importance: medium},
}

func (a *app) showReferences(ctx context.Context, resource string) error {
	r, _, err := find(ctx, a, resource, func(db admin.Admin) (admin.ReferenceInfo, bool, error) {
		r, err := db.References(ctx, resource)
		return r, len(r.Processes)+len(r.Completions) > 0, err
	})
	if err != nil {
		return err
	}

	slices.SortFunc(r.Processes, func(x, y admin.ReferenceHolder) int {
		return cmp.Or(cmp.Compare(y.HeldMs, x.HeldMs), cmp.Compare(x.Process, y.Process))
	})
	return a.out.view(r, referencesTable, func() (rows [][]string) {
		for _, p := range r.Processes {
			rows = append(rows, []string{
				"reference",
				p.Process,
				strconv.FormatUint(r.Generation, 10),
				ago(p.HeldMs),
				p.Session,
				p.Client,
			})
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

// resourceNames lists resources by a SCAN for their .nodelist keys. REF.LIST cannot select by prefix.
func resourceNames(ctx context.Context, a *app, _ []string, typed string) (names []string) {
	const prefix, suffix = "phonon_", ".nodelist"
	cursor := uint64(0)
	for len(names) < maxCompletions {
		keys, next, err := a.client.Redis().Scan(ctx, cursor, prefix+typed+"*"+suffix, 1000).Result()
		for _, key := range keys {
			names = append(names, strings.TrimSuffix(strings.TrimPrefix(key, prefix), suffix))
		}
		cursor = next
		if err != nil || next == 0 {
			break
		}
	}
	return names
}

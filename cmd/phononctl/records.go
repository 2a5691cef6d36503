package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

const recordsName = "records"

var recordStates = []string{
	admin.RecordOpen,
	admin.RecordQueued,
	admin.RecordReady,
	admin.RecordExecuting,
	admin.RecordBackoff,
	admin.RecordDead,
	admin.RecordRefused,
}

var recordsHelp = topic{
	summary: "List, show, retry or drop records that are not stored",
	about: "List the records of all databases that are not stored yet, the oldest first. AGE counts from a " +
		"record's first merge.\n" +
		"A record is open while updates are merged into it. It is then queued behind older generations, ready " +
		"for a worker, and executing. After a failure it is in backoff, or dead: a dead letter waits until " +
		"you retry or drop it. --failing also lists, as refused, the aggregators that have refused a worker or a " +
		"source in the last 15 minutes.",
	usage: []string{"records [flags]", "records COMMAND"},
	examples: []string{
		"List the dead letters with their errors", "phononctl records --state dead",
		"See why records fail to be stored", "phononctl records --failing",
		"Retry all dead letters after fixing the cause", "phononctl records retry --all",
	},
}

var recordsListHelp = topic{
	summary: "List all records, or those of one resource",
	about: "List the records that are not stored yet, the oldest first. With RESOURCE, list its completions " +
		"in the order of execution, its open record, and its dead letters.",
	examples: []string{
		"Find the records of one type that no worker takes",
		"phononctl records list --state ready --type shop.Views",
		"List the records of one resource", "phononctl records list Views.home",
	},
}

func (a *app) records() *cobra.Command {
	c := a.listRecords(&cobra.Command{Use: recordsName, Args: argCount(0, 0)})
	list := a.listRecords(&cobra.Command{Use: "list [RESOURCE]", Args: argCount(0, 1)})
	list.ValidArgsFunction = a.completer(recordNames)
	c.AddCommand(
		withHelp(list, recordsListHelp), a.showRecord(), a.retryRecords(), a.dropRecords(),
		a.showAggregator(), a.forgetSource(), a.resolveMismatch(),
	)
	return withHelp(c, recordsHelp)
}

// filterFlags adds the flags that select records by type and resource.
func filterFlags(c *cobra.Command, f *admin.RecordFilter, note string) {
	c.Flags().StringVar(&f.Type, "type", "", note+"only records of the type `NAME`")
	c.Flags().StringVar(&f.Prefix, "prefix", "", note+"only resources that start with `TEXT`")
}

// checkFilter rejects a filter that is given but empty. That is probably an unset shell variable, and would select
// all records.
func checkFilter(c *cobra.Command) error {
	for _, name := range []string{"state", "type", "prefix"} {
		if f := c.Flags().Lookup(name); f != nil && f.Changed && f.Value.String() == "" {
			return usageError{fmt.Errorf("--%s must not be empty", name)}
		}
	}
	return nil
}

// listRecords makes c the command that lists records.
func (a *app) listRecords(c *cobra.Command) *cobra.Command {
	var filter admin.RecordFilter
	c.Flags().StringVar(&filter.State, "state", "", "only records in this `STATE`: "+strings.Join(recordStates, ", "))
	c.RegisterFlagCompletionFunc("state", cobra.FixedCompletions(recordStates, cobra.ShellCompDirectiveNoFileComp))
	failing := c.Flags().Bool("failing", false, "only records that have failed, and will be tried again")
	filterFlags(c, &filter, "")
	limit := c.Flags().Int("limit", admin.DefaultRecordCount, "list at most `NUMBER` records; 0 lists all")
	a.db.flag(c.Flags(), listsDatabase)

	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		switch err := checkFilter(c); {
		case err != nil:
			return err
		case *limit < 0:
			return usageError{fmt.Errorf("--limit %d: must not be negative", *limit)}
		case filter.State != "" && !slices.Contains(recordStates, filter.State):
			return usageError{fmt.Errorf("--state %s: must be one of %s", filter.State, strings.Join(recordStates, ", "))}
		case *failing && filter.State != "":
			return usageError{errors.New("use only one of --state and --failing")}
		case len(args) > 0 && (*failing || filter != admin.RecordFilter{}):
			return usageError{errors.New("use either RESOURCE, or --state, --failing, --type and --prefix")}
		}

		most := min(cmp.Or(*limit, admin.AllRecords), admin.AllRecords-1)
		filter.Count = most + 1 // one more shows whether the list is cut
		// A node applies the count before it hides the records whose keys the user may not access, so a restricted user
		// could get too few. If the user may not run Stats, assume that it is restricted, and fetch all records.
		if _, err := a.client.Admin().Stats(ctx); redis.HasErrorPrefix(err, "NOPERM") {
			filter.Count = admin.AllRecords
		}
		list, err := inDatabases(ctx, a, func(db admin.Admin) ([]admin.RecordInfo, error) {
			switch {
			case len(args) > 0:
				return recordsOf(ctx, db, args[0], filter.Count)
			case *failing:
				return db.FailingRecords(ctx, filter)
			}
			return db.Records(ctx, filter)
		})
		if err != nil {
			return err
		}

		if len(args) == 0 { // one resource's records stay in the order of execution
			slices.SortFunc(list, admin.CompareRecords)
		}
		shown := list[:min(most, len(list))]
		err = a.printRecords(shown)
		a.adviseOnMismatch(shown)
		if len(list) > most {
			a.notify("phononctl: the list is cut after %s; --limit 0 lists all", plural(most, "record"))
		}
		return err
	})
	return c
}

// adviseOnMismatch names the command that explains the first mismatch in a list, whose table may have cut the error.
func (a *app) adviseOnMismatch(list []admin.RecordInfo) {
	if i := slices.IndexFunc(list, admin.RecordInfo.Mismatch); i >= 0 && !a.out.json {
		a.notify("phononctl: \"phononctl records resolve --db %d %s\" explains the mismatch, and changes nothing",
			list[i].DB, resourceArgument(list[i].Resource))
	}
}

// recordsOf lists a resource's records. A database that uses the name for other data has none.
func recordsOf(ctx context.Context, db admin.Admin, resource string, count int) ([]admin.RecordInfo, error) {
	list, err := db.ResourceRecords(ctx, resource, count)
	if holdsOtherData(err) {
		return []admin.RecordInfo{}, nil
	}
	return list, err
}

var recordsTable = table{
	{name: "RESOURCE"},
	{name: "GENERATION"},
	{name: "STATE"},
	{name: "TYPE", importance: low, elastic: true},
	{name: "AGE", importance: high, readable: roundDuration},
	{name: "ATTEMPTS", importance: medium},
	{name: "ERROR", importance: high, elastic: true},
	{name: "DB"},
}

func (a *app) printRecords(list []admin.RecordInfo) error {
	var rows [][]string
	for _, r := range list {
		if r.Type == admin.RecordTypeAggregator && r.State == admin.RecordDead {
			r.Error = fmt.Sprintf("%.60s: %s", r.Key, r.Error)
		}
		rows = append(rows, []string{
			r.Resource,
			strconv.FormatUint(r.Generation, 10),
			r.State,
			r.Type,
			ago(r.AgeMs),
			strconv.FormatInt(r.Attempts, 10),
			strings.Join(strings.Fields(r.Error), " "), // a database's error often has several lines
			strconv.Itoa(r.DB),
		})
	}
	return a.out.viewByDatabase(list, recordsTable, rows)
}

func parseGeneration(resource, word string) (uint64, error) {
	generation, err := strconv.ParseUint(word, 10, 63)
	if err != nil || generation == 0 {
		return 0, usageError{fmt.Errorf("invalid generation %q: \"phononctl records list %s\" shows the generations",
			word, resourceArgument(resource))}
	}
	return generation, nil
}

// resourceArgument returns the name of a resource as an argument of a suggested command.
func resourceArgument(resource string) string {
	if strings.HasPrefix(resource, "-") {
		return "-- " + cli.ShellQuote(resource)
	}
	return cli.ShellQuote(resource)
}

// findRecord reads the record that the arguments RESOURCE [GENERATION] name: see [find]. Without a generation, that
// is the resource's first record, for which the others wait.
func (a *app) findRecord(ctx context.Context, args []string) (r admin.RecordInfo, err error) {
	resource := args[0]
	generation := uint64(0)
	missing := "no records"
	if len(args) > 1 {
		generation, err = parseGeneration(resource, args[1])
		if err != nil {
			return r, err
		}
		missing = "no record with generation " + args[1]
	}

	r, found, err := find(ctx, a, resource, func(db admin.Admin) (r admin.RecordInfo, found bool, err error) {
		wanted := generation
		if wanted == 0 {
			first, err := db.ResourceRecords(ctx, resource, 1)
			if len(first) == 0 {
				return r, false, err
			}
			wanted = first[0].Generation
		}
		r, err = db.Record(ctx, resource, wanted)
		if errors.Is(err, redis.Nil) {
			return r, false, nil
		}
		return r, err == nil, err
	})
	switch {
	case err != nil || found:
		return r, err
	case a.db.given:
		missing += " in database " + a.db.String()
	}
	return r, fmt.Errorf("%s has %s", cli.Escape(resource), missing)
}

// recordNames, like generations, avoids [inDatabases], which prints warnings.
func recordNames(ctx context.Context, a *app, _ []string, typed string) []string {
	list, _ := admin.InAllDatabases(ctx, a.client.Admin(), func(db admin.Admin) ([]admin.RecordInfo, error) {
		return db.Records(ctx, admin.RecordFilter{Prefix: typed, Count: maxCompletions})
	})
	names := mapSlice(list, func(r admin.RecordInfo) string { return r.Resource })
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func generations(ctx context.Context, a *app, before []string, _ string) []string {
	list, _ := admin.InAllDatabases(ctx, a.client.Admin(), func(db admin.Admin) ([]admin.RecordInfo, error) {
		return recordsOf(ctx, db, before[0], maxCompletions)
	})
	return mapSlice(list, func(r admin.RecordInfo) string {
		return strconv.FormatUint(r.Generation, 10) + "\t" + r.State
	})
}

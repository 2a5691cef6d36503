package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"

	"phonond/client"
	"phonond/cluster/shared/cli"
)

const recordsName = "records"

var recordStates = []string{
	client.RecordOpen,
	client.RecordQueued,
	client.RecordReady,
	client.RecordExecuting,
	client.RecordBackoff,
	client.RecordDead,
}

func (a *app) records() *cobra.Command {
	c := a.listRecords(&cobra.Command{Use: recordsName, Args: argCount(0, 0)})
	list := a.listRecords(&cobra.Command{Use: "list [RESOURCE]", Args: argCount(0, 1)})
	c.AddCommand(list, a.showRecord(), a.retryRecords(), a.dropRecords(), a.showAggregator(), a.forgetSource(),
		a.resolveAggregator())
	return c
}

// filterFlags adds the flags that select records by type and resource.
func filterFlags(c *cobra.Command, f *client.RecordFilter, note string) {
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
	var filter client.RecordFilter
	c.Flags().StringVar(&filter.State, "state", "", "only records in this `STATE`: "+strings.Join(recordStates, ", "))
	c.RegisterFlagCompletionFunc("state", cobra.FixedCompletions(recordStates, cobra.ShellCompDirectiveNoFileComp))
	failing := c.Flags().Bool("failing", false, "only records that have failed, and will be tried again")
	filterFlags(c, &filter, "")
	limit := c.Flags().Int("limit", client.DefaultRecordCount, "list at most `NUMBER` records; 0 lists all")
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
		case len(args) > 0 && (*failing || filter != client.RecordFilter{}):
			return usageError{errors.New("use either RESOURCE, or --state, --failing, --type and --prefix")}
		}

		most := min(cmp.Or(*limit, client.AllRecords), client.AllRecords-1)
		filter.Count = most + 1 // one more shows whether the list is cut
		// A node applies the count before it hides the records whose keys the user may not access, so a restricted user
		// could get too few. If the user may not run Stats, assume that it is restricted, and fetch all records.
		if _, err := a.client.Admin().Stats(ctx); redis.HasErrorPrefix(err, "NOPERM") {
			filter.Count = client.AllRecords
		}
		list, err := inDatabases(ctx, a, func(db client.Admin) ([]client.RecordInfo, error) {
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
			slices.SortFunc(list, client.CompareRecords)
		}
		err = a.printRecords(list[:min(most, len(list))])
		if len(list) > most {
			a.notify("phononctl: the list is cut after %s; --limit 0 lists all", plural(most, "record"))
		}
		return err
	})
	return c
}

// recordsOf lists a resource's records. A database that uses the name for other data has none.
func recordsOf(ctx context.Context, db client.Admin, resource string, count int) ([]client.RecordInfo, error) {
	list, err := db.ResourceRecords(ctx, resource, count)
	if holdsOtherData(err) {
		return []client.RecordInfo{}, nil
	}
	return list, err
}

func (a *app) printRecords(list []client.RecordInfo) error {
	var rows [][]string
	for _, r := range list {
		if r.Type == client.RecordTypeAggregator && r.State == client.RecordDead {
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
		return "-- " + shellQuote(resource)
	}
	return shellQuote(resource)
}

// findRecord reads the record that the arguments RESOURCE [GENERATION] name: see [find]. Without a generation, that
// is the resource's first record, for which the others wait.
func (a *app) findRecord(ctx context.Context, args []string) (r client.RecordInfo, err error) {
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

	r, found, err := find(ctx, a, resource, func(db client.Admin) (r client.RecordInfo, found bool, err error) {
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

// shownPayloadBytes is how much of a payload a table shows.
const shownPayloadBytes = 4096

func (a *app) showRecord() *cobra.Command {
	c := &cobra.Command{Use: "show RESOURCE [GENERATION]", Args: argCount(1, 2)}
	raw := c.Flags().Bool("payload", false, "write only the payload: unchanged, or with escapes on a terminal")
	a.db.flag(c.Flags(), findsDatabase)
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		if *raw && a.out.json {
			return usageError{errors.New("use only one of --payload and -o json")}
		}
		r, err := a.findRecord(ctx, args)
		switch {
		case err != nil:
		case *raw && a.out.terminal:
			_, err = fmt.Fprintln(a.stdout, cli.Escape(string(r.Payload)))
		case *raw:
			_, err = a.stdout.Write(r.Payload)
		default:
			err = a.out.view(withPayload(r), nil, func() [][]string { return recordFields(r) })
			if len(r.Payload) > shownPayloadBytes && !a.out.json {
				a.notify("phononctl: the payload is cut after %d bytes; --payload writes all of it", shownPayloadBytes)
			}
		}
		return err
	})
	return c
}

// recordWithPayload is the JSON form of one record. A JSON string cannot hold arbitrary bytes, so a payload that is
// not UTF-8 is in Base64 instead.
type recordWithPayload struct {
	client.RecordInfo
	Text   *string `json:"payload,omitempty"`
	Base64 []byte  `json:"payload_base64,omitempty"`
}

func withPayload(r client.RecordInfo) recordWithPayload {
	if text := string(r.Payload); utf8.ValidString(text) {
		return recordWithPayload{RecordInfo: r, Text: &text}
	}
	return recordWithPayload{RecordInfo: r, Base64: r.Payload}
}

// recordFields returns the rows that describe one record. Its texts are escaped even in a pipe, which would
// otherwise get the same question mark for different bytes.
func recordFields(r client.RecordInfo) [][]string {
	rows := [][]string{
		{"resource", cli.Escape(r.Resource)},
		{"database", strconv.Itoa(r.DB)},
		{"generation", strconv.FormatUint(r.Generation, 10)},
		{"state", r.State},
		{"type", cli.Escape(r.Type)},
		{"age", cmp.Or(ago(r.AgeMs), "unknown")},
		{"modifications", strconv.FormatInt(r.TimesModified, 10)},
		{"attempts", strconv.FormatInt(r.Attempts, 10)},
		{"crashes", strconv.FormatInt(r.Crashes, 10)},
	}
	if r.Type == client.RecordTypeAggregator {
		rows = append(rows, []string{"rows", strconv.FormatInt(r.Rows, 10)})
	}
	switch r.State {
	case client.RecordBackoff:
		rows = append(rows, []string{"next attempt", "in " + ago(r.RetryMs)})
	case client.RecordExecuting:
		rows = append(rows, []string{"executor", cli.Escape(r.Executor)})
	}
	return append(rows,
		[]string{"error", cli.Escape(r.Error)},
		[]string{"size", plural(r.Bytes, "byte")},
		[]string{"payload", cli.Escape(string(r.Payload[:min(len(r.Payload), shownPayloadBytes)]))})
}

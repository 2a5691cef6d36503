package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

// mismatch is what "records resolve" acts on: an aggregator, or a resource whose record sqlguard has refused.
type mismatch struct {
	name       string
	db         int
	aggregator *admin.AggregatorInfo // nil for another resource
	failure    string                // the error of the oldest record, if that is a mismatch
}

func readMismatch(ctx context.Context, db admin.Admin, name string) (m mismatch, found bool, err error) {
	m = mismatch{name: name, db: db.DB()}
	info, isAggregator, err := readAggregator(ctx, db, name)
	if isAggregator {
		m.aggregator = &info
	} else if err != nil && !holdsOtherData(err) {
		return m, false, err
	}
	first, err := recordsOf(ctx, db, name, 1)
	if len(first) > 0 && first[0].Mismatch() {
		m.failure = first[0].Error
	}
	return m, err == nil && (isAggregator || m.failure != ""), err
}

// errors returns the cluster's errors. An aggregator without any can still be resolved, to rebuild its table.
func (m mismatch) errors() []string {
	list := []string{m.failure}
	if m.aggregator != nil {
		list = append(list, m.aggregator.Refusal)
	}
	return slices.DeleteFunc(slices.Compact(list), func(text string) bool { return text == "" })
}

// progressInError matches the generations and times in an error, which change while the databases stay the same.
var progressInError = regexp.MustCompile(`(generation|reached) \d+|\d{4}-\d\d-\d\dT[\d:]+Z`)

// cause identifies what a resolution would accept.
func (m mismatch) cause() string {
	cause := progressInError.ReplaceAllString(m.failure, "")
	if m.aggregator != nil {
		cause += "\n" + m.aggregator.RefusedDestination
	}
	return cause
}

// sourceAdvice returns what to do instead of a resolution if only a source is refused, and otherwise "".
func (m mismatch) sourceAdvice() string {
	if m.failure != "" || m.aggregator.RefusedSource == "" {
		return ""
	}
	source := m.aggregator.RefusedSource
	arguments := resourceArgument(m.name) + " " + resourceArgument(source)
	if strings.HasPrefix(m.name, "-") { // only the first -- ends the flags
		arguments = resourceArgument(m.name) + " " + cli.ShellQuote(source)
	}
	return fmt.Sprintf("Only the source %s is refused, not the database. Mend its reader, or, to count the source "+
		"from where that reader starts, run \"phononctl records forget --db %d %s\".", cli.Escape(source), m.db, arguments)
}

var recordsResolveHelp = topic{
	summary: "Resume storing after a mismatch with the database",
	about: "Workers stop storing if their database or table is not the one that the cluster knows: it was restored, " +
		"replaced, renamed, or written by another cluster or aggregator. Choose how to go on. Without a flag, this " +
		"shows the mismatch, and what each way costs.\n" +
		"NAME is an aggregator, or a resource whose record sqlguard has refused. Only an aggregator has --replay.\n" +
		"To rebuild a table from its sources, stop the storing workers, empty the table, delete the " +
		"aggregator's rows in phonond_aggregators, and use --replay.",
	examples: []string{
		"See the mismatch, and what each way costs", "phononctl records resolve views",
		"Count the sources again from where the database is", "phononctl records resolve views --replay",
		"Store the waiting rows, and do without what the database has lost", "phononctl records resolve views --accept",
	},
}

func (a *app) resolveMismatch() *cobra.Command {
	c := &cobra.Command{Use: "resolve NAME", Args: argCount(1, 1)}
	c.Annotations = map[string]string{mutatesAnnotation: "yes", checkAnnotation: recordsName}
	replay := c.Flags().Bool("replay", false, "drop the waiting rows, and count the sources again from the database's positions")
	accept := c.Flags().Bool("accept", false, "store what waits in the database as it is")
	yes := c.Flags().Bool("yes", false, "skip the confirmation prompt")
	a.db.flag(c.Flags(), "database `NUMBER` (default: the one with the mismatch)")
	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		if *replay && *accept {
			return usageError{errors.New("--replay and --accept exclude each other")}
		}
		if *yes && !*replay && !*accept { // a script must not take the list of costs for a resolution
			return usageError{errors.New("--yes needs --replay or --accept")}
		}
		var m mismatch
		err := a.withTimeout(ctx, func(ctx context.Context) (err error) {
			if m, err = a.findMismatch(ctx, args[0]); err == nil && *replay && len(m.errors()) == 0 {
				err = a.requireOnlyAggregator(ctx, m.name)
			}
			return err
		})
		switch {
		case err != nil:
			return err
		case *replay && m.aggregator == nil:
			return fmt.Errorf("%s is no aggregator, so it has no sources to replay: use --accept", cli.Escape(m.name))
		case *replay:
			return a.runResolve(ctx, m, "replay", m.costs().replay, *yes)
		case *accept && m.sourceAdvice() != "" && m.aggregator.Confirmed:
			return errors.New("nothing was changed, because --accept would not help. " + m.sourceAdvice())
		case *accept && len(m.errors()) == 0:
			return fmt.Errorf("nothing was changed, because %s has no mismatch, and the next database would go unchecked: "+
				"start a worker that stores it, and resolve what that reports", cli.Escape(m.name))
		case *accept:
			return a.runResolve(ctx, m, "accept", m.costs().accept, *yes)
		}
		return a.printResolutions(m)
	})
	c.ValidArgsFunction = a.completer(recordNames)
	return withHelp(c, recordsResolveHelp)
}

func (a *app) findMismatch(ctx context.Context, name string) (mismatch, error) {
	refused := func(m mismatch) bool { return len(m.errors()) > 0 }
	m, found, err := findPreferring(ctx, a, name, refused, func(db admin.Admin) (mismatch, bool, error) {
		return readMismatch(ctx, db, name)
	})
	if err == nil && !found {
		err = fmt.Errorf("there is no aggregator %s, and no record of that name with a mismatch", cli.Escape(name))
	}
	return m, err
}

// requireOnlyAggregator keeps an advised command that is repeated from dropping the rows of a healthy namesake.
func (a *app) requireOnlyAggregator(ctx context.Context, name string) error {
	if a.db.given {
		return nil
	}
	dbs, _ := admin.InAllDatabases(ctx, a.client.Admin(), func(db admin.Admin) (dbs []int, _ error) {
		if _, found, _ := readAggregator(ctx, db, name); found {
			dbs = []int{db.DB()}
		}
		return dbs, nil
	})
	if len(dbs) > 1 {
		return fmt.Errorf("%s is in the databases %v, and has no mismatch: choose one with --db", cli.Escape(name), dbs)
	}
	return nil
}

// printResolutions shows a mismatch, and says what each resolution would cost.
func (a *app) printResolutions(m mismatch) error {
	c := m.costs()
	result := m.result()
	result["mismatches"], result["both"], result["replay"], result["accept"] = m.errors(), c.both, c.replay, c.accept
	texts := []string{c.both, c.replay, c.accept, "Nothing has changed. To go on, add --replay or --accept."}
	if advice := m.sourceAdvice(); advice != "" {
		result["advice"] = advice
		texts = []string{advice}
	} else if m.aggregator == nil {
		texts = []string{c.accept, "Nothing has changed. To go on, add --accept."}
	}
	texts = slices.DeleteFunc(texts, func(text string) bool { return text == "" })
	return a.out.message(result, append(mapSlice(m.errors(), cli.Escape), texts...)...)
}

// result returns the fields that name m in JSON.
func (m mismatch) result() map[string]any {
	if m.aggregator == nil {
		return map[string]any{"resource": m.name, "db": m.db}
	}
	return map[string]any{"aggregator": m.name, "db": m.db, "refused_destination": m.aggregator.RefusedDestination}
}

// runResolve says what a resolution costs, and applies it, after a prompt unless confirmed is true. way is its flag.
func (a *app) runResolve(ctx context.Context, m mismatch, way, cost string, confirmed bool) error {
	for _, text := range append(mapSlice(m.errors(), cli.Escape), m.sourceAdvice(), m.costs().both, cost) {
		if text != "" {
			a.notify("%s", text)
		}
	}
	if !confirmed {
		if err := a.confirm("Type yes to " + way + ": "); err != nil {
			return err
		}
	}
	return a.withTimeout(ctx, func(ctx context.Context) error {
		next, err := m.resolve(ctx, a.client.Admin().In(m.db), way == "replay")
		if err != nil {
			return err
		}
		result := m.result()
		result["resolution"] = way
		return a.out.message(result, fmt.Sprintf("Resolved %s in database %d. %s", cli.Escape(m.name), m.db, next))
	})
}

// resolve applies a resolution, and says what happens afterwards.
func (m mismatch) resolve(ctx context.Context, db admin.Admin, replay bool) (next string, err error) {
	// The cluster accepts the database that it has refused last, which may have changed during the prompt.
	now, _, err := readMismatch(ctx, db, m.name)
	if err != nil {
		return "", err
	}
	if now.cause() != m.cause() {
		return "", errors.New("the mismatch has changed meanwhile, so nothing was changed: stop any worker that uses a " +
			"wrong database or table, and run the command again")
	}
	if m.aggregator == nil {
		if _, err = db.AcceptGuardTable(ctx, m.name); errors.Is(err, redis.Nil) {
			err = fmt.Errorf("the record of %s no longer has a mismatch, so nothing was changed", cli.Escape(m.name))
		}
		return "A worker stores the waiting record. Those of other resources follow at their next attempt.", err
	}

	if replay {
		return "A storing worker reads the positions from the database. Running readers are then told to resume from " +
			"there; run finished ones again.", db.ReplayAggregator(ctx, m.name)
	}
	return "A storing worker stores the waiting rows.", db.AcceptAggregator(ctx, m.name)
}

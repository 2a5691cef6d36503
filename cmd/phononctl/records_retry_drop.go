package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

// recordChange is what "records retry" and "records drop" do to one record, or to a list of dead letters.
type recordChange struct {
	one func(ctx context.Context, r admin.RecordInfo) error
	all func(ctx context.Context, dead []admin.RecordInfo) error
	// narrow, unless nil, removes the dead letters that --all must not change.
	narrow func(dead []admin.RecordInfo) []admin.RecordInfo
}

// changeRecords builds a command that finds the records that its arguments and flags select, and applies change.
func (a *app) changeRecords(verb string, change recordChange) *cobra.Command {
	c := &cobra.Command{Use: verb + " RESOURCE GENERATION", Args: argCount(0, 2)}
	c.Annotations = map[string]string{mutatesAnnotation: "yes", checkAnnotation: recordsName}
	filter := admin.RecordFilter{State: admin.RecordDead, Count: admin.AllRecords}
	all := c.Flags().Bool("all", false, verb+" all dead letters instead of one record")
	filterFlags(c, &filter, "with --all: ")
	dry := c.Flags().Bool("dry-run", false, "only list the records")
	a.db.flag(c.Flags(), "only this database `NUMBER` (default: the one that has the record; with --all, all)")

	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		namesOne := len(args) >= 2 && filter.Type == "" && filter.Prefix == ""
		switch err := checkFilter(c); {
		case err != nil:
			return err
		case *all && len(args) > 0, !*all && !namesOne:
			return usageError{errors.New("name either RESOURCE and GENERATION, or --all with optional --type and --prefix")}
		}

		// The dead letters are listed only once, so the command ends even if they die again.
		list := make([]admin.RecordInfo, 1)
		err := a.withTimeout(ctx, func(ctx context.Context) (err error) {
			if *all {
				list, err = inDatabases(ctx, a, func(db admin.Admin) ([]admin.RecordInfo, error) {
					return db.Records(ctx, filter)
				})
			} else {
				list[0], err = a.findRecord(ctx, args)
			}
			return err
		})
		if *all && change.narrow != nil {
			list = change.narrow(list)
		}
		switch {
		case err != nil:
			return err
		case *dry:
			return a.printRecords(list)
		case *all:
			return change.all(ctx, list)
		}
		return change.one(ctx, list[0])
	})
	return c
}

// retryCaveat is the risk of retrying a dead letter. It gets a new generation, so a database that skips the generations
// that it has already stored cannot recognize it as a duplicate.
const retryCaveat = "A retried dead letter is stored after newer records, " +
	"and twice if one of its failed attempts has committed, as after a timeout or a crash. Check your database first. " +
	"sqlguard notices such a commit, unless the record is already \"possibly stored\", or a recovery, a restore or a " +
	"worker of 0.7.0 has come between."

var recordsRetryHelp = topic{
	summary: "Retry a record, or all dead letters",
	about: "Have a worker execute a record as soon as possible. A dead letter is queued again with a new " +
		"generation, a backoff ends, and an open record ends its generation.\n" +
		retryCaveat + "\n" +
		"--all retries each dead letter once, except those whose error starts with \"possibly stored\". It does not " +
		"wait for the workers.",
	usage: []string{"records retry RESOURCE GENERATION", "records retry --all [--type NAME] [--prefix TEXT]"},
	examples: []string{
		"Retry one record", "phononctl records retry Views.home 1766199761000042",
		"Retry the dead letters of one collection", "phononctl records retry --all --prefix Views.",
	},
}

func (a *app) retryRecords() *cobra.Command {
	var yes bool
	confirm := func(list ...admin.RecordInfo) error {
		if yes || !slices.ContainsFunc(list, func(r admin.RecordInfo) bool { return r.State == admin.RecordDead }) {
			return nil
		}
		return a.caution(retryCaveat, "Type yes to retry: ")
	}
	c := a.changeRecords("retry", recordChange{
		one: func(ctx context.Context, r admin.RecordInfo) error {
			if r.PossiblyStored() {
				a.notify("The guard has reached %s, so your database probably has it, or a part of it.", describeRecord(r))
			}
			if err := confirm(r); err != nil {
				return err
			}
			return a.retryRecord(ctx, r)
		},
		narrow: a.withoutPossiblyStored,
		all: func(ctx context.Context, dead []admin.RecordInfo) error {
			if err := confirm(dead...); err != nil {
				return err
			}
			return a.changeDeadLetters(ctx, dead, "retried", admin.Admin.RetryRecords)
		},
	})
	c.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	c.ValidArgsFunction = a.completer(recordNames, generations)
	return withHelp(c, recordsRetryHelp)
}

// withoutPossiblyStored removes the dead letters that a retry may well store twice, and says so.
func (a *app) withoutPossiblyStored(dead []admin.RecordInfo) []admin.RecordInfo {
	total := len(dead)
	dead = slices.DeleteFunc(dead, admin.RecordInfo.PossiblyStored)
	if len(dead) < total {
		a.notify(`phononctl: skipping %s marked "possibly stored", which "phononctl records --state dead" lists. `+
			`Retry each that your database lacks with "phononctl records retry RESOURCE GENERATION", and drop the others`,
			plural(total-len(dead), "dead letter"))
	}
	return dead
}

var recordsDropHelp = topic{
	summary: "Delete a record without storing it",
	about: "Delete a record without storing it: the updates that were merged into it are lost. A record " +
		"cannot be dropped while a worker executes it.",
	usage: []string{"records drop RESOURCE GENERATION", "records drop --all [--type NAME] [--prefix TEXT]"},
	examples: []string{
		"Drop one record", "phononctl records drop Views.home 1766199761000042",
		"See which dead letters would be dropped", "phononctl records drop --all --type shop.Views --dry-run",
	},
}

func (a *app) dropRecords() *cobra.Command {
	var yes bool
	confirm := func(what string) error {
		if yes {
			return nil
		}
		a.notify("%s", what)
		return a.confirm("Type yes to drop: ")
	}
	c := a.changeRecords("drop", recordChange{
		one: func(ctx context.Context, r admin.RecordInfo) error {
			if r.State == admin.RecordExecuting {
				return fmt.Errorf(
					"a worker is executing %s: wait for the attempt to end, or close the worker's session",
					describeRecord(r))
			}
			what := fmt.Sprintf("Dropping %s (%s, %s) loses all updates that were merged into it.",
				describeRecord(r), r.State, plural(r.Bytes, "byte"))
			if err := confirm(what); err != nil {
				return err
			}
			return a.dropRecord(ctx, r)
		},
		all: func(ctx context.Context, dead []admin.RecordInfo) error {
			if len(dead) > 0 {
				what := "Dropping " + plural(len(dead), "dead letter") + " loses all their updates. --dry-run lists them."
				if err := confirm(what); err != nil {
					return err
				}
			}
			return a.changeDeadLetters(ctx, dead, "dropped", admin.Admin.DropRecords)
		},
	})
	c.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	c.ValidArgsFunction = a.completer(recordNames, generations)
	return withHelp(c, recordsDropHelp)
}

// describeRecord names a record in a sentence, on one line.
func describeRecord(r admin.RecordInfo) string {
	return fmt.Sprintf("generation %d of %s", r.Generation, cli.Escape(r.Resource))
}

func errGone(r admin.RecordInfo) error {
	return fmt.Errorf("%s has just been stored, retried or dropped", describeRecord(r))
}

// changedRecord is the JSON result of a change to one record.
type changedRecord struct {
	Resource   string `json:"resource"`
	DB         int    `json:"db"`
	Generation uint64 `json:"generation"` // after the change
	Result     string `json:"result"`     // retried, dropped or unchanged
}

func (a *app) retryRecord(ctx context.Context, r admin.RecordInfo) error {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	generation, err := a.client.Admin().In(r.DB).RetryRecord(ctx, r.Resource, r.Generation)
	switch {
	case errors.Is(err, redis.Nil):
		return errGone(r)
	case err != nil:
		return err
	}

	result := "retried"
	text := "Ended the backoff of " + describeRecord(r) + "."
	switch {
	case r.Type == admin.RecordTypeAggregator && r.State == admin.RecordDead:
		text = fmt.Sprintf("Added the row %s to generation %d of %s.",
			cli.Escape(r.Key), generation, cli.Escape(r.Resource))
	case generation != r.Generation:
		text = fmt.Sprintf("Queued %s again, as generation %d.", describeRecord(r), generation)
	case r.State == admin.RecordOpen:
		text = "Ended " + describeRecord(r) + ", so that a worker stores it."
	case r.State != admin.RecordBackoff:
		result = "unchanged"
		text = fmt.Sprintf("Nothing to do: %s is already %s.", describeRecord(r), r.State)
	}
	return a.out.message(changedRecord{Resource: r.Resource, DB: r.DB, Generation: generation, Result: result}, text)
}

func (a *app) dropRecord(ctx context.Context, r admin.RecordInfo) error {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	dropped, err := a.client.Admin().In(r.DB).DropRecord(ctx, r.Resource, r.Generation)
	switch {
	case err != nil:
		return err
	case !dropped:
		return errGone(r)
	}
	result := changedRecord{Resource: r.Resource, DB: r.DB, Generation: r.Generation, Result: "dropped"}
	return a.out.message(result, "Dropped "+describeRecord(r)+".")
}

// changeBatch is how many records share a pipeline, and one --timeout.
const changeBatch = 500

// changeDeadLetters applies change to each dead letter once, and prints how many it has changed. A record that the
// cluster rejects does not stop the others. done is the past participle of the change.
func (a *app) changeDeadLetters(
	ctx context.Context, dead []admin.RecordInfo, done string,
	change func(admin.Admin, context.Context, []admin.RecordInfo) []error,
) error {
	// Retries keep the order of a resource's generations.
	slices.SortFunc(dead, func(x, y admin.RecordInfo) int {
		return cmp.Or(cmp.Compare(x.DB, y.DB), cmp.Compare(x.Generation, y.Generation))
	})

	var changed, gone int
	var failure error
	rest := dead
	stop := false
	for len(rest) > 0 && !stop {
		batch := rest[:min(len(rest), changeBatch)]
		if other := slices.IndexFunc(batch, func(r admin.RecordInfo) bool { return r.DB != batch[0].DB }); other > 0 {
			batch = batch[:other]
		}
		rest = rest[len(batch):]

		ctx, cancel := context.WithTimeout(ctx, a.timeout)
		errs := change(a.client.Admin().In(batch[0].DB), ctx, batch)
		cancel()
		for i, err := range errs {
			switch {
			case err == nil:
				changed++
			case errors.Is(err, redis.Nil):
				gone++
			case !stop:
				// If the cluster is unavailable, each further batch would only wait for its timeout.
				stop = isUnavailable(err)
				if stop || failure == nil {
					failure = fmt.Errorf("%s: %w", describeRecord(batch[i]), err)
				}
			}
		}
	}

	failed := len(dead) - changed - gone
	text := fmt.Sprintf("%d of %s %s.", changed, plural(len(dead), "dead letter"), done)
	switch {
	case len(dead) == 0:
		text = "No dead letters match."
	case gone > 0:
		text += fmt.Sprintf(" Another client has retried or dropped %d.", gone)
	}
	counts := map[string]int{done: changed, "gone": gone, "failed": failed}
	if err := a.out.message(counts, text); err != nil || failed == 0 {
		return err
	}
	// The cause is not wrapped: the advice for a single command, such as "nothing was done", would be wrong.
	text = fmt.Sprintf("%s may be left; it is safe to run the command again. The cause for %v",
		plural(failed, "dead letter"), failure)
	if changed > 0 {
		return partly("%s", text)
	}
	return errors.New(text)
}

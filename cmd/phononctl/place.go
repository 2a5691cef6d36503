package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/input"
)

// placeFlags holds the mutually exclusive flags of place.
type placeFlags struct {
	byDefault                   string
	list, pause, resume, cancel bool
}

var placeHelp = topic{
	summary: "Choose the region of a key prefix",
	about: "Choose the region of the keys that start with PREFIX, and migrate them there. spread distributes " +
		"them over all regions, and default removes the rule.\n" +
		"everywhere lets every region serve reads of the keys, and home undoes that.",
	usage: []string{
		"place PREFIX REGION|spread|default|everywhere|home",
		"place --default primary|spread",
		"place --rate SIZE|unlimited",
		"place --list|--pause|--resume|--cancel",
	},
	examples: []string{
		"Store keys that start with eu: in Europe", "phononctl place eu: eu-west-1",
		"Serve reads of these keys in every region", "phononctl place config: everywhere",
		"Leave room for other traffic between the regions", "phononctl place --rate 10mb",
		"Follow the migration", "phononctl place --list",
	},
}

func (a *app) place() *cobra.Command {
	var p placeFlags
	var rate string
	m := &placementChange{a: a, announce: true}
	c := &cobra.Command{
		Use:         "place PREFIX REGION|spread|default|everywhere|home",
		Args:        argCount(0, 2),
		Annotations: mutating,
	}
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		limited := c.Flags().Changed("rate")
		limit, ok := input.Rate(rate)
		if limited && !ok {
			return usageError{fmt.Errorf("--rate %q is neither a size per second, such as 10mb, nor unlimited", rate)}
		}
		if limited {
			m.prepare = func() error { return a.setRate(ctx, limit) }
		}

		// Comparing p with a literal checks that none of its other flags is set. An empty case is an invalid
		// combination, and leads to the usage error below.
		switch {
		case len(args) == 2 && p == (placeFlags{}):
			did := fmt.Sprintf("Migrating keys that start with %q. \"phononctl place --list\" shows the progress.", args[0])
			switch strings.ToLower(args[1]) {
			case "everywhere":
				did = fmt.Sprintf("In a few seconds, every region will serve reads of keys that start with %q.", args[0])
			case "home":
				did = fmt.Sprintf("Keys that start with %q are read only from their home region.", args[0])
			}
			result := changeResult{Prefix: args[0], Region: args[1]}
			return m.do(ctx, result, did, "PHONON.PLACE", "PREFIX", args[0], args[1])
		case len(args) > 0:
		case p == (placeFlags{byDefault: p.byDefault}) && p.byDefault != "":
			did := "Migrating keys without a rule. \"phononctl place --list\" shows the progress."
			return m.do(ctx, changeResult{Region: p.byDefault}, did, "PHONON.PLACE", "DEFAULT", p.byDefault)
		case p == placeFlags{cancel: true}:
			m.announce = false
			did := "The migration is cancelled, and its keys are moving back. \"phononctl place --list\" shows the progress."
			return m.do(ctx, changeResult{}, did, "PHONON.PLACE", "CANCEL")
		case m.dry: // the remaining forms have no dry run
		case limited && p == placeFlags{}:
			return a.limitMigrations(ctx, limit)
		case limited: // the remaining forms do not take --rate
		case p == placeFlags{list: true}:
			return a.listPlaces(ctx)
		case p == placeFlags{pause: true}:
			return a.setPaused(ctx, "PHONON.PLACE", "PAUSE",
				"Migration is paused until you run \"phononctl place --resume\". Until then, commands that combine moved and unmoved keys fail.")
		case p == placeFlags{resume: true}:
			return a.setPaused(ctx, "PHONON.PLACE", "RESUME",
				"Migration is resumed; \"phononctl place --list\" shows the progress.")
		}
		return usageError{errors.New("usage: phononctl place PREFIX REGION|spread|default|everywhere|home, " +
			"or one of --default, --rate, --list, --pause, --resume and --cancel")}
	})

	fs := c.Flags()
	fs.StringVar(&p.byDefault, "default", "", "placement of keys without a rule: `primary|spread`")
	fs.StringVar(&rate, "rate", "", "limit this and later migrations to a `size` per second, such as 10mb, or unlimited")
	fs.BoolVar(&p.list, "list", false, "list the placement rules and the migration progress")
	fs.BoolVar(&p.pause, "pause", false, "pause key migration")
	fs.BoolVar(&p.resume, "resume", false, "resume key migration")
	fs.BoolVar(&p.cancel, "cancel", false, "cancel the current migration and move its keys back")
	fs.BoolVar(&m.dry, "dry-run", false, "only validate the migration and show its effect on multi-key commands")
	c.ValidArgsFunction = a.completer(placedPrefixes, places)
	return withHelp(c, placeHelp)
}

// limitMigrations sets the rate limit, and prints it.
func (a *app) limitMigrations(ctx context.Context, rate int64) error {
	if err := a.setRate(ctx, rate); err != nil {
		return err
	}
	return a.out.message(map[string]int64{"rate_limit": rate}, "Migrations are "+describeRate(rate)+".")
}

func (a *app) setRate(ctx context.Context, rate int64) error {
	_, err := a.client.Do(ctx, "PHONON.PLACE", "RATE", rate)
	return err
}

func describeRate(limit int64) string {
	if limit == 0 {
		return "not limited"
	}
	return "limited to " + size(limit) + "/s"
}

var placesTable = table{
	{name: "PREFIX"},
	{name: "REGION"},
}

func (a *app) listPlaces(ctx context.Context) error {
	places, err := a.client.Admin().Places(ctx)
	if err != nil {
		return err
	}
	return a.out.view(places, placesTable, func() (rows [][]string) {
		rows = mapSlice(places.Rules, func(r admin.Place) []string { return []string{r.Prefix, r.Region} })
		if places.MovedPercent < 100 {
			rows = append(rows, []string{moveProgress(places)})
		}
		if places.RateLimit > 0 {
			rows = append(rows, []string{"migrations are " + describeRate(places.RateLimit)})
		}
		return rows
	})
}

// moveProgress describes the progress of the current migration.
func moveProgress(p admin.Places) string {
	text := fmt.Sprintf("%d %% have moved", p.MovedPercent)
	switch {
	case len(p.Unreachable) > 0:
		text = "progress unknown: no reply from group " + strings.Join(p.Unreachable, ", ")
	case p.Cancelled:
		text += " back"
	}
	if p.SecondsLeft > 0 {
		text += fmt.Sprintf("; %s left at %s/s, about %v",
			size(p.BytesLeft), size(p.BytesPerSecond), time.Duration(p.SecondsLeft)*time.Second)
	}
	if p.Cancelled {
		text = "the migration is cancelled; " + text
	}
	if p.Paused {
		text += "; paused until phononctl place --resume"
	}
	return text
}

// setPaused sends the subcommand verb, PAUSE or RESUME, of a command, and prints done.
func (a *app) setPaused(ctx context.Context, command, verb, done string) error {
	if _, err := a.client.Do(ctx, command, verb); err != nil {
		return err
	}
	return a.out.message(map[string]bool{"paused": strings.EqualFold(verb, "PAUSE")}, done)
}

func placedPrefixes(ctx context.Context, a *app, _ []string, _ string) []string {
	placed, _ := a.client.Admin().Places(ctx)
	return mapSlice(placed.Rules, func(r admin.Place) string { return r.Prefix })
}

func places(ctx context.Context, a *app, before []string, typed string) []string {
	return append(regionNames(ctx, a, before, typed), "spread", "default", "everywhere", "home")
}

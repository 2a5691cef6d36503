package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"phonond/client"
)

// placeFlags are the flags of place. At most one of them, besides dry, may be given.
type placeFlags struct {
	byDefault                   string
	list, pause, resume, cancel bool
}

func (a *app) place() *cobra.Command {
	var p placeFlags
	m := &placementChange{a: a}
	m.announce = true
	c := &cobra.Command{
		Use: "place PREFIX REGION|spread|default|everywhere|home", Short: "choose where the keys with a prefix live, and whether every region reads them", Args: argCount(0, 2), Annotations: mutating,
		Example: "  phononctl place eu: eu-west-1        keys that begin with eu: live in Europe\n" +
			"  phononctl place eu: default          they live where the keys without a rule do\n" +
			"  phononctl place config: everywhere   every region reads them without asking another one\n" +
			"  phononctl place config: home         only their own region does\n" +
			"  phononctl place --default spread     the keys without a rule live in all regions\n" +
			"  phononctl place --cancel             the keys of the present move go back",
	}
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		switch {
		case len(args) == 2 && p == (placeFlags{}):
			did := fmt.Sprintf("The keys that begin with %q move. \"phononctl place --list\" says how far they are.", args[0])
			switch strings.ToLower(args[1]) {
			case "everywhere":
				did = fmt.Sprintf("In some seconds, the keys that begin with %q are read in every region.", args[0])
			case "home":
				did = fmt.Sprintf("The keys that begin with %q are only read in their own region.", args[0])
			}
			return m.do(ctx, changeResult{Prefix: args[0], Region: args[1]}, did, "PHONON.PLACE", "PREFIX", args[0], args[1])
		case len(args) > 0:
		case p == (placeFlags{byDefault: p.byDefault}) && p.byDefault != "":
			return m.do(ctx, changeResult{Region: p.byDefault}, "The keys without a rule move. \"phononctl place --list\" says how far they are.", "PHONON.PLACE", "DEFAULT", p.byDefault)
		case p == placeFlags{cancel: true}:
			m.announce = false
			return m.do(ctx, changeResult{}, "The move is cancelled. \"phononctl place --list\" says how far the keys are on their way back.", "PHONON.PLACE", "CANCEL")
		case m.dry:
		case p == placeFlags{list: true}:
			return a.listPlaces(ctx)
		case p == placeFlags{pause: true}:
			return a.setPaused(ctx, "PHONON.PLACE", "PAUSE", "No key moves until you type \"phononctl place --resume\". Until then, commands that need moved keys together with others fail.")
		case p == placeFlags{resume: true}:
			return a.setPaused(ctx, "PHONON.PLACE", "RESUME", "Keys move again; \"phononctl place --list\" says how far they are.")
		}
		return usageError{errors.New("usage: phononctl place PREFIX REGION|spread|default|everywhere|home, or one of --default, --list, --pause, --resume and --cancel")}
	})
	fs := c.Flags()
	fs.StringVar(&p.byDefault, "default", "", "where the keys without a rule live: `primary|spread`")
	fs.BoolVar(&p.list, "list", false, "list where keys live, and how far their move is")
	fs.BoolVar(&p.pause, "pause", false, "stop the moves of keys")
	fs.BoolVar(&p.resume, "resume", false, "go on with the moves of keys")
	fs.BoolVar(&p.cancel, "cancel", false, "stop the present move for good, and move its keys back")
	fs.BoolVar(&m.dry, "dry-run", false, "change nothing, only check a move, and say what it means for commands with several keys")
	return c
}

func (a *app) listPlaces(ctx context.Context) error {
	places, err := a.client.Admin().Places(ctx)
	if err != nil {
		return err
	}
	return a.out.view(places, []string{"PREFIX", "REGION"}, func() (rows [][]string) {
		for _, r := range places.Rules {
			rows = append(rows, []string{r.Prefix, r.Region})
		}
		if places.MovedPercent < 100 {
			rows = append(rows, []string{moveProgress(places)})
		}
		return rows
	})
}

// moveProgress says how far the present move is.
func moveProgress(p client.Places) string {
	text := fmt.Sprintf("%d %% have moved", p.MovedPercent)
	switch {
	case len(p.Unreachable) > 0:
		text = "progress unknown: no answer from group " + strings.Join(p.Unreachable, ", ")
	case p.Cancelled:
		text += " back"
	}
	if p.Cancelled {
		text = "the move is cancelled; " + text
	}
	if p.Paused {
		text += "; phononctl place --resume goes on"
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

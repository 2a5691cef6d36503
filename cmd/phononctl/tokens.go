package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
)

// inexactTokens is the first token that a float64 cannot tell from the next. A real token that is typed with one digit
// too many exceeds it, so the limit also catches that mistake.
const inexactTokens = 1 << 53

var tokensHelp = topic{
	summary: "Show the highest fencing token, or raise it",
	about: "Show the highest fencing token or generation that any reachable node knows.\n" +
		"A new cluster's tokens start at the wall time in microseconds. If it replaces one whose tokens were " +
		"higher, and no backup was restored, raise them with --above before clients connect. Otherwise your " +
		"databases reject its tokens and skip its generations.",
	examples: []string{
		"Show the highest token", "phononctl tokens",
		"Continue above the highest generation in your database", "phononctl tokens --above 2251799813685249",
	},
}

func (a *app) tokens() *cobra.Command {
	c := &cobra.Command{Use: "tokens", Args: argCount(0, 0)}
	c.Annotations = map[string]string{mutatesAnnotation: "yes", checkAnnotation: "tokens"}
	above := c.Flags().String("above", "",
		"first make all later tokens and generations larger than `NUMBER`; this cannot be undone")
	force := c.Flags().Bool("force", false, "with --above: accept a number of 2^53 or more")

	c.RunE = a.timed(func(ctx context.Context, _ []string) (err error) {
		var v struct {
			Highest uint64 `json:"highest"`
		}
		if c.Flags().Changed("above") {
			floor, invalid := strconv.ParseUint(*above, 10, 63)
			if invalid != nil {
				return usageError{fmt.Errorf("--above %q: want a token or generation, in decimal digits", *above)}
			}
			if floor >= inexactTokens && !*force {
				return usageError{fmt.Errorf(
					"--above %d: clients that hold tokens as floating-point numbers cannot tell tokens above 2^53 apart. "+
						"Check the number; if it is right, add --force", floor)}
			}
			v.Highest, err = a.client.Admin().RaiseTokens(ctx, floor)
			if isUnavailable(err) {
				// The cause is not wrapped: its advice would be wrong, since the highest token shows only one group.
				return fmt.Errorf(
					"some groups may have kept their lower tokens; repeat the command until it succeeds: %v", err)
			}
		} else {
			v.Highest, err = a.client.Admin().HighestToken(ctx)
		}
		if err != nil {
			return err
		}
		return a.out.view(v, nil, func() [][]string {
			return [][]string{{"highest token", strconv.FormatUint(v.Highest, 10)}}
		})
	})
	return withHelp(c, tokensHelp)
}

package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
)

func (a *app) tokens() *cobra.Command {
	c := &cobra.Command{Use: "tokens", Args: argCount(0, 0)}
	c.Annotations = map[string]string{mutatesAnnotation: "yes", checkAnnotation: "tokens"}
	above := c.Flags().String("above", "", "first make all later tokens and generations larger than `NUMBER`; this cannot be undone")
	c.RunE = a.timed(func(ctx context.Context, _ []string) (err error) {
		var v struct {
			Highest uint64 `json:"highest"`
		}
		if c.Flags().Changed("above") {
			floor, invalid := strconv.ParseUint(*above, 10, 63)
			if invalid != nil {
				return usageError{fmt.Errorf("--above %q: want a token or generation, in decimal digits", *above)}
			}
			v.Highest, err = a.client.Admin().RaiseTokens(ctx, floor)
		} else {
			v.Highest, err = a.client.Admin().HighestToken(ctx)
		}
		if err != nil {
			return err
		}
		return a.out.view(v, nil, func() [][]string { return [][]string{{"highest token", strconv.FormatUint(v.Highest, 10)}} })
	})
	return c
}

package main

import (
	"context"

	"github.com/spf13/cobra"
)

var exportHelp = topic{
	summary: "Copy keys to a Redis",
	about:   "Copy the keys and functions of the cluster to a Redis.",
	examples: []string{
		"Copy the keys that start with users:",
		"phononctl export --to redis://10.0.0.5:6379 --match 'users:*'",
	},
}

func (a *app) exportKeys() *cobra.Command {
	var m copyFlags
	c := &cobra.Command{Use: "export --to URL", Args: argCount(0, 0), Annotations: mutating}
	c.Flags().StringVar(&m.url, "to", "",
		"Redis `URL`: redis://[USER:PASSWORD@]HOST:PORT, or rediss:// for TLS; "+
			"the password may also be given in "+redisPassword)
	m.flags(c.Flags())
	c.RunE = a.untimed(func(ctx context.Context, _ []string) error { return a.copyKeys(ctx, "export", &m) })
	return withHelp(c, exportHelp)
}

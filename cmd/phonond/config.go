package main

import (
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"phonond/cluster"
	"phonond/cluster/config"
	"phonond/cmd/internal/cmdline"
)

const checkHelp = `Check a node's configuration, certificates and data directory, and report all
errors. It starts nothing. The exit code is 1 if the node would not start.

It reads the file, PHONOND_ variables and flags as "phonond server" would;
"phonond server --help" lists the flags.`

const checkExamples = `  # Check a file before you restart the node
  $ phonond config check --config /etc/phonond/phonond.yaml`

func configCommand(environ []string) *cobra.Command {
	check := &cobra.Command{
		Use:         "check --config FILE",
		Short:       "Report all errors in a configuration",
		Long:        checkHelp,
		Example:     checkExamples,
		Args:        onlyFlags,
		Annotations: map[string]string{cmdline.UsageCode: "1"}, // the node would not start with such a flag
	}
	flags := config.AddFlags(check.Flags())
	check.Flags().VisitAll(func(f *pflag.Flag) { f.Hidden = f.Name != "config" })
	check.RunE = func(c *cobra.Command, _ []string) error {
		if !flags.Report(environ, c.OutOrStdout(), c.ErrOrStderr(), cluster.CheckData) {
			return cmdline.ExitCode(1)
		}
		return nil
	}

	c := &cobra.Command{
		Use:     "config COMMAND",
		Short:   "Check a node's configuration",
		Long:    "Check a node's configuration.",
		Example: checkExamples,
		RunE: func(*cobra.Command, []string) error {
			return cmdline.UsageError{Err: errors.New(`want the command "check"`)}
		},
	}
	addGroup(c, "Commands", check)
	return c
}

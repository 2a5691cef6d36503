package provision

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"phonond/cmd/internal/cmdline"
)

// execute runs a command, and returns its exit code.
func execute(c *cobra.Command, args []string, out io.Writer) int {
	return cmdline.Execute(context.Background(), c, args, out, out)
}

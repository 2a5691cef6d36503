package proctest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

// ErrUsage is returned by a subcommand for invalid arguments.
var ErrUsage = errors.New("invalid arguments, see -help")

// Main runs a subcommand of the lab with a context that is cancelled by SIGINT or SIGTERM. It exits with status
// 2 after [ErrUsage], and with 1 after any other error.
func Main(name string, args []string, run func(ctx context.Context, args []string) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, args)
	stop()
	if err == nil || errors.Is(err, flag.ErrHelp) {
		return
	}
	fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
	if errors.Is(err, ErrUsage) {
		os.Exit(2)
	}
	os.Exit(1)
}

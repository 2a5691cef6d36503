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

// ErrUsage is returned by a program with wrong arguments.
var ErrUsage = errors.New("wrong arguments, see -help")

// Main is the main function of the programs in scripts/lab. It calls run with the arguments, and
// cancels its context on an interrupt. It exits with 1 after an error, with 2 after [ErrUsage].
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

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

// With builds phonond, unless o names another program, starts a cluster of it in a temporary directory, and calls use. An error
// includes the logs of the nodes.
func With(ctx context.Context, o Options, use func(*Cluster) error) (err error) {
	if o.Dir, err = os.MkdirTemp("", "phonond-"); err != nil {
		return err
	}
	defer os.RemoveAll(o.Dir)
	if o.Program == "" {
		if o.Program, err = Build(ctx, o.Dir); err != nil {
			return err
		}
	}
	c, err := New(o)
	if err != nil {
		return err
	}
	defer c.Close()
	if err = c.Start(ctx); err == nil {
		err = use(c)
	}
	if err != nil {
		return fmt.Errorf("%w\n%s", err, c.Logs())
	}
	return nil
}

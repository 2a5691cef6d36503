//go:build unix

// Package console opens every page of the web console in a real browser: on a healthy cluster, with one node down,
// without a quorum, and without permissions. The checks are in browser/check.mjs. With -cost, it measures the
// console's CPU time instead. "make console" runs it.
package console

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"time"

	"phonond/scripts/harness/proctest"
)

const (
	password      = "open sesame"
	guestPassword = "only looking"
)

// Run runs the subcommand "console" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("console", flag.ContinueOnError)
	pictures := fs.String("pictures", "", "`directory` for screenshots of all pages")
	readme := fs.String("readme", "", "write the README's screenshot to this `file`, and check nothing else")
	short := fs.Bool("short", false, "check each page at one window width only")
	warmup := fs.Duration("warmup", 0, "how long the cluster runs first, to fill its history")
	cost := fs.Bool("cost", false, "measure the CPU time of an open console, and of each page with 100,000 sessions and locks")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if *pictures != "" {
		if err := os.MkdirAll(*pictures, 0o755); err != nil {
			return err
		}
	}
	dir, err := os.MkdirTemp("", "phonond-console-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	mirror, err := proctest.StartRedis(ctx, dir)
	if err != nil {
		return err
	}
	defer mirror.Kill()
	options := proctest.Options{
		Regions:  []proctest.Region{{Name: "east", Nodes: 3}, {Name: "west", Nodes: 2}},
		Password: password,
		Flags:    []string{"--resp-password=" + password, "--cluster-name=production"},
		Config:   fmt.Sprintf("mirror:\n  west:\n    addresses: [%q]\n", mirror.Addr),
	}
	return proctest.With(ctx, options, func(c *proctest.Cluster) error {
		if *cost {
			return measure(ctx, c, *warmup)
		}
		stop, err := startWorkload(ctx, c.Nodes(), *readme == "")
		if err != nil {
			return err
		}
		defer stop()
		proctest.Sleep(ctx, *warmup)
		browse := func(stage string) error {
			cmd := exec.CommandContext(ctx, "node", "scripts/lab/e2e/console/browser/check.mjs", stage)
			cmd.Stdout = os.Stdout
			cmd.Stderr = os.Stderr
			cmd.Env = append(os.Environ(), "CONSOLE=http://"+c.Node("east-1").HTTP, "PASSWORD="+password, "GUEST="+guestPassword,
				"PICTURES="+*pictures, "README="+*readme, fmt.Sprintf("SHORT=%t", *short))
			if err := cmd.Run(); err != nil {
				return fmt.Errorf("browser checks failed in stage %s: %w", stage, err)
			}
			return nil
		}
		if *readme != "" {
			return browse("readme")
		}
		return checkStages(c, browse)
	})
}

func checkStages(c *proctest.Cluster, browse func(stage string) error) error {
	if err := checkPermissions(c.Node("east-1")); err != nil {
		return err
	}
	for _, stage := range []struct {
		name string
		kill []string
	}{{"healthy", nil}, {"degraded", []string{"west-2"}}, {"outage", []string{"east-2", "east-3", "west-1"}}} {
		for _, id := range stage.kill {
			if err := c.Kill(c.Node(id)); err != nil {
				return err
			}
		}
		began := time.Now()
		if err := browse(stage.name); err != nil {
			return err
		}
		fmt.Printf("%s: ok in %.0f s\n", stage.name, time.Since(began).Seconds())
	}
	return nil
}

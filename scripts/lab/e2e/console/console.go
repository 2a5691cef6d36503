//go:build unix

// Package console opens every page of the web console in a real browser, on a cluster with load, a stopped
// node, HTML in key names and a restricted user. The checks are in browser/check.mjs. "make console" runs it.
package console

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

const (
	password      = "open sesame"
	guestPassword = "only looking"
	// hostile is a client-supplied name that runs a script if the console fails to escape it.
	hostile = `<img src=x onerror="window.hostile=1"><script>window.hostile=1</script>`
)

// Run runs the subcommand "console" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("console", flag.ContinueOnError)
	pictures := fs.String("pictures", "", "`directory` for screenshots of all pages")
	short := fs.Bool("short", false, "check each page at one window width only")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if *pictures != "" {
		if err := os.MkdirAll(*pictures, 0o755); err != nil {
			return err
		}
	}
	options := proctest.Options{Regions: []proctest.Region{{Name: "east", Nodes: 3}, {Name: "west", Nodes: 2}}, Password: password, Flags: []string{"--resp-password=" + password}}
	return proctest.With(ctx, options, func(c *proctest.Cluster) error {
		ctx, stop := context.WithCancel(ctx)
		var working sync.WaitGroup
		defer working.Wait()
		defer stop()
		nodes := c.Nodes()
		if err := prepare(ctx, &working, nodes); err != nil {
			return err
		}
		if err := checkPermissions(nodes[0]); err != nil {
			return err
		}
		if err := c.Kill(nodes[len(nodes)-1]); err != nil {
			return err
		}
		cmd := exec.CommandContext(ctx, "node", "scripts/lab/e2e/console/browser/check.mjs")
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
		cmd.Env = append(os.Environ(), "CONSOLE=http://"+nodes[0].HTTP, "PASSWORD="+password, "GUEST="+guestPassword, "STOPPED="+nodes[len(nodes)-1].ID,
			"PICTURES="+*pictures, fmt.Sprintf("SHORT=%t", *short))
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("browser checks failed: %w", err)
		}
		return nil
	})
}

// prepare creates a restricted user, locks with holders and waiters, and clients that write until ctx is done.
func prepare(ctx context.Context, working *sync.WaitGroup, nodes []*proctest.Node) error {
	admin, err := nodes[0].Dial()
	if err != nil {
		return err
	}
	commands := [][]string{
		{"ACL", "SETUSER", "guest", "on", ">" + guestPassword, "~*", "+get", "+ping", "+phonon.status"},
		{"SET", hostile + ".lock", hostile, "PX", "600000"},
	}
	for i := range 3 {
		commands = append(commands, []string{"REF.ACQUIRE", "totals", fmt.Sprint("process-", i)}, []string{"REF.ACQUIRE", fmt.Sprint("other-", i), hostile})
	}
	for i := range 40 {
		commands = append(commands, []string{"LOCK.ACQUIRE", fmt.Sprint("job:", i), fmt.Sprint("worker-", i%7), "600000"})
	}
	if _, err := admin.MustPipe(commands); err != nil {
		return err
	}
	working.Go(func() { <-ctx.Done(); admin.Close() })
	for i := range 5 { // the lock job:1 gets the most waiters
		if err := wait(ctx, working, nodes[i%3], fmt.Sprint("job:", min(i, 1)), fmt.Sprint("waiter-", i)); err != nil {
			return err
		}
	}
	for i := range 4 {
		conn, err := nodes[i%3].Dial()
		if err != nil {
			return err
		}
		working.Go(func() {
			defer conn.Close()
			for ctx.Err() == nil {
				if _, err := conn.Do("INCR", fmt.Sprint("count:", i)); err != nil {
					return
				}
				time.Sleep(5 * time.Millisecond) // leave CPU time for the browser
			}
		})
	}
	return nil
}

// wait queues a client for a lock until ctx is done.
func wait(ctx context.Context, working *sync.WaitGroup, node *proctest.Node, key, owner string) error {
	conn, err := node.Dial()
	if err != nil {
		return err
	}
	if err := conn.Send("LOCK.ACQUIRE", key, owner, "600000", "WAIT", "0"); err != nil {
		return err
	}
	working.Go(func() {
		defer conn.Close()
		if v, err := conn.Wait(ctx); err == nil && v.Kind == resp.Nil && ctx.Err() == nil {
			fmt.Fprintln(os.Stderr, errors.New("LOCK.ACQUIRE with WAIT 0 timed out"))
		}
	})
	return nil
}

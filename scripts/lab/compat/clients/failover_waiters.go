package clients

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"phonond/scripts/harness/proctest"
)

const waitersSuite = "failover with node-redisson"

// wakeWaiters checks that no kill of the leader strands the waiters of a lock library that sleeps until a message
// comes. The same node leads before each kill, so the library's connections to the other two never break.
func wakeWaiters(ctx context.Context, r *report) error {
	return withTestbed(ctx, r, sentinelMode, false, func(t *testbed) error {
		doomed, err := t.leader(ctx)
		if err != nil {
			return err
		}
		if err := doomed.AwaitLatestFeatures(ctx); err != nil {
			return err
		}
		args := append([]string{filepath.Join(r.programs, "node/redissonfailover.mjs")}, proctest.Addrs(t.Others(doomed))...)
		cmd := exec.CommandContext(ctx, "node", args...)
		cmd.Env = append(os.Environ(), "REDIS_PASSWORD="+t.secrets.Password)
		in, err := cmd.StdinPipe()
		if err != nil {
			return err
		}
		confirm := func(err error) error {
			if err == nil {
				_, err = fmt.Fprintln(in, "done")
			}
			return err
		}
		return r.follow(ctx, cmd, map[string]func() error{
			"prepare": func() error { return confirm(t.reinstate(ctx, doomed)) },
			"kill":    func() error { return confirm(doomed.Kill()) },
		})
	})
}

// reinstate makes a killed leader lead again. It leaves a running one alone.
func (t *testbed) reinstate(ctx context.Context, n *proctest.Node) error {
	if n.Running() {
		return nil
	}
	if err := t.restart(ctx, n); err != nil {
		return err
	}
	return n.TakeLeadership(ctx, first)
}

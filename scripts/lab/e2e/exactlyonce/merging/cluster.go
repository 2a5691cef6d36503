//go:build unix

package merging

import (
	"context"
	"errors"
	"sync"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// cluster is the cluster that all experiments share.
type cluster struct {
	*proctest.Cluster

	mu        sync.Mutex
	down      string // the address of the node that was killed, until it is ready again
	errs      []error
	restoring sync.WaitGroup
}

// killLeader kills the leader, unless a node is still down, and returns the address of the node that is down.
// The node restarts in the background once a new leader is elected.
func (c *cluster) killLeader(ctx context.Context) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.down != "" {
		return c.down, nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), proctest.Timeout)
	leader, err := c.Nodes()[0].Leader(ctx, rig.Region, nil)
	if err == nil {
		err = leader.Kill()
	}
	if err != nil {
		cancel()
		return "", err
	}
	c.down = leader.Addr()
	c.restoring.Go(func() {
		defer cancel()
		_, err := c.Others(leader)[0].Leader(ctx, rig.Region, leader)
		if err == nil {
			err = c.Start(ctx)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.down = ""
		c.errs = append(c.errs, err)
	})
	return c.down, nil
}

// awaitRestored waits until all nodes are running. No experiment may be in progress.
func (c *cluster) awaitRestored() error {
	c.restoring.Wait()
	return errors.Join(c.errs...)
}

//go:build unix

package exactlyonce

import (
	"context"
	"errors"
	"strings"
	"sync"

	"phonond/scripts/harness/proctest"
)

// region is the only region, and the name of the group that has the records.
const region = "lab"

// cluster is the cluster that all experiments share.
type cluster struct {
	*proctest.Cluster

	mu        sync.Mutex
	down      string // the address of the node that was killed, until it is ready again
	errs      []error
	restoring sync.WaitGroup
}

// AwaitFeatures waits until a new cluster has enabled all its features, so that clients do not switch protocols
// during a test.
func AwaitFeatures(ctx context.Context, node string) error {
	return proctest.Within(ctx, proctest.Timeout, func() error {
		reply, err := proctest.Call(node, "REF.MERGE", "probe", "probe", "", "")
		if strings.HasPrefix(reply.Str, "ERR unknown command") {
			return nil
		}
		return err
	})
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
	leader, err := c.Nodes()[0].Leader(ctx, region, nil)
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
		_, err := c.Others(leader)[0].Leader(ctx, region, leader)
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

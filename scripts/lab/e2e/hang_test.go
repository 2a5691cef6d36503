package e2e

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/admin"
	"phonond/scripts/harness/proctest"
)

// hangLimit is how long a hung node may delay a release or the next grant, on an idle machine.
const hangLimit = 5 * time.Second

// TestClientsFailOverFromHungNode checks that clients of a node stopped by SIGSTOP acquire locks, release them
// and close their sessions as quickly as if the node had crashed.
func TestClientsFailOverFromHungNode(t *testing.T) {
	t.Parallel()
	c := startRegions(t, []proctest.Region{{Name: "east", Nodes: 3}})
	hung := c.Nodes()[0]
	holder, admin := processAt(t, c, c.Nodes()[1])
	waiter, _ := processAt(t, c, hung)
	for _, leads := range []bool{false, true} {
		lead := c.Nodes()[2]
		if leads {
			lead = hung
		}
		must(t, lead.TakeLeadership(within(t, timeout), "east"))
		held, err := holder.Lock(t.Context(), "k", client.LockOptions{})
		must(t, err)
		other, err := waiter.Lock(t.Context(), "other", client.LockOptions{})
		must(t, err)
		got := make(chan *client.Lock, 1)
		go func() {
			l, err := waiter.Lock(t.Context(), "k", client.LockOptions{})
			if err != nil {
				t.Error(err)
			}
			got <- l
		}()
		must(t, proctest.Until(within(t, timeout), func() error {
			info, err := admin.Lock(t.Context(), "k")
			if err == nil && len(info.Queue) != 1 {
				err = errors.New("the lock has no waiter yet")
			}
			return err
		}))

		must(t, hung.Signal(syscall.SIGSTOP))
		slowdown, began := proctest.NewSlowdown(c.Others(hung)...), time.Now()
		must(t, held.Unlock(t.Context()))
		next := <-got
		t.Logf("hung node leads: %v: lock granted to the waiter after %v", leads, time.Since(began))
		if took := time.Since(began); took > slowdown.Stretch(hangLimit) {
			t.Errorf("hung node leads: %v: the waiter got the lock only after %v", leads, took)
		}
		began = time.Now()
		must(t, other.Unlock(t.Context()))
		if took := time.Since(began); took > slowdown.Stretch(hangLimit) {
			t.Errorf("hung node leads: %v: a release took %v", leads, took)
		}
		must(t, hung.Signal(syscall.SIGCONT))
		must(t, hung.Ready(within(t, timeout)))
		awaitConvergence(t, c)
		if next == nil || next.Context().Err() != nil {
			t.Fatal("the next holder has lost the lock")
		}
		must(t, next.Unlock(t.Context()))
	}
	must(t, hung.Signal(syscall.SIGSTOP))
	slowdown, began := proctest.NewSlowdown(c.Others(hung)...), time.Now()
	must(t, waiter.Close(t.Context()))
	if took := time.Since(began); took > slowdown.Stretch(hangLimit) {
		t.Errorf("closing a process took %v", took)
	}
	must(t, hung.Signal(syscall.SIGCONT))
}

// processAt opens a client process that prefers the given node and can fail over to the others.
func processAt(t *testing.T, c *proctest.Cluster, first *proctest.Node) (*client.Process, admin.Admin) {
	t.Helper()
	cl, err := client.New(client.Config{
		Regions: map[string][]string{"here": {first.RESP}, "there": proctest.Addrs(c.Others(first))},
		Region:  "here",
	})
	must(t, err)
	t.Cleanup(func() { cl.Close() })
	p, err := cl.OpenProcess(t.Context(), client.ProcessOptions{})
	must(t, err)
	return p, cl.Admin()
}

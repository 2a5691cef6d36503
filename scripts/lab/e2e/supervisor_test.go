package e2e

import (
	"syscall"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// TestSystemdWatchdogDetectsHungNode checks a node's READY, WATCHDOG and STOPPING notifications, and that a
// hung node sends none until it is restarted.
func TestSystemdWatchdogDetectsHungNode(t *testing.T) {
	t.Parallel()
	const limit = 2 * time.Second
	supervisor, err := proctest.NewSupervisor(t.TempDir(), "r-1", limit)
	must(t, err)
	defer supervisor.Close()
	c, err := proctest.New(proctest.Options{
		Program: program, Dir: t.TempDir(), Regions: []proctest.Region{{Name: "r", Nodes: 1}},
		Flags: []string{"--resp-max-clients=1"}, // a node at its client limit still counts as alive
		Host:  func(string, string) (proctest.Host, error) { return proctest.Host{Enter: supervisor.Enter()}, nil },
	})
	must(t, err)
	defer c.Close()
	n := c.Nodes()[0]
	for range 2 {
		must(t, n.Start())
		must(t, supervisor.AwaitMessage(within(t, timeout), "READY=1"))
		must(t, supervisor.AwaitMessage(within(t, timeout), "STATUS=ready"))
		client := dial(t, n.RESP)
		for range 3 {
			must(t, supervisor.AwaitMessage(within(t, timeout), "WATCHDOG=1"))
		}
		client.Close()
		must(t, n.Signal(syscall.SIGSTOP))
		must(t, supervisor.AwaitWatchdog(within(t, timeout)))
		must(t, n.Kill())
	}
	must(t, n.Start())
	must(t, supervisor.AwaitMessage(within(t, timeout), "WATCHDOG=1"))
	_, _, err = n.Terminate(within(t, timeout))
	must(t, err)
	must(t, supervisor.AwaitMessage(within(t, timeout), "STOPPING=1"))
}

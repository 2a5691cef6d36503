package node

import (
	"fmt"
	"strings"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/status"
	"phonond/redisproto/resp"
)

// waitsFor tells the other nodes why this one is not running yet, and returns "" once it is.
func (n *Node) waitsFor() string {
	if n.isRunning() {
		return ""
	}
	if s := n.disk.Space(); s.Level == status.SpaceFull && !n.ports.open.Load() {
		return fmt.Sprintf("its disk is %s: free some space, and it continues by itself", s.Describe())
	}
	if waits := n.membership.Waits.Load(); waits != nil && len(*waits) > 0 {
		return "it waits to be admitted: " + strings.Join(*waits, "; ")
	}
	return "it has not opened its replicas yet"
}

// loading returns the LOADING reply that clients get during startup. They may retry, since nothing was applied.
func (n *Node) loading() resp.Value {
	if s := n.disk.Space(); s.Level == status.SpaceFull && !n.ports.open.Load() {
		return resp.Outage(fmt.Sprintf("LOADING phonond is waiting for free space: the disk of %s is full (%d bytes free)",
			n.cfg.Config.DataDir, s.Free))
	}
	if waits := n.membership.Waits.Load(); waits != nil && len(*waits) > 0 {
		return resp.Outage("LOADING phonond is waiting to be admitted to its cluster: " + strings.Join(*waits, "; "))
	}
	return resp.Outage("LOADING phonond is starting and has not found its cluster yet")
}

// awaitSpace waits until the disk is not full. Meanwhile the cluster port serves only the reason: the node cannot
// record its start, so it must not take part in any handshake.
func (n *Node) awaitSpace() error {
	mux, err := transport.New(n.ports.muxConfig(n.ID()))
	if err != nil {
		return err
	}
	defer mux.Close()
	n.serveStartup(mux)
	return n.disk.WaitForSpace(n.tasks.Ctx)
}

func (n *Node) serveStartup(mux *transport.Mux) {
	ln := health.ListenStartup(mux)
	n.tasks.Go(func() { health.ServeStartup(ln, n.waitsFor) })
}

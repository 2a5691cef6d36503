package cluster

import (
	"fmt"
	"strings"

	"phonond/cluster/health"
	"phonond/cluster/identity"
	"phonond/cluster/status"
	"phonond/cluster/transport"
)

// waitsFor tells the other nodes why this one is not running yet, and returns "" once it is.
func (n *Node) waitsFor() string {
	if n.isRunning() {
		return ""
	}
	if s := n.disk.Space(); s.Level == status.SpaceFull && !n.portsOpen.Load() {
		return fmt.Sprintf("its disk is %s: free some space, and it continues by itself", s.Describe())
	}
	if waits := n.membership.Waits.Load(); waits != nil && len(*waits) > 0 {
		return "it waits to be admitted: " + strings.Join(*waits, "; ")
	}
	return "it has not opened its replicas yet"
}

// awaitSpace waits until the disk is not full. Meanwhile the cluster port serves only the reason: the node cannot
// record its start, so it must not take part in any handshake.
func (n *Node) awaitSpace() error {
	conf := n.cfg.Config
	mux, err := transport.New(transport.Config{
		Network: n.cfg.Network, Addr: conf.Cluster.Listen, TLS: n.cfg.ClusterTLS, Log: n.log,
		Self: identity.Node{ClusterName: conf.Cluster.Name, Region: n.self.Region, Node: n.self.ID},
	})
	if err != nil {
		return err
	}
	defer mux.Close()
	n.serveStartup(mux)
	return n.disk.WaitForSpace(n.ctx)
}

func (n *Node) serveStartup(mux *transport.Mux) {
	ln := health.ListenStartup(mux)
	n.tasks.Go(func() { health.ServeStartup(ln, n.waitsFor) })
}

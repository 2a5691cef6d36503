package node

import (
	"fmt"
	"strings"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/status"
	"phonond/redisproto/resp"
)

// startupStatus explains to clients and peers what a starting node waits for.
type startupStatus struct {
	cfg        *Config
	groups     *localReplicas
	disk       *storage.SpaceMonitor
	ports      *peerPorts
	membership *membership.Membership
}

func (n *Node) newStartupStatus() *startupStatus {
	return &startupStatus{
		cfg:        &n.cfg,
		groups:     n.groups,
		disk:       n.dir.disk,
		ports:      n.ports,
		membership: n.membership,
	}
}

// waitsFor tells the other nodes why this one is not running yet, and returns "" once it is.
func (s *startupStatus) waitsFor() string {
	if s.groups.Running() {
		return ""
	}
	if space := s.disk.Space(); s.waitsForSpace(space) {
		return fmt.Sprintf("its disk is %s: free some space, and it continues by itself", space.Describe())
	}
	if waits := s.membership.Waits.Load(); waits != nil && len(*waits) > 0 {
		return "it waits to be admitted: " + strings.Join(*waits, "; ")
	}
	return "it has not opened its replicas yet"
}

// loading returns the LOADING reply that clients get during startup. They may retry, since nothing was applied.
func (s *startupStatus) loading() resp.Value {
	if space := s.disk.Space(); s.waitsForSpace(space) {
		return resp.Outage(fmt.Sprintf("LOADING phonond is waiting for free space: the disk of %s is full (%d bytes free)",
			s.cfg.Config.DataDir, space.Free))
	}
	if s.groups.Running() {
		return resp.Outage("LOADING " + metadata.ErrTooOld.Error())
	}
	if waits := s.membership.Waits.Load(); waits != nil && len(*waits) > 0 {
		return resp.Outage("LOADING phonond is waiting to be admitted to its cluster: " + strings.Join(*waits, "; "))
	}
	return resp.Outage("LOADING phonond is starting and " + resp.NoClusterYet)
}

func (s *startupStatus) waitsForSpace(space status.Space) bool {
	return space.Level == status.SpaceFull && !s.ports.open.Load()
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
	return n.dir.disk.WaitForSpace(n.tasks.Ctx)
}

func (n *Node) serveStartup(mux *transport.Mux) {
	ln := health.ListenStartup(mux)
	n.tasks.Go(func() { health.ServeStartup(ln, n.startup.waitsFor) })
}

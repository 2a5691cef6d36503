package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"phonond/cluster/internal/tasks"
)

// ErrTwin stops a process while another one runs as the same node, because the node could then vote twice.
var ErrTwin = errors.New("two processes run on copies of this node's data directory: keep only one, and start a " +
	"further node with its own name and an empty directory")

// twinTimeout is how much an address that drops packets delays a start.
const twinTimeout = time.Second

// CheckTwin returns [ErrTwin] if another process answers as this node, at its address or at that of its last start.
// This process must not serve hellos yet, or it would find itself.
func (m *Membership) CheckTwin(ctx context.Context, lastAddr string) error {
	if !InCluster(m.Config.DataDir) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, twinTimeout)
	defer cancel()
	self := m.Self()
	addrs := slices.Compact([]string{self.ClusterAddr, cmp.Or(lastAddr, self.ClusterAddr)})
	return errors.Join(tasks.Map(addrs, func(addr string) error {
		// This hello has no positions that could stop the other node, and does not get this one admitted.
		h, err := m.exchange(ctx, addr, hello{Node: self, Cluster: "none"})
		if err != nil || h.Node.ID != self.ID || h.Node.Identity != self.Identity {
			return nil
		}
		return fmt.Errorf("node %s already runs at %s: %w", self.ID, addr, ErrTwin)
	})...)
}

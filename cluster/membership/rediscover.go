package membership

import (
	"errors"
	"maps"
	"time"

	"phonond/cluster/transport"
)

const meetEvery = 10 * time.Second

// FindAgain sends a hello to every configured address from time to time. So this node finds the others again
// even after all nodes have changed their addresses.
func (m *Membership) FindAgain() {
	refused := map[string]string{} // the last reasons, by address
	for {
		for _, r := range m.Config.Regions {
			for _, addr := range r.Hosts {
				if addr == m.Self().ClusterAddr {
					continue
				}
				h, err := m.Greet(m.Tasks.Ctx, addr)
				reason := ""
				if h.Cluster != "" { // a node without a cluster is about to join this one, and compares settings that do not matter then
					reason = h.Refused
				}
				if errors.Is(err, transport.ErrWrongCluster) {
					reason = "it belongs to another cluster: correct its address in regions; or, if this node is to join that cluster, remove its data_dir"
				}
				if reason != "" && reason != refused[addr] {
					m.Log.Error("another node refuses this one", "addr", addr, "reason", reason)
				}
				if refused[addr] = reason; reason == "" {
					delete(refused, addr)
				}
				if err == nil && reason == "" && h.Cluster == m.Genesis.Load().State.ID {
					m.Learn(h.Node)
				}
			}
		}
		latest := maps.Clone(refused)
		m.Refusals.Store(&latest)
		if !m.Tasks.Pause(meetEvery, false) {
			return
		}
	}
}

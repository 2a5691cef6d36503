package membership

import (
	"errors"
	"maps"
	"time"

	"phonond/cluster/transport"
)

const rediscoverInterval = 10 * time.Second

// Rediscover periodically sends a hello to every configured address, so that the nodes find each other even if
// all their addresses have changed.
func (m *Membership) Rediscover() {
	refused := map[string]string{} // the last rejection reason, by address
	for {
		for _, r := range m.Config.Regions {
			for _, addr := range r.Hosts {
				if addr == m.Self().ClusterAddr {
					continue
				}
				h, err := m.Greet(m.Tasks.Ctx, addr)
				reason := ""
				if h.Cluster != "" { // a node without a cluster is about to join this one, so its complaints about bootstrap settings are irrelevant
					reason = h.Rejected
				}
				if errors.Is(err, transport.ErrWrongCluster) {
					reason = "it belongs to another cluster: correct its address in regions; or, if this node is to join that cluster, remove its data_dir"
				}
				if reason != "" && reason != refused[addr] {
					m.Log.Error("another node rejected this node's handshake", "addr", addr, "reason", reason)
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
		m.Rejections.Store(&latest)
		if !m.Tasks.Pause(rediscoverInterval, false) {
			return
		}
	}
}

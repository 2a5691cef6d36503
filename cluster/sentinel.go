package cluster

import (
	"fmt"

	"phonond/cluster/config"
	"phonond/cluster/info"
	"phonond/cluster/sentinel"
)

// wireSentinel creates the sentinel, which runs even if its port is off.
func (n *Node) wireSentinel() {
	n.sentinel = sentinel.New(sentinel.Config{
		Settings: n.cfg.Config, Log: n.log, Tasks: &n.tasks, Peers: n.peers, State: &n.state, Survey: &n.survey,
		Groups: n.localGroups, Nodes: n.membership.Nodes, RunID: info.RedisID, InfoCPU: info.CPU,
		Region: n.self.Region, Started: n.started, Dial: n.cfg.Network.Dial, Transfer: n.leader.Failover,
	})
}

// openSentinel opens the Sentinel port, if one is configured.
func (n *Node) openSentinel() error {
	conf := n.cfg.Config.Sentinel
	if conf.Listen == config.Off {
		return nil
	}
	ln, err := n.cfg.Network.Listen(conf.Listen)
	if err != nil {
		return fmt.Errorf("sentinel.listen: %w", err)
	}
	server, tls := n.sentinel.Open(n.resp), n.clientTLS()
	if conf.TLS == config.Off {
		tls = nil
	}
	n.tasks.Go(func() { n.serveClients(server, ln, tls) })
	return nil
}

package node

import (
	"slices"
	"strings"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/metadata"
)

// Renew loads the certificates, passwords and gossip keys of a reloaded configuration. Other settings and open
// connections are unaffected. If it returns an error, nothing has changed.
func (n *Node) Renew(conf *config.Config) error {
	nodes, err := conf.ClusterTLS()
	if err != nil {
		return err
	}
	clients, err := conf.RESPTLS()
	if err != nil {
		return err
	}
	keys, err := conf.GossipKeys()
	if err != nil {
		return err
	}
	mirrorConf, mirrorTLS, err := conf.OwnMirror()
	if err != nil {
		return err
	}
	if !n.isRunning() {
		return metadata.ErrStarting
	}
	next := &secrets{
		nodes:        nodes,
		clients:      clients,
		certificates: conf.Certificates(nodes, clients, mirrorTLS),
		resp:         &conf.RESP,
		gossipKeys:   keys,
	}
	if err := n.credentials.checkRenewal(next); err != nil {
		return err
	}
	if nodes != nil {
		if err := n.ports.mux.Renew(nodes); err != nil {
			return err
		}
	}
	n.credentials.Store(next)
	n.clients.server.SetPasswords(conf.RESP.Passwords())
	if len(keys) > 0 {
		if err := n.ports.gossip.SetKeys(keys); err != nil {
			return err
		}
	}
	// The addresses change only with a restart. Until then, the old Redis must not get another one's credentials.
	inUse := func(addr string) bool { return slices.Contains(n.replicas.MirrorTarget.Addresses, addr) }
	if n.replicas.Mirror != nil && mirrorConf != nil && slices.ContainsFunc(mirrorConf.Addresses, inUse) {
		n.replicas.Mirror.Renew(mirrorConf.Username, mirrorConf.Password.Reveal(), mirrorTLS)
	}
	return nil
}

// fileWarnings reports the certificates that are due for replacement, and the settings that await a restart.
func (n *Node) fileWarnings() []string {
	list := n.credentials.Load().expiryWarnings(n.cfg.Wall())
	if keys := n.awaitingRestart(); len(keys) > 0 {
		list = append(list, "changed settings await a restart: "+strings.Join(keys, ", "))
	}
	return list
}

func (n *Node) awaitingRestart() []string {
	if n.cfg.LoadConfig == nil {
		return nil
	}
	next, err := n.cfg.LoadConfig()
	if err != nil { // CheckConfig reports it
		return nil
	}
	running := *n.cfg.Config
	if int64(next.MaxMemory) == n.memory.Limit.Load() { // CONFIG SET has applied it
		running.MaxMemory = next.MaxMemory
	}
	return running.AwaitingRestart(next)
}

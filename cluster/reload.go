package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/health"
	"phonond/cluster/metadata"
)

// errNeedsRestart is returned for a configuration change that cannot be applied to a running node.
var errNeedsRestart = errors.New("this change requires a restart")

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
	now := n.tlsConfigs.Load()
	switch {
	case !n.isRunning():
		return metadata.ErrStarting
	case (nodes == nil) != (now.Nodes == nil):
		return fmt.Errorf("cluster.tls was turned on or off: %w", errNeedsRestart)
	case (clients == nil) != (now.Clients == nil):
		return fmt.Errorf("resp.tls was turned on or off: %w", errNeedsRestart)
	case clients != nil && (clients.ClientCAs == nil) != (now.Clients.ClientCAs == nil):
		return fmt.Errorf("resp.tls.client_ca was turned on or off: %w", errNeedsRestart)
	case (len(keys) == 0) != (len(n.cfg.GossipKeys) == 0):
		return fmt.Errorf("gossip.keys were turned on or off: %w", errNeedsRestart)
	case (conf.RESP.Password == "") != (n.cfg.Config.RESP.Password == ""):
		return fmt.Errorf("resp.password was turned on or off: %w", errNeedsRestart)
	}
	if nodes != nil {
		if err := n.mux.Renew(nodes); err != nil {
			return err
		}
	}
	n.tlsConfigs.Store(health.NewTLSConfigs(conf, nodes, clients, mirrorTLS))
	n.reloaded.Store(conf)
	n.resp.SetPasswords(conf.RESP.Passwords())
	if len(keys) > 0 {
		if err := n.gossip.SetKeys(keys); err != nil {
			return err
		}
	}
	// The addresses change only with a restart. Until then, the old Redis must not get another one's credentials.
	inUse := func(addr string) bool { return slices.Contains(n.mirrorTarget.Addresses, addr) }
	if n.replicas.Mirror != nil && mirrorConf != nil && slices.ContainsFunc(mirrorConf.Addresses, inUse) {
		n.replicas.Mirror.Renew(mirrorConf.Username, mirrorConf.Password.Reveal(), mirrorTLS)
	}
	return nil
}

// watchCertificates logs certificate expiry warnings once a day.
func (n *Node) watchCertificates() {
	for {
		for _, text := range n.certWarnings() {
			n.log.Warn(text)
		}
		select {
		case <-n.ctx.Done():
			return
		case <-time.After(24 * time.Hour):
		}
	}
}

func (n *Node) certWarnings() []string { return n.tlsConfigs.Load().ExpiryWarnings(n.cfg.Wall()) }

// fileWarnings reports the certificates that are due for replacement, and the settings that await a restart.
func (n *Node) fileWarnings() []string {
	list := n.certWarnings()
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

// passwordDigests identifies the passwords that the node accepts. The node must be running.
func (n *Node) passwordDigests() []string {
	return health.PasswordDigests(n.state.Load().ID, cmp.Or(n.reloaded.Load(), n.cfg.Config).RESP.Passwords())
}

package node

import (
	"slices"
	"strings"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
)

// Renew loads the certificates, passwords and gossip keys of a reloaded configuration, and the networks and user of
// the trusted port. It closes only those connections to that port that cease to qualify. Other settings are unaffected.
// If it returns an error, nothing has changed.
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

	if !n.groups.Running() {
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
		if err := n.late.mux.Get().Renew(nodes); err != nil {
			return err
		}
	}
	n.credentials.Store(next)
	n.late.server.Get().SetPasswords(conf.RESP.Passwords())
	n.setTrust(n.late.server.Get(), &conf.RESP)
	if len(keys) > 0 {
		if err := n.late.gossip.Get().SetKeys(keys); err != nil {
			return err
		}
	}

	// The addresses change only with a restart. Until then, the old Redis must not get another one's credentials.
	inUse := func(addr string) bool { return slices.Contains(n.replicas.MirrorTarget.Addresses, addr) }
	if n.replicas.Mirror != nil && mirrorConf != nil && slices.ContainsFunc(mirrorConf.Addresses, inUse) {
		n.replicas.Mirror.Renew(mirrorTarget(conf.Region, mirrorConf, mirrorTLS))
	}
	return nil
}

// configFiles compares the node's files with what it is running with.
type configFiles struct {
	cfg         *Config
	credentials *credentials
	memory      *health.Memory
}

func (n *Node) newConfigFiles() *configFiles {
	return &configFiles{
		cfg:         &n.cfg,
		credentials: n.credentials,
		memory:      n.memory,
	}
}

// Warnings reports the certificates that are due for replacement, and the settings that await a restart.
func (f *configFiles) Warnings() []string {
	list := f.credentials.Load().expiryWarnings(f.cfg.Wall())
	if keys := f.awaitingRestart(); len(keys) > 0 {
		list = append(list, "changed settings await a restart: "+strings.Join(keys, ", "))
	}
	return list
}

func (f *configFiles) awaitingRestart() []string {
	if f.cfg.LoadConfig == nil {
		return nil
	}
	next, err := f.cfg.LoadConfig()
	if err != nil { // CheckConfig reports it
		return nil
	}
	applied := int64(next.MaxMemory) == f.memory.Limit.Load() // by CONFIG SET
	return slices.DeleteFunc(f.cfg.Config.AwaitingRestart(next), func(key string) bool {
		return key == "max_memory" && applied
	})
}

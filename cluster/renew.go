package cluster

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/health"
	"phonond/cluster/metadata"
	"phonond/cluster/rpc"
)

// certified has the TLS configurations of the ports, and of the connections to the region's Redis. Each is nil for plain connections.
type certified struct{ clients, nodes, mirror *tls.Config }

// errNeedsRestart is returned for a change that cannot be made while the node runs.
var errNeedsRestart = errors.New("this takes effect only when the node is started again")

// Renew replaces certificates, passwords and keys by those of a configuration that was read again. Connections that are open
// stay open. Other settings do not change. After an error, nothing has changed.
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
	copies, copiesTLS, err := conf.OwnMirror()
	if err != nil {
		return err
	}
	r, now := n.running.Load(), n.certified.Load()
	switch {
	case r == nil:
		return metadata.ErrNotUp
	case (nodes == nil) != (now.nodes == nil):
		return fmt.Errorf("cluster.tls was turned on or off: %w", errNeedsRestart)
	case (clients == nil) != (now.clients == nil):
		return fmt.Errorf("resp.tls was turned on or off: %w", errNeedsRestart)
	case clients != nil && (clients.ClientCAs == nil) != (now.clients.ClientCAs == nil):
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
	n.certified.Store(&certified{clients, nodes, copiesTLS})
	n.resp.SetPasswords(conf.RESP.Passwords())
	if len(keys) > 0 {
		if err := n.gossip.SetKeys(keys); err != nil {
			return err
		}
	}
	if r.mirror != nil && copies != nil {
		r.mirror.Renew(copies.Username, copies.Password.Reveal(), copiesTLS)
	}
	return nil
}

// clientTLS returns the TLS configuration for the ports of clients. Each connection uses the latest certificate.
func (n *Node) clientTLS() *tls.Config {
	if n.cfg.ClientTLS == nil {
		return nil
	}
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return n.certified.Load().clients, nil }}
}

// certificates returns the certificates of this node by what they are for.
func (n *Node) certificates() map[string]*x509.Certificate {
	all := map[string]*x509.Certificate{}
	now := n.certified.Load()
	for use, conf := range map[string]*tls.Config{"clients": now.clients, "nodes": now.nodes, "mirror": now.mirror} {
		if conf != nil && len(conf.Certificates) > 0 && conf.Certificates[0].Leaf != nil {
			all[use] = conf.Certificates[0].Leaf
		}
	}
	return all
}

// certificateEnds returns when the certificates of this node end.
func (n *Node) certificateEnds() map[string]time.Time {
	ends := map[string]time.Time{}
	for use, c := range n.certificates() {
		ends[use] = c.NotAfter
	}
	return ends
}

// certificateSetting has the setting of each certificate.
var certificateSetting = map[string]string{"clients": "resp.tls.cert", "nodes": "cluster.tls.cert", "mirror": "tls.cert of the region's mirror"}

// endingCertificates describes the certificates of this node that should be replaced.
func (n *Node) endingCertificates() (list []string) {
	for use, c := range n.certificates() {
		if text := config.EndsSoon(c, n.cfg.Wall()); text != "" {
			list = append(list, fmt.Sprintf("the certificate for %s %s: replace the file %s", use, text, certificateSetting[use]))
		}
	}
	slices.Sort(list)
	return list
}

// askCertificates returns a warning for each certificate of any node that should be replaced.
func (n *Node) askCertificates() (list []string) {
	answers := rpc.CallAllJSON[[]string](n.peers, "certificates", nil)
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		for _, text := range answers[node] {
			list = append(list, fmt.Sprintf("node %s: %s", node, text))
		}
	}
	return list
}

// configProblem returns why this node would not start again with its files, on one line, or "".
func (n *Node) configProblem() string {
	if n.cfg.CheckConfig == nil {
		return ""
	}
	if err := n.cfg.CheckConfig(); err != nil {
		return strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	return ""
}

// askConfigs returns the nodes that would not start again. Nodes of older releases do not answer.
func (n *Node) askConfigs() (list []health.Need) {
	if n.cfg.CheckConfig == nil { // the nodes run in one process, and have no files
		return nil
	}
	answers := rpc.CallAllJSON[string](n.peers, "config", nil)
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		if problem := answers[node]; problem != "" {
			list = append(list, health.Need{Node: node, Why: fmt.Sprintf("phonond config check fails on node %s, so it may not start again: %s", node, problem)})
		}
	}
	return list
}

// watchCertificates logs once a day which certificates of this node should be replaced.
func (n *Node) watchCertificates() {
	for {
		for _, text := range n.endingCertificates() {
			n.log.Warn(text)
		}
		select {
		case <-n.ctx.Done():
			return
		case <-time.After(24 * time.Hour):
		}
	}
}

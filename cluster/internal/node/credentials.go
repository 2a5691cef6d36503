package node

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/tasks"
)

// credentials holds the secrets that are in use. [Node.Renew] replaces them all at once.
type credentials struct{ atomic.Pointer[secrets] }

// secrets are the certificates, passwords and keys of one configuration.
type secrets struct {
	nodes, clients *tls.Config // of the cluster port and the client port; nil if TLS is off
	certificates   []config.Certificate
	resp           *config.RESP
	gossipKeys     [][]byte
}

// Expiry returns when the certificates expire, by their use, such as "clients". A key with the suffix "_ca" has the
// earliest expiry among the issuers for that use.
func (c *credentials) Expiry() map[string]time.Time {
	expiry := map[string]time.Time{}
	for _, cert := range c.Load().certificates {
		use := cert.Use
		if cert.Issuer {
			use += "_ca"
		}
		if first, ok := expiry[use]; !ok || cert.Cert.NotAfter.Before(first) {
			expiry[use] = cert.Cert.NotAfter
		}
	}
	return expiry
}

// expiryWarnings returns a warning for each certificate that is due for replacement.
func (s *secrets) expiryWarnings(now time.Time) (list []string) {
	for _, cert := range s.certificates {
		if text := config.EndsSoon(cert.Cert, now); text != "" {
			list = append(list, fmt.Sprintf("%v for %s %s: replace the file %s", cert, cert.Use, text, cert.Setting))
		}
	}
	return list
}

// errNeedsRestart is returned for a configuration change that cannot be applied to a running node.
var errNeedsRestart = errors.New("this change requires a restart")

// checkRenewal returns an error if next turns a kind of secret on or off.
func (c *credentials) checkRenewal(next *secrets) error {
	now := c.Load()
	switch {
	case (next.nodes == nil) != (now.nodes == nil):
		return fmt.Errorf("cluster.tls was turned on or off: %w", errNeedsRestart)
	case (next.clients == nil) != (now.clients == nil):
		return fmt.Errorf("resp.tls was turned on or off: %w", errNeedsRestart)
	case next.clients != nil && (next.clients.ClientCAs == nil) != (now.clients.ClientCAs == nil):
		return fmt.Errorf("resp.tls.client_ca was turned on or off: %w", errNeedsRestart)
	case (len(next.gossipKeys) == 0) != (len(now.gossipKeys) == 0):
		return fmt.Errorf("gossip.keys were turned on or off: %w", errNeedsRestart)
	case (next.resp.Password == "") != (now.resp.Password == ""):
		return fmt.Errorf("resp.password was turned on or off: %w", errNeedsRestart)
	}
	return nil
}

// clientTLS returns the TLS configuration of the client and HTTP ports. Each new connection uses the latest
// certificate.
func (c *credentials) clientTLS() *tls.Config {
	if c.Load().clients == nil {
		return nil
	}
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return c.Load().clients, nil
	}}
}

// needsClientCertificate reports whether clients must present a certificate. A renewal cannot change that.
func (c *credentials) needsClientCertificate() bool {
	clients := c.Load().clients
	return clients != nil && clients.ClientCAs != nil
}

// watchExpiry logs certificate expiry warnings once a day, until the node stops.
func (c *credentials) watchExpiry(tasks *tasks.Tasks, log *slog.Logger, wall func() time.Time) {
	for running := true; running; running = tasks.Pause(24*time.Hour, false) {
		for _, text := range c.Load().expiryWarnings(wall()) {
			log.Warn(text)
		}
	}
}

package cluster

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/health"
	"phonond/cluster/tasks"
)

// credentials holds the secrets that are in use. [Node.Renew] replaces them all at once.
type credentials struct{ atomic.Pointer[secrets] }

// secrets are the certificates, passwords and keys of one configuration.
type secrets struct {
	*health.TLSConfigs
	resp       *config.RESP
	gossipKeys [][]byte
}

// errNeedsRestart is returned for a configuration change that cannot be applied to a running node.
var errNeedsRestart = errors.New("this change requires a restart")

// checkRenewal returns an error if next turns a kind of secret on or off.
func (c *credentials) checkRenewal(next *secrets) error {
	now := c.Load()
	switch {
	case (next.Nodes == nil) != (now.Nodes == nil):
		return fmt.Errorf("cluster.tls was turned on or off: %w", errNeedsRestart)
	case (next.Clients == nil) != (now.Clients == nil):
		return fmt.Errorf("resp.tls was turned on or off: %w", errNeedsRestart)
	case next.Clients != nil && (next.Clients.ClientCAs == nil) != (now.Clients.ClientCAs == nil):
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
	if c.Load().Clients == nil {
		return nil
	}
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return c.Load().Clients, nil }}
}

// watchExpiry logs certificate expiry warnings once a day, until the node stops.
func (c *credentials) watchExpiry(tasks *tasks.Tasks, log *slog.Logger, wall func() time.Time) {
	for running := true; running; running = tasks.Pause(24*time.Hour, false) {
		for _, text := range c.Load().ExpiryWarnings(wall()) {
			log.Warn(text)
		}
	}
}

package health

import (
	"crypto/tls"
	"fmt"
	"time"

	"phonond/cluster/config"
)

// TLSConfigs holds a node's current TLS configurations.
type TLSConfigs struct {
	Clients, Nodes *tls.Config // of the client port and the cluster port; nil if TLS is off
	certificates   []config.Certificate
}

// NewTLSConfigs takes the configurations that have just been loaded from conf.
func NewTLSConfigs(conf *config.Config, nodes, clients, mirror *tls.Config) *TLSConfigs {
	return &TLSConfigs{clients, nodes, conf.Certificates(nodes, clients, mirror)}
}

// Expiry returns the expiry time of each certificate by use. USE_ca is the first of that use's issuers to expire.
func (c *TLSConfigs) Expiry() map[string]time.Time {
	expiry := map[string]time.Time{}
	for _, cert := range c.certificates {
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

// ExpiryWarnings returns a warning for each certificate that is due for replacement.
func (c *TLSConfigs) ExpiryWarnings(now time.Time) (list []string) {
	for _, cert := range c.certificates {
		if text := config.EndsSoon(cert.Cert, now); text != "" {
			list = append(list, fmt.Sprintf("%v for %s %s: replace the file %s", cert, cert.Use, text, cert.Setting))
		}
	}
	return list
}

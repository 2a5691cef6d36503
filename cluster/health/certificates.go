package health

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"phonond/cluster/config"
)

// TLSConfigs holds a node's current TLS configurations: of the client port, of the cluster port, and of connections to
// the region's Redis. Each is nil if TLS is off.
type TLSConfigs struct{ Clients, Nodes, Mirror *tls.Config }

// certificateSettings maps the use of each certificate to the setting that names its file.
var certificateSettings = map[string]string{"clients": "resp.tls.cert", "nodes": "cluster.tls.cert", "mirror": "tls.cert of the region's mirror"}

// certificates yields the leaf certificates by use.
func (c *TLSConfigs) certificates(yield func(use string, leaf *x509.Certificate) bool) {
	for use, conf := range map[string]*tls.Config{"clients": c.Clients, "nodes": c.Nodes, "mirror": c.Mirror} {
		if conf != nil && len(conf.Certificates) > 0 && conf.Certificates[0].Leaf != nil && !yield(use, conf.Certificates[0].Leaf) {
			return
		}
	}
}

// Expiry returns the expiry time of each certificate by use.
func (c *TLSConfigs) Expiry() map[string]time.Time {
	expiry := map[string]time.Time{}
	for use, leaf := range c.certificates {
		expiry[use] = leaf.NotAfter
	}
	return expiry
}

// ExpiryWarnings returns a warning for each certificate that is due for replacement.
func (c *TLSConfigs) ExpiryWarnings(now time.Time) (list []string) {
	for use, leaf := range c.certificates {
		if text := config.EndsSoon(leaf, now); text != "" {
			list = append(list, fmt.Sprintf("the certificate for %s %s: replace the file %s", use, text, certificateSettings[use]))
		}
	}
	slices.Sort(list)
	return list
}

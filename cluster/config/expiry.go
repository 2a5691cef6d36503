package config

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"phonond/cluster/shared/pki"
)

// Certificate is a certificate whose expiry would make connections fail.
type Certificate struct {
	Cert    *x509.Certificate
	Use     string // clients, nodes or mirror
	Setting string // the setting that names its file
	Issuer  bool   // it is a CA or an intermediate, not the node's own
}

// String returns a phrase such as `the CA certificate "root"`.
func (c Certificate) String() string {
	if c.Issuer {
		return pki.DescribeIssuer(c.Cert)
	}
	return "the certificate"
}

// Certificates returns the certificates on which the TLS configurations depend. Each of those is nil, or has just been
// loaded from c: the CA files are read again, because a pool does not list its certificates.
func (c *Config) Certificates(nodes, clients, mirror *tls.Config) []Certificate {
	mirrorTLS := "mirror." + c.Region + ".tls"
	list := slices.Concat(
		c.nodeChain(nodes),
		ownChain("clients", "resp.tls.cert", clients, nil),
		authorities("clients", "resp.tls.client_ca", c.RESP.TLS.ClientCA),
		ownChain("mirror", mirrorTLS+".cert", mirror, nil))
	// A provider's bundle has many unrelated CAs, so only the end of the last one is sure to matter.
	cas := authorities("mirror", mirrorTLS+".ca", c.Mirror[c.Region].TLS.CA)
	return append(list, cas[:min(len(cas), 1)]...)
}

// nodeChain returns the node's certificate and its issuers. Any other CA in cluster.tls.ca is left to the nodes that
// depend on it.
func (c *Config) nodeChain(conf *tls.Config) []Certificate {
	return ownChain("nodes", "cluster.tls.cert", conf, authorities("nodes", "cluster.tls.ca", c.Cluster.TLS.CA))
}

// authorities returns the CAs in a file, the last to expire first. It omits those whose renewal is in the file too.
func authorities(use, setting, file string) (list []Certificate) {
	text, _ := readFile(file) // an unset file has no CAs, and the loader reports other errors
	for _, cert := range pki.ParseCertificates(text) {
		list = append(list, Certificate{Cert: cert, Use: use, Setting: setting, Issuer: true})
	}
	slices.SortStableFunc(list, lastExpiryFirst)
	seen := map[string]bool{}
	return slices.DeleteFunc(list, func(c Certificate) bool {
		id := string(c.Cert.RawSubject) + string(c.Cert.RawSubjectPublicKeyInfo)
		renewed := seen[id]
		seen[id] = true
		return renewed
	})
}

func lastExpiryFirst(a, b Certificate) int { return b.Cert.NotAfter.Compare(a.Cert.NotAfter) }

// ownChain returns the certificate of conf, followed by its issuers up to one of roots. Unlike verification, it also
// finds issuers that have expired.
func ownChain(use, setting string, conf *tls.Config, roots []Certificate) []Certificate {
	if conf == nil || len(conf.Certificates) == 0 || conf.Certificates[0].Leaf == nil {
		return nil
	}

	candidates := slices.Clone(roots)
	for _, cert := range chain(conf.Certificates[0]) {
		candidates = append(candidates, Certificate{Cert: cert, Use: use, Setting: setting, Issuer: true})
	}
	slices.SortStableFunc(candidates, lastExpiryFirst)

	list := []Certificate{{Cert: conf.Certificates[0].Leaf, Use: use, Setting: setting}}
	for {
		last := list[len(list)-1]
		at := slices.IndexFunc(candidates, func(c Certificate) bool { return pki.IssuedBy(last.Cert, c.Cert) })
		if at < 0 || slices.Contains(roots, last) {
			return list
		}
		list = append(list, candidates[at])
		candidates = slices.Delete(candidates, at, at+1)
	}
}

// renewalNotice is how long before expiry a certificate should be renewed. For short-lived certificates, the
// last quarter of their validity applies instead.
const renewalNotice = 30 * 24 * time.Hour

// EndsSoon returns a phrase such as "expires in 12 days, on 2027-01-03" if c should be renewed, and ""
// otherwise.
func EndsSoon(c *x509.Certificate, now time.Time) string {
	left := c.NotAfter.Sub(now)
	day := c.NotAfter.UTC().Format(time.DateOnly)
	switch {
	case left <= 0:
		return "expired on " + day
	case left > min(renewalNotice, c.NotAfter.Sub(c.NotBefore)/4):
		return ""
	case left < 48*time.Hour:
		return fmt.Sprintf("expires in %d hours, on %s", int(left.Hours()), c.NotAfter.UTC().Format("2006-01-02 15:04 MST"))
	}
	return fmt.Sprintf("expires in %d days, on %s", int(left.Hours()/24), day)
}

package config

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/shared/pki"
)

// Identity returns the identity that the certificate of the given node must carry.
func (c *Config) Identity(node string) identity.Node {
	return identity.Node{ClusterName: c.Cluster.Name, Region: c.Region, Node: node}
}

// ClusterTLS loads the certificate and CAs of cluster.tls for the peer transport. It returns nil, nil if they
// are not set. The certificate must be currently valid and issued for this node.
func (c *Config) ClusterTLS() (*tls.Config, error) {
	files := c.Cluster.TLS
	if files == (ClusterTLS{}) {
		return nil, nil
	}
	cert, err := keyPair(files.Cert, files.Key)
	if err != nil {
		return nil, fmt.Errorf("cluster.tls: %w", err)
	}
	ca, err := pool(files.CA)
	if err != nil {
		return nil, fmt.Errorf("cluster.tls.ca: %w", err)
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{cert}, RootCAs: ca}

	named, err := pki.IdentityFromCert(cert.Leaf)
	self := c.Identity(c.Node)
	if err == nil && named != self {
		err = fmt.Errorf("%w: it names %s, this node is %s", pki.ErrIdentity, named.URI(), self.URI())
	}
	if err == nil {
		// A node both dials and accepts connections, so its certificate must be valid for both.
		for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
			if err = verify(cert.Leaf, chain(cert), ca, usage); err != nil {
				break
			}
		}
	}
	if err != nil {
		return nil, c.explainInvalid(conf, err)
	}
	return conf, nil
}

// explainInvalid names the file that makes the node's certificate invalid. An expired issuer comes first, because
// renewing the certificate would not help.
func (c *Config) explainInvalid(conf *tls.Config, err error) error {
	files := map[string]string{"cluster.tls.cert": c.Cluster.TLS.Cert, "cluster.tls.ca": c.Cluster.TLS.CA}
	for _, cert := range slices.Backward(c.nodeChain(conf)[1:]) {
		if now := time.Now(); now.After(cert.Cert.NotAfter) {
			return fmt.Errorf("%s: %s: %v %s", cert.Setting, files[cert.Setting], cert, EndsSoon(cert.Cert, now))
		}
	}
	return fmt.Errorf("cluster.tls.cert: %s: %w", c.Cluster.TLS.Cert, pki.NameInvalidIssuer(err))
}

// RESPTLS loads the certificates of resp.tls. It returns nil, nil if they are not set. It allows TLS 1.2 for
// old Redis clients.
func (c *Config) RESPTLS() (*tls.Config, error) {
	files := c.RESP.TLS
	if files.Cert == "" {
		return nil, nil
	}
	cert, err := keyPair(files.Cert, files.Key)
	if err != nil {
		return nil, fmt.Errorf("resp.tls: %w", err)
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{cert}}
	if files.ClientCA != "" {
		conf.ClientCAs, err = pool(files.ClientCA)
		if err != nil {
			return nil, fmt.Errorf("resp.tls.client_ca: %w", err)
		}
		conf.ClientAuth = tls.RequireAndVerifyClientCert
	}
	return conf, nil
}

func keyPair(certFile, keyFile string) (tls.Certificate, error) {
	certPEM, err := readFile(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	keyPEM, err := readSecret(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	cert, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("%s and %s: %w", certFile, keyFile, err)
	}
	if cert.Leaf == nil { // only with GODEBUG=x509keypairleaf=0
		cert.Leaf, err = x509.ParseCertificate(cert.Certificate[0])
	}
	return cert, err
}

// chain returns the intermediate certificates.
func chain(cert tls.Certificate) (certs []*x509.Certificate) {
	for _, der := range cert.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			certs = append(certs, c)
		}
	}
	return certs
}

func pool(file string) (*x509.CertPool, error) {
	pem, err := readFile(file)
	if err != nil {
		return nil, err
	}
	p := x509.NewCertPool()
	if !p.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s holds no certificate", file)
	}
	return p, nil
}

// verify checks that leaf chains to ca, permits usage and is currently valid.
func verify(leaf *x509.Certificate, chain []*x509.Certificate, ca *x509.CertPool, usage x509.ExtKeyUsage) error {
	between := x509.NewCertPool()
	for _, c := range chain {
		between.AddCert(c)
	}
	_, err := leaf.Verify(x509.VerifyOptions{
		Roots:         ca,
		Intermediates: between,
		CurrentTime:   time.Now(),
		KeyUsages:     []x509.ExtKeyUsage{usage},
	})
	return err
}

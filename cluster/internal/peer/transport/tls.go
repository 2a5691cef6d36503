package transport

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"

	"phonond/cluster/identity"
	"phonond/cluster/shared/pki"
)

func checkIdentity(id identity.Node, secure bool) error {
	if !pki.ValidName(id.Node) || !pki.ValidName(id.Region) || secure && !pki.ValidName(id.ClusterName) {
		return fmt.Errorf("transport: node %q, region %q or cluster %q is not a valid name",
			id.Node, id.Region, id.ClusterName)
	}
	return nil
}

// tlsConfigs holds the TLS configurations for accepted and dialled connections.
type tlsConfigs struct{ accept, dial *tls.Config }

// newTLSConfigs derives both configurations from base. They require TLS 1.3 and a peer certificate signed by the
// cluster's CAs.
func newTLSConfigs(base *tls.Config) (*tlsConfigs, error) {
	if base.RootCAs == nil {
		// Without RootCAs, Go would trust the system CAs, from which anyone can get a certificate.
		return nil, errors.New("transport: the TLS configuration has no RootCAs")
	}
	if base.GetConfigForClient != nil {
		return nil, errors.New("transport: GetConfigForClient would bypass peer verification; use GetCertificate")
	}
	if len(base.Certificates) == 0 && (base.GetCertificate == nil || base.GetClientCertificate == nil) {
		return nil, errors.New("transport: the TLS configuration holds no certificate")
	}
	accept := base.Clone()
	accept.MinVersion = tls.VersionTLS13
	accept.ClientAuth = tls.RequireAndVerifyClientCert
	accept.SessionTicketsDisabled = true // so that every connection presents its certificate
	if accept.ClientCAs == nil {
		accept.ClientCAs = base.RootCAs
	}

	dial := base.Clone()
	dial.MinVersion = tls.VersionTLS13
	dial.ClientSessionCache = nil
	// Go's default verification requires the address in the certificate. Instead, verify the chain here and the
	// node's identity in Mux.exchange.
	dial.InsecureSkipVerify = true
	dial.VerifyConnection = func(state tls.ConnectionState) error {
		if base.VerifyConnection != nil {
			if err := base.VerifyConnection(state); err != nil {
				return err
			}
		}
		chain := x509.NewCertPool()
		for _, cert := range state.PeerCertificates[1:] {
			chain.AddCert(cert)
		}
		_, err := state.PeerCertificates[0].Verify(x509.VerifyOptions{
			Roots:         base.RootCAs,
			Intermediates: chain,
			KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		})
		return pki.NameInvalidIssuer(err)
	}
	return &tlsConfigs{accept: accept, dial: dial}, nil
}

// Renew replaces the certificates and CAs for new connections. A Mux created without TLS stays without it.
func (m *Mux) Renew(conf *tls.Config) error {
	s, err := newTLSConfigs(conf)
	if err == nil {
		m.tlsConfigs.Store(s)
	}
	return err
}

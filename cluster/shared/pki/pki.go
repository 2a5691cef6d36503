// Package pki is a minimal certificate authority for phonond's provisioning commands. It issues certificates
// for node-to-node connections, for the client port, and for clients. A CA is stored as two files, a
// certificate and a key. The package also reads the names in certificates. It never verifies connections.
package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/shared/atomicfile"
	"phonond/cluster/shared/input"
)

// Validity is a certificate's validity period.
type Validity struct{ From, To time.Time }

// clockSkew is how far new certificates are backdated, for machines whose clocks are behind.
const clockSkew = time.Hour

// For returns the validity period of a certificate issued now with the given lifetime.
func For(lifetime time.Duration) Validity {
	now := time.Now()
	return Validity{From: now.Add(-clockSkew), To: now.Add(lifetime)}
}

// Issued returns when a certificate with a validity from [For] was issued.
func Issued(c *x509.Certificate) time.Time { return c.NotBefore.Add(clockSkew) }

// Authority is a certificate authority.
type Authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// Open loads a CA from PATH.crt and PATH.key, or creates one with the given name if the files do not exist.
func Open(path, name string, v Validity) (a *Authority, made bool, err error) {
	a, err = load(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if _, err := os.Stat(path + ".crt"); err == nil {
			return nil, false, fmt.Errorf("%s.key is missing: without it, %s.crt cannot sign", path, path)
		}
		a, err = create(path, name, v)
		return a, true, err
	case err != nil:
		return nil, false, err
	case time.Now().After(a.End()):
		return nil, false, fmt.Errorf("%s.crt expired on %s: renew it with --renew-ca", path, a.End().Format(time.DateOnly))
	}
	return a, false, nil
}

func load(path string) (*Authority, error) {
	certPEM, err := os.ReadFile(path + ".crt")
	if err != nil {
		return nil, err
	}
	keyPEM, err := os.ReadFile(path + ".key")
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(input.Text(certPEM), input.Text(keyPEM))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	key, ok := pair.PrivateKey.(*ecdsa.PrivateKey)
	cert, err := x509.ParseCertificate(pair.Certificate[0])
	if !ok || err != nil || !cert.IsCA {
		return nil, fmt.Errorf("%s.crt is not a CA certificate created by this command", path)
	}
	return &Authority{cert: cert, key: key}, nil
}

// End returns when the CA expires.
func (a *Authority) End() time.Time { return a.cert.NotAfter }

// Renew extends the CA in PATH.crt until end, and keeps the other certificates in that file. The name and key stay, so
// the old and the new CA certificate accept the same certificates.
func Renew(path string, end time.Time) error {
	a, err := load(path)
	if err != nil {
		return err
	}
	if !IssuedBy(a.cert, a.cert) {
		return fmt.Errorf("%s.crt is an intermediate certificate: have %s renew it", path, a.cert.Issuer)
	}
	old, err := os.ReadFile(path + ".crt")
	if err != nil {
		return err
	}

	a.cert.NotAfter = end
	der, err := a.sign(a.cert, a.key)
	if err != nil {
		return err
	}
	_, others := pem.Decode(input.Text(old))
	renewed := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	return atomicfile.ReplaceAs(path+".crt", append(renewed, others...), 0o644)
}

func create(path, name string, v Validity) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	a := &Authority{
		key: key,
		cert: &x509.Certificate{
			Subject:               pkix.Name{CommonName: name},
			NotBefore:             v.From,
			NotAfter:              v.To,
			IsCA:                  true,
			BasicConstraintsValid: true,
			KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		},
	}

	der, err := a.sign(a.cert, key)
	if err != nil {
		return nil, err
	}
	a.cert, err = x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	return a, write(path, der, key)
}

// Node writes the certificate of a node to PATH.crt and PATH.key, for connections with other nodes.
func (a *Authority) Node(path string, id identity.Node, v Validity) error {
	return a.issue(path, v, &x509.Certificate{
		Subject:     pkix.Name{CommonName: id.Node},
		URIs:        []*url.URL{id.URI()},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
}

// Server writes a server certificate for the client port, valid for the given host names and IP addresses.
func (a *Authority) Server(path string, hosts []string, v Validity) error {
	c := &x509.Certificate{
		Subject:     pkix.Name{CommonName: hosts[0]},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			c.IPAddresses = append(c.IPAddresses, ip)
		} else {
			c.DNSNames = append(c.DNSNames, strings.TrimSuffix(host, ".")) // clients also strip the trailing dot of an FQDN
		}
	}
	return a.issue(path, v, c)
}

// Client writes a client certificate.
func (a *Authority) Client(path, name string, v Validity) error {
	return a.issue(path, v, &x509.Certificate{
		Subject:     pkix.Name{CommonName: name},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
}

func (a *Authority) issue(path string, v Validity, c *x509.Certificate) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	c.NotBefore = v.From
	c.NotAfter = v.To
	c.KeyUsage = x509.KeyUsageDigitalSignature
	c.BasicConstraintsValid = true
	if c.NotAfter.After(a.cert.NotAfter) {
		c.NotAfter = a.cert.NotAfter // a certificate cannot outlive its CA
	}

	der, err := a.sign(c, key)
	if err != nil {
		return err
	}
	if _, err := x509.ParseCertificate(der); err != nil { // CreateCertificate signs some certificates that do not parse
		return fmt.Errorf("invalid certificate for %s: %w", c.Subject.CommonName, err)
	}
	return write(path, der, key)
}

// sign signs certificate c for key, and returns it in DER form.
func (a *Authority) sign(c *x509.Certificate, key *ecdsa.PrivateKey) (der []byte, err error) {
	c.SerialNumber, err = rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, err
	}
	return x509.CreateCertificate(rand.Reader, c, a.cert, &key.PublicKey, a.key)
}

// write replaces a certificate and its key. A node that reads between the two writes sees a mismatched pair and
// retries.
func write(path string, der []byte, key *ecdsa.PrivateKey) error {
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})
	if err := atomicfile.ReplaceAs(path+".key", keyPEM, 0o600); err != nil {
		return err
	}
	return atomicfile.ReplaceAs(path+".crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644)
}

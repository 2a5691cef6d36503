// Package pki makes certificates for a cluster: those that its nodes show to each other, those of the port for clients, and
// those of clients. An authority is two files, a certificate and its key.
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

	"phonond/cluster/transport"
)

// Validity says when a certificate is valid.
type Validity struct{ From, To time.Time }

// clockSkew is by how much the clock of a machine may be late when it gets a new certificate.
const clockSkew = time.Hour

// For returns the validity of a certificate that is made now.
func For(life time.Duration) Validity {
	now := time.Now()
	return Validity{now.Add(-clockSkew), now.Add(life)}
}

// Authority signs certificates.
type Authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// Open reads an authority from the files PATH.crt and PATH.key. If there are none, it makes an authority with this name.
func Open(path, name string, v Validity) (a *Authority, made bool, err error) {
	pair, err := tls.LoadX509KeyPair(path+".crt", path+".key")
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if _, err := os.Stat(path + ".crt"); err == nil {
			return nil, false, fmt.Errorf("%s.key is missing: without it, %s.crt cannot sign", path, path)
		}
		a, err = create(path, name, v)
		return a, true, err
	case err != nil:
		return nil, false, fmt.Errorf("%s: %w", path, err)
	}
	key, ok := pair.PrivateKey.(*ecdsa.PrivateKey)
	cert, err := x509.ParseCertificate(pair.Certificate[0])
	if !ok || err != nil || !cert.IsCA {
		return nil, false, fmt.Errorf("%s.crt is not an authority that this command has made", path)
	}
	if time.Now().After(cert.NotAfter) {
		return nil, false, fmt.Errorf("%s.crt has ended on %s: make a new authority in another directory", path, cert.NotAfter.Format(time.DateOnly))
	}
	return &Authority{cert, key}, false, nil
}

func create(path, name string, v Validity) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	a := &Authority{key: key, cert: &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: v.From, NotAfter: v.To,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}}
	der, err := a.sign(a.cert, key)
	if err != nil {
		return nil, err
	}
	if a.cert, err = x509.ParseCertificate(der); err != nil {
		return nil, err
	}
	return a, write(path, der, key)
}

// Node writes the certificate of a node to PATH.crt and PATH.key, for connections with other nodes.
func (a *Authority) Node(path string, id transport.Identity, v Validity) error {
	return a.issue(path, v, &x509.Certificate{
		Subject: pkix.Name{CommonName: id.Node}, URIs: []*url.URL{id.URI()},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
}

// Server writes the certificate of a port for clients, which they reach under these names and addresses.
func (a *Authority) Server(path string, hosts []string, v Validity) error {
	c := &x509.Certificate{Subject: pkix.Name{CommonName: hosts[0]}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			c.IPAddresses = append(c.IPAddresses, ip)
		} else {
			c.DNSNames = append(c.DNSNames, strings.TrimSuffix(host, ".")) // clients remove the dot of a complete name, too
		}
	}
	return a.issue(path, v, c)
}

// Client writes the certificate of a client.
func (a *Authority) Client(path, name string, v Validity) error {
	return a.issue(path, v, &x509.Certificate{Subject: pkix.Name{CommonName: name}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
}

func (a *Authority) issue(path string, v Validity, c *x509.Certificate) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	c.NotBefore, c.NotAfter, c.KeyUsage, c.BasicConstraintsValid = v.From, v.To, x509.KeyUsageDigitalSignature, true
	if c.NotAfter.After(a.cert.NotAfter) {
		c.NotAfter = a.cert.NotAfter // it would not be accepted for longer
	}
	der, err := a.sign(c, key)
	if err != nil {
		return err
	}
	if _, err := x509.ParseCertificate(der); err != nil { // what can be signed is not always valid
		return fmt.Errorf("no program would accept the certificate of %s: %w", c.Subject.CommonName, err)
	}
	return write(path, der, key)
}

// sign returns the certificate of a key.
func (a *Authority) sign(c *x509.Certificate, key *ecdsa.PrivateKey) (der []byte, err error) {
	if c.SerialNumber, err = rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127)); err != nil {
		return nil, err
	}
	return x509.CreateCertificate(rand.Reader, c, a.cert, &key.PublicKey, a.key)
}

// write replaces a certificate and its key. A node that reads them in between finds a pair that does not fit, and tries again.
func write(path string, der []byte, key *ecdsa.PrivateKey) error {
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	if err := os.WriteFile(path+".key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600); err != nil {
		return err
	}
	return os.WriteFile(path+".crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644)
}

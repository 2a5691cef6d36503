package transport_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"math/big"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/test/simnet"
	"phonond/scripts/harness/virtualtime"
)

// authority is a test CA.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotAfter: time.Now().AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	cert, _ := x509.ParseCertificate(der)
	return &authority{cert, key}
}

// config returns a node's TLS configuration, with a certificate for the URIs.
func (a *authority) config(t *testing.T, uris ...string) *tls.Config {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(2), NotAfter: time.Now().AddDate(1, 0, 0),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
	}
	for _, uri := range uris {
		parsed, err := url.Parse(uri)
		if err != nil {
			t.Fatal(err)
		}
		template.URIs = append(template.URIs, parsed)
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(a.cert)
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
}

// node returns an option for start that joins cluster "prod" with a certificate for the URIs.
func (a *authority) node(t *testing.T, uris ...string) func(*transport.Config) {
	return func(c *transport.Config) { c.Self.ClusterName, c.TLS = "prod", a.config(t, uris...) }
}

func TestTLSHandshakeChecksCertificateIdentity(t *testing.T) {
	const a, b = "phonond://prod/us/a", "phonond://prod/us/b"
	for name, test := range map[string]struct {
		dialler  string // the URI in the dialling node's certificate
		acceptor string
		want     error // expected dial error; nil if the connection is accepted
	}{
		"right":                     {a, b, nil},
		"dialler is another node":   {"phonond://prod/us/c", b, transport.ErrRefused},
		"dialler's region differs":  {"phonond://prod/eu/a", b, transport.ErrRefused},
		"dialler's cluster differs": {"phonond://test/us/a", b, transport.ErrRefused},
		"dialler has no name":       {"", b, transport.ErrRefused},
		"dialler's name is odd":     {"phonond://prod/us/a/b", b, transport.ErrRefused},
		"acceptor is another node":  {a, "phonond://prod/us/c", transport.ErrIdentity},
		"acceptor's cluster":        {a, "phonond://test/us/b", transport.ErrIdentity},
		"acceptor has no name":      {a, "https://prod/us/b", transport.ErrIdentity},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				n, ca := simnet.New(), newAuthority(t)
				dialler := start(t, n, "a", ca.node(t, strings.Fields(test.dialler)...))
				acceptor := start(t, n, "b", ca.node(t, test.acceptor))
				go echo(acceptor.Handle(transport.Raft, "us"))
				c, err := dialler.DialNode(t.Context(), "b", transport.Raft, "us")
				if !errors.Is(err, test.want) || err != nil && !errors.Is(err, transport.ErrIdentity) {
					t.Fatalf("%v, want %v", err, test.want)
				}
				if err == nil {
					check(t, c, "hi")
					c.Close()
				}
			})
		})
	}
}

func TestHandshakeErrorNamesExpiredCA(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n, ca := simnet.New(), newAuthority(t)
		time.Sleep(time.Until(ca.cert.NotAfter) + time.Hour)
		a := start(t, n, "a", ca.node(t, "phonond://prod/us/a"))
		start(t, n, "b", ca.node(t, "phonond://prod/us/b"))
		if _, err := a.DialNode(t.Context(), "b", transport.Raft, "us"); err == nil || !strings.Contains(err.Error(), "the CA certificate") {
			t.Errorf("got %v", err)
		}
	})
}

// The certificate identifies the node, while a Raft connection is addressed to one of its replicas.
func TestNodeCertificateAuthenticatesItsReplica(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n, ca := simnet.New(), newAuthority(t)
		a, b := start(t, n, "a", ca.node(t, "phonond://prod/us/a")), start(t, n, "b", ca.node(t, "phonond://prod/us/b"))
		go echo(b.HandleReplica("us", "b#7"))
		c, err := a.DialNode(t.Context(), "b#7", transport.Raft, "us")
		if err != nil {
			t.Fatal(err)
		}
		check(t, c, "hi")
		c.Close()
		for _, other := range []string{"b", "b#6"} {
			if _, err := a.DialNode(t.Context(), other, transport.Raft, "us"); !errors.Is(err, transport.ErrUnknownService) {
				t.Errorf("%s: %v", other, err)
			}
		}
	})
}

func TestTLSRejectsCertificateWithTwoNodeIdentities(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n, ca := simnet.New(), newAuthority(t)
		a := start(t, n, "a", ca.node(t, "phonond://prod/us/a", "phonond://prod/us/c"))
		b := start(t, n, "b", ca.node(t, "phonond://prod/us/b"))
		b.Handle(transport.Link, "")
		if _, err := a.DialNode(t.Context(), "b", transport.Link, ""); !errors.Is(err, transport.ErrRefused) || !errors.Is(err, transport.ErrIdentity) {
			t.Fatal(err)
		}
	})
}

func TestTLSRejectsPeersWithoutClusterCertificate(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n, ca, foreign := simnet.New(), newAuthority(t), newAuthority(t)
		b := start(t, n, "b", ca.node(t, "phonond://prod/us/b"))
		ln := b.Handle(transport.Hello, "")
		served := make(chan struct{})
		go func() {
			defer close(served)
			if c, err := ln.Accept(); err == nil {
				t.Errorf("%v got through", c.RemoteAddr())
				c.Close()
			}
		}()

		// This node trusts b's CA, but its own certificate is from another CA.
		stranger := start(t, n, "a", func(c *transport.Config) {
			c.Self.ClusterName, c.TLS = "prod", foreign.config(t, "phonond://prod/us/a")
			c.TLS.RootCAs.AddCert(ca.cert)
		})
		if _, err := stranger.DialNode(t.Context(), "b", transport.Hello, ""); err == nil || errors.Is(err, transport.ErrRefused) {
			t.Errorf("dial with an untrusted client certificate = %v, want a TLS error", err)
		}
		// This node does not trust b's CA.
		wary := start(t, n, "c", foreign.node(t, "phonond://prod/us/c"))
		var unknown x509.UnknownAuthorityError
		if _, err := wary.DialNode(t.Context(), "b", transport.Hello, ""); !errors.As(err, &unknown) {
			t.Errorf("dial to an untrusted server = %v, want UnknownAuthorityError", err)
		}
		// Finally, a node without TLS, and TLS clients with no certificate or an old protocol version.
		plain := start(t, n, "d", nil)
		if _, err := plain.DialNode(t.Context(), "b", transport.Hello, ""); err == nil {
			t.Error("a plain connection got through")
		}
		for name, config := range map[string]*tls.Config{
			"no certificate": {InsecureSkipVerify: true},
			"TLS 1.2": {
				InsecureSkipVerify: true,
				MaxVersion:         tls.VersionTLS12,
				Certificates:       ca.config(t, "phonond://prod/us/e").Certificates,
			},
		} {
			raw, err := n.Host("e", "us").Dial(t.Context(), "b:7379")
			if err != nil {
				t.Fatal(err)
			}
			client := tls.Client(raw, config)
			err = client.Handshake()
			if err == nil { // in TLS 1.3, the client sees the rejection only on its first read
				_, err = client.Read(make([]byte, 1))
			}
			var alert *net.OpError
			if !errors.As(err, &alert) || !strings.Contains(alert.Error(), "remote error: tls") {
				t.Errorf("%s: %v", name, err)
			}
			client.Close()
		}
		b.Close()
		<-served
	})
}

func TestNewRejectsInvalidTLSConfig(t *testing.T) {
	ca := newAuthority(t)
	for name, spoil := range map[string]func(*transport.Config){
		"no authorities": func(c *transport.Config) { c.TLS.RootCAs = nil },
		"no certificate": func(c *transport.Config) { c.TLS.Certificates = nil },
		"GetConfigForClient set": func(c *transport.Config) {
			c.TLS.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return nil, nil }
		},
		"no cluster name": func(c *transport.Config) { c.Self.ClusterName = "" },
		"bad node id":     func(c *transport.Config) { c.Self.Node = "a/b" },
	} {
		cfg := transport.Config{
			Network: simnet.New().Host("a", "us"), Addr: ":7379",
			Self: identity.Node{ClusterName: "prod", Region: "us", Node: "a"},
			TLS:  ca.config(t, "phonond://prod/us/a"),
		}
		spoil(&cfg)
		if m, err := transport.New(cfg); err == nil {
			m.Close()
			t.Errorf("%s: accepted", name)
		}
	}
}

package config

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/shared/pki"
)

// authority is a CA for tests.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	a := &authority{key: newKey(t)}
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test authority"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &a.key.PublicKey, a.key)
	if err != nil {
		t.Fatal(err)
	}
	a.cert, err = x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func newKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// write writes the authority's certificate to a file.
func (a *authority) write(t *testing.T) string {
	t.Helper()
	return writePEM(t, "CERTIFICATE", a.cert.Raw, 0o644)
}

// sign writes a certificate and its key to files. change may modify the certificate before it is
// signed.
func (a *authority) sign(t *testing.T, uri string, change func(*x509.Certificate)) (cert, key string) {
	t.Helper()
	k := newKey(t)
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(2), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if uri != "" {
		u, err := url.Parse(uri)
		if err != nil {
			t.Fatal(err)
		}
		tmpl.URIs = []*url.URL{u}
	}
	if change != nil {
		change(tmpl)
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, a.cert, &k.PublicKey, a.key)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(k)
	if err != nil {
		t.Fatal(err)
	}
	return writePEM(t, "CERTIFICATE", der, 0o644), writePEM(t, "PRIVATE KEY", keyDER, 0o600)
}

func writePEM(t *testing.T, kind string, der []byte, mode os.FileMode) string {
	t.Helper()
	text := string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	return writeFile(t, filepath.Join(t.TempDir(), "x.pem"), text, mode)
}

// node returns the configuration of node n in region east of cluster phonond, with a certificate for
// uri.
func (a *authority) node(t *testing.T, n, uri string, change func(*x509.Certificate)) *Config {
	t.Helper()
	c := Default()
	c.Node, c.Region = n, "east"
	c.Cluster.TLS.Cert, c.Cluster.TLS.Key = a.sign(t, uri, change)
	c.Cluster.TLS.CA = a.write(t)
	return c
}

// Two nodes can connect with the loaded certificates. Package transport tests which peers are rejected.
func TestClusterTLSConnectsTwoNodes(t *testing.T) {
	ca := newAuthority(t)
	open := func(node string) *transport.Mux {
		conf, err := ca.node(t, node, "phonond://phonond/east/"+node, nil).ClusterTLS()
		if err != nil {
			t.Fatal(err)
		}
		m, err := transport.New(transport.Config{
			Network: transport.TCP(), Addr: "127.0.0.1:0", TLS: conf, Log: slog.New(slog.DiscardHandler),
			Self: identity.Node{ClusterName: "phonond", Region: "east", Node: node},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { m.Close() })
		return m
	}
	n1, n2 := open("n1"), open("n2")
	hellos := n2.Handle(transport.Hello, "")
	called := make(chan string, 1)
	go func() {
		c, err := hellos.Accept()
		if err != nil {
			called <- err.Error()
			return
		}
		peer, _ := transport.Peer(c)
		called <- peer.From
		c.Close()
	}()
	c, err := n1.Dial(t.Context(), n2.Addr().String(), "n2", transport.Hello, "")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if from := <-called; from != "n1" {
		t.Errorf("n2 was called by %q", from)
	}
}

func TestClusterTLSRejectsInvalidCertificates(t *testing.T) {
	ca := newAuthority(t)
	const uri = "phonond://phonond/east/n1"
	for name, tt := range map[string]struct {
		uri      string
		change   func(*x509.Certificate)
		config   func(*Config)
		wantText string
	}{
		"another node's": {
			uri:      "phonond://phonond/east/n2",
			wantText: "it names phonond://phonond/east/n2, this node is phonond://phonond/east/n1",
		},
		"another region's":  {uri: "phonond://phonond/west/n1", wantText: "it names phonond://phonond/west/n1"},
		"without a name":    {wantText: "the certificate names no node"},
		"with another name": {uri: "spiffe://phonond/east/n1", wantText: "the certificate names no node"},
		"with two names": {
			uri: uri,
			change: func(c *x509.Certificate) {
				c.URIs = append(c.URIs, c.URIs[0])
			},
			wantText: "the certificate names two nodes",
		},
		"with a long path":  {uri: uri + "/x", wantText: "is not phonond://cluster/region/node"},
		"with a short path": {uri: "phonond://phonond/east", wantText: "is not phonond://cluster/region/node"},
		"with a query":      {uri: uri + "?x", wantText: "is not phonond://cluster/region/node"},
		"with an escape":    {uri: "phonond://phonond/east/n%2f1", wantText: "is not phonond://cluster/region/node"},
		"for servers only": {
			uri:      uri,
			change:   func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[:1] },
			wantText: "incompatible key usage",
		},
		"expired": {
			uri:      uri,
			change:   func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) },
			wantText: "expired",
		},
		"of another CA": {
			uri:      uri,
			config:   func(c *Config) { c.Cluster.TLS.CA = newAuthority(t).write(t) },
			wantText: "cluster.tls.cert",
		},
		"with an invalid CA file": {uri: uri, config: func(c *Config) { c.Cluster.TLS.CA = c.Cluster.TLS.Key }, wantText: "holds no certificate"},
		"with another key": {
			uri: uri,
			config: func(c *Config) {
				_, c.Cluster.TLS.Key = ca.sign(t, uri, nil)
			},
			wantText: "private key does not match",
		},
		"with a world-readable key": {uri: uri, config: func(c *Config) { os.Chmod(c.Cluster.TLS.Key, 0o644) }, wantText: "is world-accessible"},
		"with no file":              {uri: uri, config: func(c *Config) { c.Cluster.TLS.Cert += "x" }, wantText: "no such file"},
	} {
		c := ca.node(t, "n1", tt.uri, tt.change)
		if tt.config != nil {
			tt.config(c)
		}
		if _, err := c.ClusterTLS(); err == nil || !strings.Contains(err.Error(), tt.wantText) {
			t.Errorf("a certificate %s: got %v, want an error containing %q", name, err, tt.wantText)
		}
	}
	c := ca.node(t, "n1", "phonond://phonond/east/n2", nil)
	if _, err := c.ClusterTLS(); !errors.Is(err, pki.ErrIdentity) {
		t.Errorf("another node's certificate: %v", err)
	}
	if p, err := Default().ClusterTLS(); p != nil || err != nil {
		t.Errorf("no files: %v, %v", p, err)
	}
}

// handshake connects a client with a server, and returns the error of each.
func handshake(t *testing.T, client, server *tls.Config) (clientErr, serverErr error) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	done := make(chan error, 1)
	go func() {
		conn, err := ln.Accept()
		if err == nil {
			conn.SetDeadline(time.Now().Add(time.Minute))
			s := tls.Server(conn, server)
			if err = s.Handshake(); err == nil {
				s.Write([]byte("x"))
			}
			s.Close()
		}
		done <- err
	}()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Minute))
	c := tls.Client(conn, client)
	clientErr = c.Handshake()
	if clientErr == nil {
		// With TLS 1.3, a client learns that its certificate was rejected only on its first read.
		_, clientErr = c.Read(make([]byte, 1))
	} else {
		conn.Close()
	}
	return clientErr, <-done
}

func TestRESPTLSRequiresClientCertificateOnlyWithCA(t *testing.T) {
	ca := newAuthority(t)
	c := Default()
	if conf, err := c.RESPTLS(); conf != nil || err != nil {
		t.Errorf("no files: %v, %v", conf, err)
	}
	c.RESP.TLS.Cert, c.RESP.TLS.Key = ca.sign(t, "", func(x *x509.Certificate) { x.DNSNames = []string{"redis.example"} })
	server, err := c.RESPTLS()
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca.cert)
	client := &tls.Config{RootCAs: roots, ServerName: "redis.example"}
	if clientErr, serverErr := handshake(t, client, server); clientErr != nil || serverErr != nil {
		t.Errorf("client %v, server %v", clientErr, serverErr)
	}

	c.RESP.TLS.ClientCA = ca.write(t)
	if server, err = c.RESPTLS(); err != nil {
		t.Fatal(err)
	}
	if clientErr, serverErr := handshake(t, client, server); clientErr == nil || serverErr == nil {
		t.Errorf("client without a certificate was accepted: client %v, server %v", clientErr, serverErr)
	}
}

func TestConfigCheckOutputAndExitCodes(t *testing.T) {
	ca := newAuthority(t)
	dir := t.TempDir()
	cert, key := ca.sign(t, "phonond://phonond/east/n1", nil)
	file := writeFile(t, filepath.Join(dir, "p.yaml"), minimal+`
node: n1
cluster:
  tls: {cert: `+cert+`, key: `+key+`, ca: `+ca.write(t)+`}
`, 0o644)
	for _, tt := range []struct {
		args           string
		code           int
		stdout, stderr string
	}{
		{
			args:   "--config " + file,
			code:   0,
			stdout: "OK\n",
			stderr: "warning: assuming that regions lists every node: ",
		},
		{
			args:   "--config " + file + " --node n2 --resp-tls-cert /nowhere --resp-tls-key /nowhere",
			code:   1,
			stderr: "this node is phonond://phonond/east/n2\nresp.tls: ",
		},
		{
			args:   "--config " + file + " --resp-password-file /nowhere --resp-tls-cert /nowhere --resp-tls-key /nowhere",
			code:   1,
			stderr: "resp.password_file: stat /nowhere: no such file or directory\nresp.tls: open /nowhere",
		},
		{
			args:   "--config " + file + " --region west --log-level loud",
			code:   1,
			stderr: `log.level: "loud" is not debug or info or warn or error` + "\nregion: west is not in regions",
		},
	} {
		var stdout, stderr bytes.Buffer
		if code := report(t, tt.args, &stdout, &stderr); code != tt.code {
			t.Errorf("%s: exit code %d", tt.args, code)
		}
		if !strings.Contains(stdout.String(), tt.stdout) || !strings.Contains(stderr.String(), tt.stderr) {
			t.Errorf("config %s: stdout:\n%s\nstderr:\n%s", tt.args, stdout.String(), stderr.String())
		}
	}
}

// report runs "phonond config check", and returns its exit code.
func report(t *testing.T, args string, stdout, stderr io.Writer) int {
	t.Helper()
	flags, err := parseFlags(strings.Fields(args))
	if err != nil {
		t.Fatal(err)
	}
	if !flags.Report(nil, stdout, stderr, nil) {
		return 1
	}
	return 0
}

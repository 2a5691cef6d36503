package redisproto

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"net"
	"strings"
	"testing"
	"time"
)

// certificate creates a self-signed certificate for 127.0.0.1.
func certificate(t *testing.T) (server *tls.Config, client *tls.Config) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(cert)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}, &tls.Config{RootCAs: roots}
}

func startTLS(t *testing.T, cfg Config, config *tls.Config) (*Server, string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := newMemBackend()
	srv, err := New(cfg, m)
	if err != nil {
		t.Fatal(err)
	}
	m.host(srv)
	done := make(chan error, 1)
	go func() { done <- srv.ServeTLS(ln, config) }()
	t.Cleanup(func() {
		if err := srv.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
		if err := <-done; err != nil {
			t.Errorf("ServeTLS: %v", err)
		}
	})
	return srv, ln.Addr().String()
}

func dialTLS(t testing.TB, addr string, config *tls.Config) peer {
	t.Helper()
	conn, err := tls.Dial("tcp", addr, config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(time.Minute))
	return peer{conn, bufio.NewReader(conn), t}
}

// overPlainAndTLS runs test with a plain server, and with one that has TLS.
func overPlainAndTLS(t *testing.T, cfg Config, test func(t *testing.T, srv *Server, dial func(testing.TB) peer)) {
	t.Run("plain", func(t *testing.T) {
		srv, addr := start(t, cfg, newMemBackend())
		test(t, srv, func(t testing.TB) peer { return dial(t, addr) })
	})
	t.Run("TLS", func(t *testing.T) {
		server, client := certificate(t)
		srv, addr := startTLS(t, cfg, server)
		test(t, srv, func(t testing.TB) peer { return dialTLS(t, addr, client) })
	})
}

func TestTLSServesCommandsAndQueuedReplies(t *testing.T) {
	server, client := certificate(t)
	srv, addr := startTLS(t, DefaultConfig(), server)
	p := dialTLS(t, addr, client)
	p.exchange(cmd("SET", "k", "v")+"GET k\r\n", "+OK\r\n$1\r\nv\r\n")

	// Unread replies are queued below the TLS layer, because a TLS connection is unusable after a write
	// timeout.
	const n, size = 100, 100_000
	p.send(strings.Repeat(cmd("FILL", "100000"), n) + cmd("SET", "done", "1"))
	eventually(t, "the last command", func() bool { return srv.Stats().Commands.Load() == n+3 })
	for range n {
		p.want("$100000\r\n" + strings.Repeat("x", size) + "\r\n")
	}
	p.want("+OK\r\n")
	p.exchange("*a\r\n", "-ERR Protocol error: invalid multibulk length\r\n")
	p.wantEnd()
}

// Closing a TLS connection must not drop replies that the client has not read yet.
func TestQuitOverTLSDeliversQueuedReplies(t *testing.T) {
	server, client := certificate(t)
	srv, addr := startTLS(t, DefaultConfig(), server)
	p := dialTLS(t, addr, client)
	const size = 12_000_000 // more than socket buffers hold
	p.send(cmd("FILL", "12000000") + cmd("QUIT"))
	eventually(t, "the server to end its side", func() bool { return srv.ClientCount() == 0 })
	p.want("$12000000\r\n" + strings.Repeat("x", size) + "\r\n+OK\r\n")
	p.wantEnd()
}

func TestTLSHandshakeHasADeadline(t *testing.T) {
	server, _ := certificate(t)
	cfg := DefaultConfig()
	cfg.HandshakeTimeout = 200 * time.Millisecond
	srv, addr := startTLS(t, cfg, server)
	silent, plain := dial(t, addr), dial(t, addr)
	plain.send(cmd("PING"))
	if line, err := plain.ReadString('\n'); strings.Contains(line, "PONG") {
		t.Errorf("plaintext client on the TLS port got %q, %v; want no reply", line, err)
	}
	silent.wantEnd()
	eventually(t, "both clients to disconnect", func() bool { return srv.ClientCount() == 0 })
}

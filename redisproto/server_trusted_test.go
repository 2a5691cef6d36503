package redisproto

import (
	"net"
	"net/netip"
	"testing"
	"time"
)

var trustLoopback = Trust{Networks: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}}

func startTrusted(t *testing.T, cfg Config) (*Server, string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := startOn(t, cfg, newMemBackend(), TrustedListener(ln))
	srv.SetTrust(trustLoopback)
	return srv, ln.Addr().String()
}

func TestTrustMatchesEveryFormOfAnAddress(t *testing.T) {
	trust := Trust{Networks: []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16"), netip.MustParsePrefix("fe80::/64")}}
	for addr, want := range map[string]bool{
		"10.1.2.3:1": true, "[::ffff:10.1.2.3]:1": true, "[fe80::1%eth0]:1": true,
		"10.2.0.0:1": false, "[::10.1.2.3]:1": false, "127.0.0.1:1": false, "[::1]:1": false, "pipe": false,
	} {
		if got := trust.admits(ipOf(&net.UnixAddr{Name: addr})); got != want {
			t.Errorf("admits(%s) = %v, want %v", addr, got, want)
		}
	}
}

func TestTrustedPortBypassesNeitherProtectedModeNorClientCertificates(t *testing.T) {
	cfg := DefaultConfig()
	_, addr := startTrusted(t, cfg)
	dial(t, addr).exchange(cmd("HELLO", "2", "AUTH", "default", "any"), "-"+errWrongPass.Str+"\r\n")

	cfg.Protected = false
	srv, addr := startTrusted(t, cfg)
	srv.SetPasswords([]string{"secret"})
	dial(t, addr).exchange(cmd("AUTH", "secret"), "-"+errTrustedLogin.Str+"\r\n")
}

func TestAnotherTrustedUserClosesThePortsConnections(t *testing.T) {
	srv, addr := startTrusted(t, DefaultConfig())
	before := dial(t, addr)
	before.exchange(cmd("PING"), "+PONG\r\n")
	srv.SetUsers(map[string]string{"workers": "on +@all"})
	srv.SetTrust(Trust{Networks: trustLoopback.Networks, User: "workers"})
	before.wantEnd()

	after := dial(t, addr)
	after.exchange(cmd("PING"), "+PONG\r\n")
	srv.SetUsers(map[string]string{"workers": "on +@all ~*"}) // unconfirmed users make the node check logins again
	after.exchange(cmd("ACL", "WHOAMI"), "$7\r\nworkers\r\n")
}

func TestSentinelSparesTheTrustedPort(t *testing.T) {
	srv, addr := startTrusted(t, DefaultConfig())
	srv.DismissClients(func(time.Time) bool { return true })
	p := dial(t, addr)
	p.exchange(cmd("PING"), "+PONG\r\n")
	srv.DisconnectClients()
	p.exchange(cmd("PING"), "+PONG\r\n")
}

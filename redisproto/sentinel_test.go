package redisproto

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
)

// startSentinel runs a server with the password "secret", and its Sentinel port.
func startSentinel(t *testing.T, requireAuth bool) (data, sentinel *Server, dataAddr, sentinelAddr string) {
	data, dataAddr = start(t, DefaultConfig(), newMemBackend())
	data.SetPasswords([]string{"secret"})
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	sentinel = data.NewSentinel(nil, requireAuth)
	go sentinel.Serve(ln)
	t.Cleanup(func() { sentinel.Close() })
	return data, sentinel, dataAddr, ln.Addr().String()
}

func TestSentinelPortRejectsAllOtherCommands(t *testing.T) {
	data, _, _, addr := startSentinel(t, false)
	p := dial(t, addr)
	p.exchange(cmd("AUTH", "secret"), "+OK\r\n")
	for _, e := range data.table.all() {
		if slices.Contains(sentinelShares, e.spec.Name) || e.spec.Name == "client|tracking" || e.spec.Name == "client|help" {
			continue
		}
		p.send(cmd(append(strings.Split(e.spec.Name, "|"), "x", "y")...))
		if reply, err := p.ReadString('\n'); !strings.HasPrefix(reply, "-ERR unknown ") {
			t.Errorf("%s = %q, %v", e.spec.Name, reply, err)
		}
	}
	p.exchange(cmd("CLIENT", "TRACKING", "ON", "OPTIN"), "+OK\r\n")
}

func TestSentinelPortVerifiesCurrentCredentials(t *testing.T) {
	for _, required := range []bool{false, true} {
		data, _, _, addr := startSentinel(t, required)
		data.SetPasswords([]string{"renewed"})
		data.SetUsers(map[string]string{"app": "on >pw +get ~*"})
		p := dial(t, addr)
		anonymous := "+PONG\r\n"
		if required {
			anonymous = "-NOAUTH Authentication required.\r\n"
		}
		p.exchange(cmd("PING"), anonymous)
		p.exchange(cmd("AUTH", "secret"), "-"+errWrongPass.Str+"\r\n")
		p.exchange(cmd("PING"), anonymous)
		p.exchange(cmd("AUTH", "renewed"), "+OK\r\n")
		p.exchange(cmd("AUTH", "app", "pw"), "+OK\r\n")
		p.exchange(cmd("SUBSCRIBE", "c"), "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n") // although app may not use Pub/Sub
		if got := data.stats.AuthFailures.Load(); got != 1 {
			t.Errorf("the node counted %d failed logins, want 1", got)
		}
	}
}

func TestSentinelChannelsAreSeparateFromApplicationChannels(t *testing.T) {
	_, sentinel, dataAddr, addr := startSentinel(t, false)
	subscriber, publisher := dial(t, addr), dial(t, dataAddr)
	subscriber.exchange(cmd("SUBSCRIBE", "c"), "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n")
	publisher.exchange(cmd("AUTH", "secret")+cmd("PUBLISH", "c", "forged"), "+OK\r\n:0\r\n")
	sentinel.Deliver([]Message{{Channel: "c", Payload: "real"}})
	subscriber.want(cmd("message", "c", "real"))
}

func TestSentinelPortLimitsMemoryOfAnonymousClients(t *testing.T) {
	_, _, _, addr := startSentinel(t, false)
	p := dial(t, addr)
	p.exchange(cmd(append([]string{"SUBSCRIBE"}, slices.Repeat([]string{"c"}, sentinelMaxSubscriptions+1)...)...),
		"-ERR too many subscriptions on this connection; unsubscribe, or use another connection\r\n")
	p.exchange(fmt.Sprintf("*2\r\n$4\r\nECHO\r\n$%d\r\n", sentinelMaxBulk+1), "-ERR Protocol error: invalid bulk length")
}

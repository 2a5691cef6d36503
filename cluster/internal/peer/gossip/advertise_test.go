package gossip

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
)

// A private address is preferred, but a machine that has only public ones uses one of those.
func TestChooseAddrPrefersPrivateOverPublic(t *testing.T) {
	for addrs, want := range map[string]string{
		"127.0.0.1/8 ::1/128 203.0.113.5/24 2001:db8::5/64":       "203.0.113.5",
		"127.0.0.1/8 203.0.113.5/24 10.0.0.5/8":                   "10.0.0.5",
		"127.0.0.1/8 fe80::1/64 2001:db8::5/64":                   "2001:db8::5",
		"127.0.0.1/8 ::1/128 fe80::1/64 169.254.1.1/16 nonsense/": "",
	} {
		var list []net.Addr
		for a := range strings.FieldsSeq(addrs) {
			list = append(list, named(a))
		}
		got, err := chooseAddr(list)
		if (err == nil) != (want != "") || err == nil && got.String() != want {
			t.Errorf("chooseAddr(%s): unexpected result %v, %v", addrs, got, err)
		}
	}
}

type named string

func (named) Network() string  { return "ip+net" }
func (n named) String() string { return string(n) }

// A node that binds to all addresses, and whose /etc/hosts maps its name to 127.0.1.1, advertises the source
// address of its route to the seeds.
func TestRoutableAddressIsAdvertisedWhenHostnameIsLoopback(t *testing.T) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	own, err := chooseAddr(addrs)
	if err != nil {
		own = netip.Addr{} // this machine has only loopback, so Start must fail with advice
	}
	g, err := Start(Config{
		Self: Member{ID: "a", Region: "us", Incarnation: 1, ClusterAddr: "a:1", RESPAddr: "a:2", GossipAddr: "a:3"}, ClusterName: "test",
		BindAddr: "0.0.0.0:0", AdvertiseAddr: "a.example.com:7946", Keys: [][]byte{make([]byte, 16)}, Log: slog.New(slog.DiscardHandler),
		Seeds: func() []string { return []string{"a.example.com:7946", "b.example.com:7946"} },
		Lookup: func(_ context.Context, host string) ([]netip.Addr, error) {
			if host == "b.example.com" && own.IsValid() {
				return []netip.Addr{own}, nil // the second seed resolves to this machine's own address
			}
			return []netip.Addr{netip.MustParseAddr("127.0.1.1")}, nil
		},
	})
	if !own.IsValid() {
		if err == nil || !strings.Contains(err.Error(), "gossip.advertise") {
			t.Errorf("Start without a routable address = %v, want advice to set gossip.advertise", err)
		}
		t.Skip("this machine has no address to advertise")
	}
	if err != nil {
		t.Fatal(err)
	}
	defer g.Stop()
	if got := netip.MustParseAddrPort(g.Addr()); got.Addr() != own {
		t.Errorf("advertised address = %v, want %v", got, own)
	}
}

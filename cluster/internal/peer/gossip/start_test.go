package gossip_test

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/peer/gossip"
)

func TestStartRejectsInvalidConfig(t *testing.T) {
	for name, test := range map[string]struct {
		spoil func(*gossip.Config)
		want  error
		text  string
	}{
		"no key off loopback":  {func(c *gossip.Config) { c.BindAddr = "0.0.0.0:0" }, gossip.ErrKeyRequired, "0.0.0.0"},
		"advertised elsewhere": {func(c *gossip.Config) { c.AdvertiseAddr = "192.0.2.1:7946" }, gossip.ErrKeyRequired, "192.0.2.1"},
		"a key of 15 bytes": {func(c *gossip.Config) {
			c.Keys = [][]byte{make([]byte, 32), make([]byte, 15)}
		}, gossip.ErrKey, "key 2 has 15"},
		"no id":                  {func(c *gossip.Config) { c.Self.ID = "" }, nil, "missing id"},
		"an address too long":    {func(c *gossip.Config) { c.Self.RESPAddr = strings.Repeat("x", 600) + ":1" }, nil, "host:port"},
		"address without a port": {func(c *gossip.Config) { c.Self.ClusterAddr = "host" }, nil, "host:port"},
		"no cluster name":        {func(c *gossip.Config) { c.ClusterName = "" }, nil, "cluster name"},
		"invalid bind address": {func(c *gossip.Config) {
			c.BindAddr = "7946"
			c.Keys = [][]byte{make([]byte, 16)}
		}, nil, "bind address"},
	} {
		cfg := gossip.Config{Self: self("a", "us", 1), ClusterName: "test", BindAddr: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler)}
		test.spoil(&cfg)
		g, err := gossip.Start(cfg)
		if err == nil {
			g.Stop()
		}
		if err == nil || test.want != nil && !errors.Is(err, test.want) || !strings.Contains(err.Error(), test.text) {
			t.Errorf("%s: Start = %v, want the matching configuration error", name, err)
		}
	}
}

// The advertised address must be reachable from other nodes. A node starts even if its name cannot be resolved.
func TestAdvertisedHostnameResolvesToNonLoopbackAddress(t *testing.T) {
	for name, test := range map[string]struct {
		found []netip.Addr
		err   error
		want  string // expected advertised address; "" means any that the lookup did not return
	}{
		"known":                  {[]netip.Addr{netip.MustParseAddr("192.0.2.7")}, nil, "192.0.2.7:7946"},
		"loopback in /etc/hosts": {[]netip.Addr{netip.MustParseAddr("127.0.1.1"), netip.MustParseAddr("192.0.2.7")}, nil, "192.0.2.7:7946"},
		"nothing but loopback":   {[]netip.Addr{netip.MustParseAddr("127.0.1.1")}, nil, ""},
		"unresolvable":           {nil, errors.New("no such host"), ""},
	} {
		g, err := gossip.Start(gossip.Config{
			Self: self("a", "us", 1), ClusterName: "test", BindAddr: "127.0.0.1:0", AdvertiseAddr: "a.example.com:7946",
			Keys: [][]byte{make([]byte, 16)}, Log: slog.New(slog.DiscardHandler),
			Lookup: func(context.Context, string) ([]netip.Addr, error) { return test.found, test.err },
		})
		if err != nil {
			t.Errorf("%s: Start: %v", name, err)
			continue
		}
		if got := g.Addr(); test.want != "" && got != test.want || test.want == "" && strings.HasSuffix(got, ":7946") {
			t.Errorf("%s: %s is advertised, want %q", name, got, test.want)
		}
		if err := g.Stop(); err != nil {
			t.Error(err)
		}
	}
}

func TestOnlyNodesWithSharedKeyCanJoin(t *testing.T) {
	key, old, wrong := []byte("0123456789abcdef"), []byte("fedcba9876543210"), make([]byte, 32)
	startReal := func(id string, seeds []string, keys ...[]byte) (*gossip.Gossip, chan []gossip.Member) {
		t.Helper()
		told := make(chan []gossip.Member, 100)
		g, err := gossip.Start(gossip.Config{
			Self: self(id, "us", 1), ClusterName: "test", BindAddr: "127.0.0.1:0", Keys: keys,
			Seeds: func() []string { return seeds }, RejoinInterval: 100 * time.Millisecond,
			Log: slog.New(slog.DiscardHandler), OnChange: func(m []gossip.Member) { told <- m },
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { g.Stop() })
		return g, told
	}
	a, toldA := startReal("a", nil, old, key)
	seed := "localhost" + a.Addr()[strings.Index(a.Addr(), ":"):]
	b, toldB := startReal("b", []string{seed}, key, old) // same keys in the opposite order, as during a key rotation
	for _, told := range []chan []gossip.Member{toldA, toldB} {
		deadline := time.After(time.Minute)
		for found := []string(nil); !slices.Equal(found, []string{"a/1", "b/1"}); {
			select {
			case members := <-told:
				found = alive(members)
			case <-deadline:
				t.Fatalf("a sees %v, b sees %v", alive(a.Members()), alive(b.Members()))
			}
		}
	}

	// A node with the wrong key and a node without a key can neither join nor learn of any members.
	stranger, _ := startReal("c", []string{a.Addr(), b.Addr()}, wrong)
	plain, _ := startReal("d", []string{a.Addr(), b.Addr()})
	deadline := time.After(time.Second) // long enough for ten join attempts
	for {
		select {
		case members := <-toldA:
			if len(members) != 2 {
				t.Fatalf("node a admitted a node without the key: %v", alive(members))
			}
			continue
		case <-deadline:
		}
		break
	}
	for _, g := range []*gossip.Gossip{stranger, plain} {
		if members := g.Members(); len(members) != 1 {
			t.Errorf("a node without the key discovered %v", alive(members))
		}
	}
}

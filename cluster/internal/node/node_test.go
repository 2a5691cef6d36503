package node

import (
	"errors"
	"log/slog"
	"testing"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/peer/gossip"
	"phonond/fsm/system"
)

// If gossip listens on all interfaces and gossip.advertise is unset, the node advertises the host of
// cluster.advertise.
func TestGossipAdvertiseDefaultsToClusterHost(t *testing.T) {
	for _, test := range []struct{ listen, advertise, want string }{
		{"0.0.0.0:7946", "", "10.1.2.3:7946"},
		{"0.0.0.0:7946", "10.4.5.6", "10.4.5.6:7946"},
		{"10.7.8.9:7946", "", "10.7.8.9:7946"},
	} {
		conf := config.Default()
		conf.Cluster.Listen, conf.Cluster.Advertise = "0.0.0.0:7379", "10.1.2.3"
		conf.Gossip.Listen, conf.Gossip.Advertise = test.listen, test.advertise
		p := &peerPorts{cfg: &Config{Config: conf}}
		if got := p.gossipConfig(system.Node{}).AdvertiseAddr; got != test.want {
			t.Errorf("gossip.listen %q, gossip.advertise %q: %q is advertised, want %q", test.listen, test.advertise, got, test.want)
		}
	}
}

// Remote clients need either a password or a client certificate.
func TestClientCADisablesProtectedMode(t *testing.T) {
	for ca, protected := range map[string]bool{"": true, "clients-ca.crt": false} {
		conf := config.Default()
		conf.RESP.TLS.ClientCA = ca
		if got := respSettings(conf, slog.New(slog.DiscardHandler)).Protected; got != protected {
			t.Errorf("resp.tls.client_ca %q: protected mode = %v, want %v", ca, got, protected)
		}
	}
}

func TestOnlyTheEarlierOfTwoProcessesWithOneIdentityStops(t *testing.T) {
	for conflict, want := range map[gossip.Conflict]error{
		{ID: "a", Incarnation: 2}: membership.ErrTwin,
		{ID: "a", Incarnation: 1}: nil,
		{ID: "b", Incarnation: 2}: nil,
	} {
		var got error
		p := &peerPorts{cfg: &Config{Config: config.Default(), Fatal: func(err error) { got = err }}}
		p.gossipConfig(system.Node{ID: "a", Incarnation: 2}).OnConflict(conflict)
		if !errors.Is(got, want) {
			t.Errorf("%+v: stops with %v, want %v", conflict, got, want)
		}
	}
}

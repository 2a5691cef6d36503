package membership

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/test/simnet"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
	"phonond/scripts/harness/virtualtime"
)

// oldPeer describes a member that runs release 0.7.0 or older.
type oldPeer struct {
	supports, level int
	held, noQuorum  bool
}

// serve replies to hellos as release 0.7.0 does, and sets admitted if it lets the caller join.
func (p oldPeer) serve(ln net.Listener, self system.Node, g Genesis, admitted *atomic.Bool) {
	g.State.Features = p.level
	if p.held {
		g.State.Settings = map[string]string{metadata.UpgradeHeldSetting: "yes"}
	}
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		h, err := readHello(c)
		a := hello{Node: self, Features: p.supports, Cluster: g.State.ID}
		if h.Cluster == a.Cluster && g.State.Version().After(h.Version) {
			a.Latest = &g.State
		}
		switch {
		case err != nil:
		case p.noQuorum && (h.Cluster == "" || h.Cluster == a.Cluster):
			a.Wait = "no quorum"
		case h.Cluster == "":
			admitted.Store(true)
			a.Genesis = &g
		default:
			a.Rejected = "not a member"
		}
		writeHello(c, a)
		c.Close()
	}
}

func TestNewNodeIsRefusedBeforeAnOldClusterAdmitsIt(t *testing.T) {
	const lowest, below = feature.Lowest, feature.Lowest - 1
	held := oldPeer{supports: lowest, level: below, held: true}
	unheld := oldPeer{supports: lowest, level: below}
	for _, tc := range []struct {
		name   string
		peers  []oldPeer
		finish bool
		want   error // nil if the node joins
	}{
		{name: "held below the lowest level", peers: []oldPeer{held}, want: ErrHeld},
		{name: "one peer has missed the hold", peers: []oldPeer{unheld, held}, want: ErrHeld},
		{name: "one peer is too old", peers: []oldPeer{unheld, {supports: below, level: below}}, want: errTooOld},
		{name: "the hold is given up", peers: []oldPeer{held}, finish: true},
		{name: "not held", peers: []oldPeer{unheld}},
		{name: "held at the lowest level", peers: []oldPeer{{supports: lowest, level: lowest, held: true}}},
		{
			name:  "the hold may have ended",
			peers: []oldPeer{{supports: lowest, level: below, held: true, noQuorum: true}},
			want:  context.DeadlineExceeded,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				m := newMembership(t, testNode("e3", "east"))
				m.Config.DataDir = t.TempDir()
				m.Config.FinishUpgrade = tc.finish
				m.Uptime = func() time.Duration { return 0 }
				network := simnet.New()
				listen := func(node system.Node) *transport.Mux {
					mux, err := transport.New(transport.Config{
						Network: network.Host(node.ID, node.Region), Addr: node.ClusterAddr, Log: m.Log,
						Self: identity.Node{ClusterName: m.Config.Cluster.Name, Region: node.Region, Node: node.ID},
					})
					if err != nil {
						t.Fatal(err)
					}
					t.Cleanup(func() { mux.Close() })
					return mux
				}
				m.Mux = new(late.Value[*transport.Mux])
				m.Mux.Set(listen(m.Self()))
				var admitted atomic.Bool
				g := testGenesis(t)
				for i, p := range tc.peers {
					go p.serve(listen(three[i]).Handle(transport.Hello, ""), three[i], *g, &admitted)
				}

				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if _, err := m.findCluster(ctx); !errors.Is(err, tc.want) {
					t.Errorf("findCluster = %v, want %v", err, tc.want)
				}
				if joins := tc.want == nil; admitted.Load() != joins || InCluster(m.Config.DataDir) != joins {
					t.Errorf("admitted = %v, has %s = %v; want both %v",
						admitted.Load(), genesisFile, InCluster(m.Config.DataDir), joins)
				}
			})
		})
	}
}

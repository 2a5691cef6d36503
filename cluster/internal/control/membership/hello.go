package membership

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"time"

	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/peer/transport"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// hello is the handshake message between nodes, which works even before they share a cluster. The caller sends
// one, and the callee replies with its own.
type hello struct {
	Node system.Node `json:"node"`
	// Settings holds the settings that all nodes must share at bootstrap, as text by name.
	Settings map[string]string `json:"settings,omitempty"`
	// Features is the highest feature level that the node supports.
	Features int `json:"features,omitempty"`
	// Cluster is the id of the node's cluster, or "" if it has none.
	Cluster string `json:"cluster,omitempty"`
	// Version is the version of the node's metadata. Latest carries that metadata in a reply to a node with an
	// older version, which may have missed a group's recovery.
	system.Version
	Latest *system.State `json:"latest,omitempty"`
	// Waiting is the sender's [Membership.AwaitsRegion].
	Waiting bool `json:"waiting,omitempty"`
	// Positions holds the last known Raft log positions and votes of each node, by member identity.
	Positions map[string]nodePosition `json:"positions,omitempty"`
	// Clock is the replying node's clock reading, set only in replies.
	Clock *clocksync.Report `json:"clock,omitempty"`
	// Genesis is the cluster's bootstrap record, set only in a reply to a member.
	Genesis *Genesis `json:"genesis,omitempty"`
	// Rejected is set in a reply to a node that cannot be a member, and gives the reason.
	Rejected string `json:"refused,omitempty"`
	// Replaced is set in a reply to a node whose member identity was revoked. That node must stop permanently.
	Replaced bool `json:"replaced,omitempty"`
	// Wait is set in a reply to a node that may be admitted later, and gives the reason for the delay.
	Wait string `json:"wait,omitempty"`
}

// Limits on the duration of a hello exchange and on the size of one hello.
const (
	helloTimeout = 3 * time.Second
	helloMax     = 1 << 20
)

// writeHello writes h as length-prefixed JSON.
func writeHello(w io.Writer, h hello) error {
	b, err := json.Marshal(h)
	if err != nil {
		return err
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...))
	return err
}

func readHello(r io.Reader) (h hello, err error) {
	var head [4]byte
	if _, err = io.ReadFull(r, head[:]); err != nil {
		return h, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > helloMax {
		return h, fmt.Errorf("hello too large: %d bytes", n)
	}
	b := make([]byte, n)
	if _, err = io.ReadFull(r, b); err != nil {
		return h, err
	}
	return h, json.Unmarshal(b, &h)
}

// Greet sends a hello to the node at addr and returns its reply.
func (m *Membership) Greet(ctx context.Context, addr string) (hello, error) {
	h, err := m.exchange(ctx, addr, m.hello())
	if err == nil {
		err = checkRelease(h)
	}
	if err == nil {
		m.onHello(h)
	}
	return h, err
}

// exchange sends a hello, and returns the reply after recording its clock reading.
func (m *Membership) exchange(ctx context.Context, addr string, own hello) (hello, error) {
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	c, err := m.Mux.Get().Dial(ctx, addr, "", transport.Hello, "")
	if err != nil {
		return hello{}, err
	}
	defer c.Close()
	deadline, _ := ctx.Deadline()
	c.SetDeadline(deadline)

	asked := m.Uptime()
	if err := writeHello(c, own); err != nil {
		return hello{}, err
	}
	h, err := readHello(c)
	if err == nil && h.Clock != nil {
		m.Clocks.Record(h.Node.ID, *h.Clock, asked)
	}
	return h, err
}

// GreetNode exchanges hellos with a node if its address is known, and thereby records a reading of its clock.
func (m *Membership) GreetNode(ctx context.Context, node string) {
	if addr, ok := m.Book.Addr(node); ok {
		_, _ = m.Greet(ctx, addr)
	}
}

// ServeHellos replies to hellos until the listener is closed.
func (m *Membership) ServeHellos(ln net.Listener) {
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		m.Tasks.Go(func() {
			defer c.Close()
			c.SetDeadline(time.Now().Add(helloTimeout))
			h, err := readHello(c)
			if err != nil {
				return
			}
			if peer, ok := transport.Peer(c); !ok || peer.From != h.Node.ID {
				return // the hello claims a different node id than the connection
			}
			if checkRelease(h) == nil { // an old node never counts as met, so it gets no Raft messages
				m.onHello(h)
			}
			a := m.reply(h)
			clock := m.Clock.Read()
			a.Clock = &clock
			writeHello(c, a)
		})
	}
}

func (m *Membership) hello() hello {
	h := hello{
		Node:      m.Self(),
		Settings:  m.bootstrapSettings(),
		Features:  feature.Highest,
		Waiting:   m.AwaitsRegion(),
		Positions: m.Positions.all(),
	}
	if g := m.Genesis.Load(); g != nil {
		h.Cluster = g.State.ID
	}
	if s := m.State.Load(); s != nil {
		h.Version = s.Version()
	}
	return h
}

// reply returns the reply to another node's hello.
func (m *Membership) reply(h hello) hello {
	a := m.hello()
	if err := checkRelease(h); err != nil {
		a.Rejected = err.Error()
		if h.Cluster == a.Cluster {
			a.Latest = m.State.Load() // its level stops a member, which would only log the rejection
		}
		return a
	}
	g := m.Genesis.Load()
	// Without a cluster, this node can only check that both would bootstrap the same one.
	if g == nil {
		if !maps.Equal(h.Settings, a.Settings) {
			a.Rejected = fmt.Sprintf("node %s has different settings: %s must be equal on all nodes at bootstrap",
				a.Node.ID, differences(h, a))
		}
		return a
	}

	state := cmp.Or(m.State.Load(), &g.State)
	if h.Cluster == a.Cluster && state.Version().After(h.Version) {
		a.Latest = state
	}
	if h.Cluster == a.Cluster && !isMember(state, h.Node) && !IdentityRevoked(state, h.Node) {
		latest, err := m.newerState() // the node may have been admitted a moment ago
		if err != nil {
			a.Wait = err.Error()
			return a
		}
		state = latest
	}

	switch name := h.Settings["cluster.name"]; {
	case h.Cluster != "" && h.Cluster != a.Cluster:
		a.Rejected = fmt.Sprintf("node %s belongs to cluster %s, node %s to cluster %s: one of them has the data directory of another cluster",
			h.Node.ID, h.Cluster, a.Node.ID, a.Cluster)
	case h.Cluster == "" && name != g.State.Name:
		a.Rejected = fmt.Sprintf("cluster.name of node %s says %s, but node %s belongs to cluster %s: correct cluster.name, or the addresses in regions",
			h.Node.ID, name, a.Node.ID, g.State.Name)
	case IdentityRevoked(state, h.Node):
		a.Replaced = true
		a.Rejected = fmt.Sprintf("node %s was removed from the cluster, or rejoined with another data directory while this one was down: keep it stopped, or remove its data_dir so that it joins as a new node",
			h.Node.ID)
	case isMember(state, h.Node):
		m.Learn(h.Node)
		a.Genesis = g.forNode(state, h.Node.ID)
		if a.Genesis == nil {
			a.Wait = "this node does not have the bootstrap configuration; ask another one"
		}
	case h.Cluster == "":
		m.admit(&a, h.Node)
	case state.Node(h.Node.ID) == nil:
		a.Rejected = fmt.Sprintf("cluster %s (%s) was bootstrapped without node %s",
			g.State.Name, g.State.ID, h.Node.ID)
	default:
		a.Rejected = fmt.Sprintf("node %s is registered with another data directory, and this one lacks its votes. Start the node with the directory that it used last; an older copy is rejected too",
			h.Node.ID)
	}
	return a
}

// isMember reports whether s lists a node with the data directory that it has now.
func isMember(s *system.State, node system.Node) bool {
	member := s.Node(node.ID)
	return member != nil && member.Identity == node.Identity
}

const rediscoverInterval = 10 * time.Second

// Rediscover periodically sends a hello to every configured address, so that the nodes find each other even if
// all their addresses have changed.
func (m *Membership) Rediscover() {
	refused := map[string]string{} // the last rejection reason, by address
	for {
		for _, r := range m.Config.Regions {
			for _, addr := range r.Hosts {
				if addr == m.Self().ClusterAddr {
					continue
				}
				h, err := m.Greet(m.Tasks.Ctx, addr)
				reason := rejection(h, err)
				if reason != "" && reason != refused[addr] {
					m.Log.Error("another node rejected this node's handshake", "addr", addr, "reason", reason)
				}
				refused[addr] = reason
				if reason == "" {
					delete(refused, addr)
				}
				if err == nil && reason == "" && h.Cluster == m.Genesis.Load().State.ID {
					m.Learn(h.Node)
				}
			}
		}
		latest := maps.Clone(refused)
		m.Rejections.Store(&latest)
		if !m.Tasks.Pause(rediscoverInterval, false) {
			return
		}
	}
}

// rejection returns why a greeted node rejects this one, or "".
func rejection(reply hello, err error) string {
	if errors.Is(err, transport.ErrWrongCluster) {
		return "it belongs to another cluster: correct its address in regions; or, if this node is to join that cluster, remove its data_dir"
	}
	if reply.Cluster == "" {
		return "" // it is about to join this cluster, so its complaints about bootstrap settings are irrelevant
	}
	return reply.Rejected
}

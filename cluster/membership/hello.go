package membership

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"time"

	"phonond/cluster/clock"
	"phonond/cluster/transport"
	"phonond/fsm/system"
)

// hello is the message that nodes exchange before they share a cluster. The asking node sends one, and
// the other node answers with its own.
type hello struct {
	Node system.Node `json:"node"`
	// Plan is a hash of the settings that all nodes must have in common when they make the cluster.
	Plan string `json:"plan"`
	// Settings has the text of these settings, by name. A node of release 0.1.0 does not send it.
	Settings map[string]string `json:"settings,omitempty"`
	// Features is the highest feature level that the node supports. A node of release 0.1.0 does not send
	// it.
	Features int `json:"features,omitempty"`
	// Cluster is the id of the cluster that the node belongs to, "" for none.
	Cluster string `json:"cluster,omitempty"`
	// Version says which state of the system group the node knows. Latest is set in the answer to a node that knows only
	// an earlier one: a group may have been recovered since.
	system.Version
	Latest *system.State `json:"latest,omitempty"`
	// Positions has the last known position of each node, by its seat.
	Positions map[string]reach `json:"positions,omitempty"`
	// Clock is set in answers. Older releases do not send it.
	Clock *clock.Report `json:"clock,omitempty"`
	// Genesis is set in the answer to a node that belongs to the cluster.
	Genesis *Genesis `json:"genesis,omitempty"`
	// Refused is set in the answer to a node that does not belong to the cluster. It has the reason.
	Refused string `json:"refused,omitempty"`
	// Replaced is set in the answer to a node whose seat was given to another data directory. The node
	// must stop for good.
	Replaced bool `json:"replaced,omitempty"`
	// Wait is set in the answer to a node that may belong to the cluster later. It has the reason.
	Wait string `json:"wait,omitempty"`
}

// The limits of an exchange.
const (
	helloTimeout = 3 * time.Second
	helloMax     = 1 << 20
)

// writeHello writes a hello: its length, then JSON.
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
		return h, fmt.Errorf("a hello of %d bytes", n)
	}
	b := make([]byte, n)
	if _, err = io.ReadFull(r, b); err != nil {
		return h, err
	}
	return h, json.Unmarshal(b, &h)
}

// Greet sends a hello to the node at addr, and returns the answer.
func (m *Membership) Greet(ctx context.Context, addr string) (hello, error) {
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	c, err := m.Mux.Dial(ctx, addr, "", transport.Hello, "", 0)
	if err != nil {
		return hello{}, err
	}
	defer c.Close()
	deadline, _ := ctx.Deadline()
	c.SetDeadline(deadline)
	asked := m.Uptime()
	if err := writeHello(c, m.hello()); err != nil {
		return hello{}, err
	}
	h, err := readHello(c)
	if err == nil {
		if h.Clock != nil {
			m.Clocks.Record(h.Node.ID, *h.Clock, asked)
		}
		m.heard(h)
	}
	return h, err
}

// AnswerHellos answers the hellos of other nodes until the listener is closed.
func (m *Membership) AnswerHellos(ln net.Listener) {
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
				return // the hello has another id than the connection
			}
			m.heard(h)
			a, clock := m.answer(h), m.Clock()
			a.Clock = &clock
			writeHello(c, a)
		})
	}
}

func (m *Membership) hello() hello {
	h := hello{Node: m.Self(), Plan: m.planMark(), Settings: m.planned(), Features: system.Features, Positions: m.Positions.all()}
	if g := m.Genesis.Load(); g != nil {
		h.Cluster = g.State.ID
	}
	if s := m.State.Load(); s != nil {
		h.Version = s.Version()
	}
	return h
}

// answer returns the answer to another node's hello.
func (m *Membership) answer(h hello) hello {
	a := m.hello()
	g := m.Genesis.Load()
	if g == nil {
		// Plan also depends on the order of rules and witnesses, which does not matter.
		if h.Plan != a.Plan && !maps.Equal(h.Settings, a.Settings) {
			a.Refused = fmt.Sprintf("node %s has other settings: %s must be equal on all nodes when the cluster is made", a.Node.ID, differences(h, a))
		}
		return a
	}
	state := cmp.Or(m.State.Load(), &g.State)
	if h.Cluster == a.Cluster && state.Version().After(h.Version) {
		a.Latest = state
	}
	if seat := state.Node(h.Node.ID); h.Cluster == a.Cluster && (seat == nil || seat.Identity != h.Node.Identity) && !Gone(state, h.Node) {
		latest, err := m.newerState() // the node may have got its seat a moment ago
		if err != nil {
			a.Wait = err.Error()
			return a
		}
		state = latest
	}
	seat := state.Node(h.Node.ID)
	name, told := h.Settings["cluster.name"]
	switch {
	case h.Cluster != "" && h.Cluster != a.Cluster:
		a.Refused = fmt.Sprintf("node %s belongs to cluster %s, node %s to cluster %s: one of them has the data directory of another cluster", h.Node.ID, h.Cluster, a.Node.ID, a.Cluster)
	case h.Cluster == "" && told && name != g.State.Name:
		a.Refused = fmt.Sprintf("cluster.name of node %s says %s, but node %s belongs to cluster %s: correct cluster.name, or the addresses in regions", h.Node.ID, name, a.Node.ID, g.State.Name)
	case Gone(state, h.Node):
		a.Replaced = true
		a.Refused = fmt.Sprintf("node %s was removed from the cluster, or got a newer data directory while this one did not answer: leave it off, or remove its data_dir, so that it joins as a new node", h.Node.ID)
	case seat != nil && seat.Identity == h.Node.Identity:
		m.Learn(h.Node)
		if a.Genesis = g.forNode(state, h.Node.ID); a.Genesis == nil {
			a.Wait = "this node does not know how the groups began, ask another one"
		}
	case h.Cluster == "" && m.giveSeat(&a, h):
	case seat == nil:
		a.Refused = fmt.Sprintf("cluster %s (%s) was made without node %s", g.State.Name, g.State.ID, h.Node.ID)
	default:
		a.Refused = fmt.Sprintf("node %s has its seat with another data directory: with this one it has forgotten what it voted for. Start the node with the directory that it used last; an older copy is refused, too", h.Node.ID)
	}
	return a
}

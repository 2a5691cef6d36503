package grouptest

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/test/simnet"
)

const raftPort = 7379

// Listen returns the named host's end of Raft's connections.
func (h *Harness) Listen(name string) raft.StreamLayer {
	h.T.Helper()
	host := h.Net.Host(name, "")
	ln, err := host.Listen(fmt.Sprintf("%s:%d", name, raftPort))
	if err != nil {
		h.T.Fatal(err)
	}
	return simStream{Listener: ln, host: host, name: name}
}

// simStream connects replicas over the simulated network, where a replica's address is its name.
type simStream struct {
	net.Listener
	host *simnet.Host
	name string
}

func (s simStream) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return s.host.Dial(ctx, fmt.Sprintf("%s:%d", to, raftPort))
}

func (s simStream) Addr() net.Addr { return nameAddr(s.name) }

type nameAddr string

func (nameAddr) Network() string { return "test" }

func (a nameAddr) String() string { return string(a) }

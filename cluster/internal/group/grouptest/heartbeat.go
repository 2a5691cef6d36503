package grouptest

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/status"
	"phonond/cluster/test/simnet"
)

const heartbeatPort = 7380

// serveHeartbeats serves heartbeats for n, and returns the Peers through which n sends its own. They travel
// over the simulated network, subject to its partitions and delays.
func (h *Harness) serveHeartbeats(n *Replica, host *simnet.Host) groupapi.Peers {
	h.T.Helper()
	ln, err := host.Listen(fmt.Sprintf("%s:%d", n.Node, heartbeatPort))
	if err != nil {
		h.T.Fatal(err)
	}
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				request := make([]byte, 1)
				if _, err := io.ReadFull(c, request); err == nil && n.opened.Load() {
					p := n.Heartbeat(request[0] == 1)
					b := binary.BigEndian.AppendUint64(nil, p.Term)
					b = binary.BigEndian.AppendUint64(b, p.Index)
					b = append(binary.BigEndian.AppendUint64(b, uint64(p.Clock)), byte(p.Space.Level))
					b = binary.BigEndian.AppendUint64(b, p.Space.Free)
					b = binary.BigEndian.AppendUint64(b, p.Space.Room)
					c.Write(binary.BigEndian.AppendUint64(b, uint64(p.LeaseGrant)))
				}
			}()
		}
	}()
	ask := func(node string, lease bool) (groupapi.HeartbeatResponse, error) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		c, err := host.Dial(ctx, fmt.Sprintf("%s:%d", node, heartbeatPort))
		if err != nil {
			return groupapi.HeartbeatResponse{}, err
		}
		defer c.Close()
		// The deadline exceeds every simulated delay, so late heartbeat responses do reach the leader.
		c.SetDeadline(time.Now().Add(20 * time.Second))
		request := byte(0)
		if lease {
			request = 1
		}
		if _, err := c.Write([]byte{request}); err != nil {
			return groupapi.HeartbeatResponse{}, err
		}
		b := make([]byte, 49)
		_, err = io.ReadFull(c, b)
		return groupapi.HeartbeatResponse{
			Term:  binary.BigEndian.Uint64(b),
			Index: binary.BigEndian.Uint64(b[8:]),
			Clock: int64(binary.BigEndian.Uint64(b[16:])),
			Space: status.Space{
				Level: status.SpaceLevel(b[24]),
				Free:  binary.BigEndian.Uint64(b[25:]),
				Room:  binary.BigEndian.Uint64(b[33:]),
			},
			LeaseGrant: time.Duration(binary.BigEndian.Uint64(b[41:])),
		}, err
	}
	return heartbeatOnly(ask)
}

// heartbeatOnly is a [groupapi.Peers] that sends heartbeats and fails all other messages.
type heartbeatOnly func(replica string, lease bool) (groupapi.HeartbeatResponse, error)

func (h heartbeatOnly) Heartbeat(replica string, lease bool, done func(groupapi.HeartbeatResponse, error)) {
	go func() { done(h(replica, lease)) }()
}

func (heartbeatOnly) Send(_ string, _ []byte, done func([]byte, error)) {
	done(nil, groupapi.ErrUncertain)
}

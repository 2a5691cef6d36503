package rpc

import "encoding/binary"

// A group that was recovered during a partition may still have a leader on the other side. Three rules keep that
// leader from affecting a node that knows of the recovery (ADR 23):
//
//   - Such a node announces the recovery on each connection, in both directions, before its next frame. So whoever
//     handles its request or reads its reply knows of the recovery too.
//   - A reply to a frame that was sent before the node knew is not used: see [Peers.Call] and [Peer.Forward].
//   - A frame that names a replaced generation, as its [GroupAddress] or its [Origin], is rejected.
//
// Announcements and origins travel as pings and replies with id 0.

// controlID is the frame id of the pings and replies that change the state of a connection. No request has it.
const controlID = 0

// The first byte of the payload of a ping with controlID.
const (
	controlGreeting = 1 // see [Peer.addGreeting]
	controlRecovery = 2 // followed by the sender's metadata
	controlOrigin   = 3 // followed by the Origin of the next notifications
)

// announcement holds the cluster metadata from which this node learned of the latest recovery. Announcements are
// compared by address.
type announcement struct{ metadata []byte }

// AnnounceRecovery passes metadata, which records a recovery that is new to this node, to
// [Metadata.ApplyRecovery] on every node that gets a frame from this one. The replicas that the recovery has replaced
// must be out of service.
func (p *Peers) AnnounceRecovery(metadata []byte) { p.recovery.Store(&announcement{metadata}) }

// announce queues the latest announcement, unless the connection already has it. The caller holds p.mu.
func (p *Peer) announce() {
	if a := p.peers.recovery.Load(); a != p.announced {
		p.announced = a
		p.add(framePing, controlID, func(b []byte) []byte { return append(append(b, controlRecovery), a.metadata...) })
	}
}

// announce queues the latest announcement, unless the connection already has it. The caller holds s.mu.
func (s *serverConn) announce() {
	if a := s.peers.recovery.Load(); a != s.announced {
		s.announced = a
		s.add(controlID, Reply{data: a.metadata})
	}
}

// Origin identifies the replica whose writes a notification reports. It is zero for a notification that depends
// on no group's state.
type Origin struct {
	Group   string
	Replica uint64 // see [placement.ReplicaNumber]
}

// Replaced reports whether this node knows of a recovery that has replaced the replica o.
func (p *Peers) Replaced(o Origin) bool {
	return o.Group != "" && p.recovery.Load() != nil && p.Metadata.Outdated(o.Group, o.Replica)
}

// setOrigin sets the origin of the notifications that are queued next. The caller holds p.mu.
func (p *Peer) setOrigin(o Origin) {
	if o != p.origin {
		p.origin = o
		p.add(framePing, controlID, func(b []byte) []byte {
			return binary.AppendUvarint(AppendString(append(b, controlOrigin), o.Group), o.Replica)
		})
	}
}

// control handles the payload of a ping with controlID, before any later frame. It ignores kinds that a later
// release may add.
func (s *serverConn) control(payload []byte) {
	d := Decoder{Rest: payload}
	switch d.Byte() {
	case controlRecovery:
		s.peers.Metadata.ApplyRecovery(d.Rest)
	case controlOrigin:
		s.origin = Origin{Group: string(d.Bytes()), Replica: d.Uvarint()}
		if d.Err != nil {
			s.fail(errFrame)
		}
	}
}

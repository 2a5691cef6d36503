package rpc

import (
	"encoding/binary"
	"errors"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
)

// ForGroup returns the client with which the local replica of a group reaches the other replicas.
func (p *Peers) ForGroup(name string) groupapi.Peers { return groupPeers{peers: p, group: name} }

type groupPeers struct {
	peers *Peers
	group string
}

var errStarting = errors.New("node is starting")

func (g groupPeers) send(kind frameKind, replica string, body []byte, done func(Reply)) {
	if !g.peers.Replicas.Running() {
		done(failed(errStarting))
		return
	}
	g.peers.Peer(placement.ReplicaNode(replica)).send(kind, func(b []byte) []byte {
		return append(AppendString(AppendString(b, g.group), replica), body...)
	}, done)
}

func (g groupPeers) Heartbeat(replica string, lease bool, done func(groupapi.HeartbeatResponse, error)) {
	var body []byte
	if lease {
		body = []byte{1}
	}
	g.send(frameHeartbeat, replica, body, func(r Reply) {
		if r.Err != nil {
			done(groupapi.HeartbeatResponse{}, r.Err)
			return
		}
		done(decodeHeartbeat(r.data))
	})
}

func (g groupPeers) Send(replica string, message []byte, done func([]byte, error)) {
	g.send(frameMessage, replica, message, func(r Reply) { done(r.data, r.Err) })
}

func (p *Peers) serveHeartbeat(payload []byte) Reply {
	g, body, err := p.cutReplica(payload)
	if err != nil {
		return failed(err)
	}
	return Reply{data: appendHeartbeat(make([]byte, 0, usualHeartbeatBytes), g.Heartbeat(len(body) > 0))}
}

func (p *Peers) serveMessage(payload []byte, done func(Reply)) {
	g, message, err := p.cutReplica(payload)
	if err != nil {
		done(failed(err))
		return
	}
	g.HandleLeaseMessage(message, func(b []byte, err error) { done(Reply{Result: groupapi.Result{Err: err}, data: b}) })
}

// cutReplica returns the local replica that payload addresses, and the rest of payload.
func (p *Peers) cutReplica(payload []byte) (g Replica, rest []byte, err error) {
	name, rest, err := cutString(payload)
	if err != nil {
		return nil, nil, ErrRejected
	}
	replica, rest, err := cutString(rest)
	if err != nil {
		return nil, nil, ErrRejected
	}
	g, ok := p.Replicas.Replica(name)
	if !ok || g.Replica() != replica {
		return nil, nil, ErrNoReplica
	}
	return g, rest, nil
}

// usualHeartbeatBytes holds most replies to a heartbeat, which every linearizable read needs.
const usualHeartbeatBytes = 48

// appendHeartbeat encodes the reply to a heartbeat. The last fields are optional, and are recognized by their
// position: the lease grant, the slow-disk flag, and from level 10 the capacity. So each is written, even if it is 0,
// when another follows it.
func appendHeartbeat(b []byte, p groupapi.HeartbeatResponse) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, p.Term), p.Index)
	b = append(binary.AppendVarint(b, p.Clock), byte(p.Space.Level))
	b = binary.AppendUvarint(binary.AppendUvarint(b, p.Space.Free), p.Space.Room)
	limited := p.Capacity.Groups > 0
	if p.LeaseGrant > 0 || p.Space.Slow || limited {
		b = binary.AppendUvarint(b, uint64(p.LeaseGrant))
	}
	if p.Space.Slow {
		b = append(b, 1)
	} else if limited {
		b = append(b, 0)
	}
	if limited {
		for _, n := range [...]int64{p.Capacity.Bytes, p.Capacity.Reserve, p.Capacity.Groups} {
			b = binary.AppendUvarint(b, uint64(n))
		}
	}
	return b
}

func decodeHeartbeat(b []byte) (p groupapi.HeartbeatResponse, err error) {
	d := Decoder{Rest: b}
	p.Term = d.Uvarint()
	p.Index = d.Uvarint()
	clock, n := binary.Varint(d.Rest)
	d.take(n, n > 0)
	p.Clock = clock
	p.Space = status.Space{Level: status.SpaceLevel(d.Byte()), Free: d.Uvarint(), Room: d.Uvarint()}
	if d.Err != nil || p.Space.Level > status.SpaceFull {
		return groupapi.HeartbeatResponse{}, errFrame
	}
	p.LeaseGrant = max(0, time.Duration(d.Uvarint())) // a missing field reads as 0
	p.Space.Slow = d.Byte() != 0
	if c := (groupapi.Capacity{Bytes: int64(d.Uvarint()), Reserve: int64(d.Uvarint()), Groups: int64(d.Uvarint())}); c.Groups > 0 {
		p.Capacity = c
	}
	return p, nil
}

package route

import (
	"context"
	"encoding/binary"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/placement"
	"phonond/cluster/storage"
)

// Query sends a query to another node, about something that is in no group's state, such as the
// condition of its replicas. Package cluster defines the names of queries.
func (r *Router) Query(ctx context.Context, node, name string, in []byte) ([]byte, error) {
	l := r.links.get(node)
	if l == nil {
		return nil, ErrUnreachable
	}
	got := make(chan answer, 1)
	l.send(frameQuery, func(b []byte) []byte { return append(appendString(b, name), in...) }, func(a answer) { got <- a })
	select {
	case a := <-got:
		return a.data, a.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// query answers a query of another node.
func (r *Router) query(payload []byte) answer {
	name, in, err := cutString(payload)
	if err != nil {
		return answer{err: ErrRefused}
	}
	if name == queryKill {
		if r.killScriptsHere() {
			return answer{data: []byte{1}}
		}
		return answer{}
	}
	out, err := r.cfg.Query(name, in)
	if err != nil {
		r.cfg.Log.Debug("query failed", "name", name, "error", err)
		return answer{err: group.ErrUncertain}
	}
	return answer{data: out}
}

// Ask asks a replica of a group for its pulse, perhaps with a promise. The replica is given by its name.
func (r *Router) Ask(to, name string, promise bool, done func(group.Pulse, error)) {
	l := r.links.get(placement.ReplicaNode(to))
	if l == nil {
		done(group.Pulse{}, ErrUnreachable)
		return
	}
	l.send(framePulse, func(b []byte) []byte {
		b = appendString(appendString(b, name), to)
		if promise {
			b = append(b, 1)
		}
		return b
	}, func(a answer) {
		if a.err != nil {
			done(group.Pulse{}, a.err)
			return
		}
		done(decodePulse(a.data))
	})
}

// pulse answers such a question of another node. Nodes of release 0.1.0 do not name the replica. They
// know only those that have the names of their nodes.
func (r *Router) pulse(payload []byte) answer {
	g, rest, err := r.addressee(payload)
	if err != nil {
		return answer{err: err}
	}
	return answer{data: appendPulse(nil, g.Pulse(len(rest) > 0))}
}

// addressee reads the names of a group and a replica from a payload. It returns that replica if it is here, and the rest of the payload.
func (r *Router) addressee(payload []byte) (g *group.Group, rest []byte, err error) {
	name, rest, err := cutString(payload)
	to := r.cfg.Node
	if err == nil && len(rest) > 0 {
		to, rest, err = cutString(rest)
	}
	if err != nil {
		return nil, nil, ErrRefused
	}
	if g = r.cfg.Groups()[name]; g == nil || g.Replica() != to {
		return nil, nil, ErrNoReplica
	}
	return g, rest, nil
}

// Tell sends a message to another replica of a group, which gets it by [group.Group.Told]. It calls done once with the answer, and does not
// block.
func (r *Router) Tell(to, name string, message []byte, done func(answer []byte, err error)) {
	l := r.links.get(placement.ReplicaNode(to))
	if l == nil {
		done(nil, ErrUnreachable)
		return
	}
	l.send(frameTell, func(b []byte) []byte {
		return append(appendString(appendString(b, name), to), message...)
	}, func(a answer) { done(a.data, a.err) })
}

// told passes such a message to the replica here.
func (r *Router) told(payload []byte, done func(answer)) {
	g, message, err := r.addressee(payload)
	if err != nil {
		done(answer{err: err})
		return
	}
	g.Told(message, func(b []byte, err error) { done(answer{data: b, err: err}) })
}

func appendPulse(b []byte, p group.Pulse) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, p.Term), p.Index)
	b = append(binary.AppendVarint(b, p.Clock), byte(p.Space.Level))
	b = binary.AppendUvarint(binary.AppendUvarint(b, p.Space.Free), p.Space.Room)
	if p.Promise > 0 || p.Space.Slow {
		b = binary.AppendUvarint(b, uint64(p.Promise))
	}
	if p.Space.Slow { // nodes of release 0.2.0 do not read this
		b = append(b, 1)
	}
	return b
}

func decodePulse(b []byte) (p group.Pulse, err error) {
	term, n := binary.Uvarint(b)
	if n <= 0 {
		return p, errFrame
	}
	index, m := binary.Uvarint(b[n:])
	if m <= 0 {
		return p, errFrame
	}
	b = b[n+m:]
	clock, n := binary.Varint(b)
	if n <= 0 || n == len(b) || b[n] > byte(storage.SpaceFull) {
		return p, errFrame
	}
	space := storage.Space{Level: storage.Level(b[n])}
	b = b[n+1:]
	if space.Free, n = binary.Uvarint(b); n <= 0 {
		return p, errFrame
	}
	if space.Room, m = binary.Uvarint(b[n:]); m <= 0 {
		return p, errFrame
	}
	b = b[n+m:]
	promise, n := binary.Uvarint(b) // 0 if there is none
	space.Slow = n > 0 && n < len(b)
	return group.Pulse{Term: term, Index: index, Clock: clock, Space: space, Promise: time.Duration(promise)}, nil
}

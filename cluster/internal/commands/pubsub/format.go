package pubsub

import (
	"cmp"
	"encoding/binary"
	"errors"

	"phonond/cluster/internal/peer/rpc"
	"phonond/redisproto"
)

// appendMessages encodes messages for a broadcast frame: see package rpc.
func appendMessages(b []byte, messages []redisproto.Message) []byte {
	b = binary.AppendUvarint(b, uint64(len(messages)))
	for i := range messages {
		m := &messages[i]
		kind := byte(0)
		if m.Shard {
			kind = 1
		}
		b = append(b, kind)
		b = rpc.AppendString(b, m.Channel)
		b = rpc.AppendString(b, m.Payload)
	}
	return b
}

func decodeMessages(b []byte) ([]redisproto.Message, error) {
	d := rpc.Decoder{Rest: b}
	messages, err := nextMessages(&d)
	return messages, cmp.Or(err, d.End())
}

func nextMessages(d *rpc.Decoder) ([]redisproto.Message, error) {
	n := d.Uvarint()
	messages := make([]redisproto.Message, 0, min(n, 1024)) // cap the capacity, since n comes from the network
	for range n {
		kind := d.Byte()
		if d.Err != nil || kind > 1 {
			return nil, errors.New("malformed Pub/Sub message")
		}
		messages = append(messages, redisproto.Message{
			Shard:   kind == 1,
			Channel: string(d.Bytes()),
			Payload: string(d.Bytes()),
		})
	}
	return messages, d.Err
}

// isNumbered reports whether a broadcast is a [stream], which follows an empty list of messages.
func isNumbered(b []byte) bool { return len(b) > 1 && b[0] == 0 }

func appendPosition(b []byte, p position) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, p.index), p.part)
}

func nextPosition(d *rpc.Decoder) position { return position{index: d.Uvarint(), part: d.Uvarint()} }

func decodePosition(b []byte) (position, error) {
	d := rpc.Decoder{Rest: b}
	return nextPosition(&d), d.End()
}

func appendNumbered(b []byte, s stream) []byte {
	b = binary.AppendUvarint(rpc.AppendString(append(b, 0), s.origin.Group), s.origin.Replica)
	b = appendPosition(b, s.after)
	for _, p := range s.parts {
		b = appendMessages(appendPosition(b, p.position), p.messages)
	}
	return b
}

func decodeNumbered(b []byte) (s stream, err error) {
	d := rpc.Decoder{Rest: b[1:]}
	s = stream{origin: rpc.Origin{Group: string(d.Bytes()), Replica: d.Uvarint()}, after: nextPosition(&d)}
	for len(d.Rest) > 0 && err == nil {
		p := part{position: nextPosition(&d)}
		p.messages, err = nextMessages(&d)
		s.parts = append(s.parts, p)
	}
	return s, cmp.Or(err, d.End())
}

// appendCounts encodes the number of subscribers per message.
func appendCounts(b []byte, counts []int) []byte {
	for _, n := range counts {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return b
}

// decodeCounts decodes the counts for the given number of messages.
func decodeCounts(b []byte, messages int) ([]int, error) {
	d := rpc.Decoder{Rest: b}
	counts := make([]int, messages)
	for i := range counts {
		counts[i] = int(uint32(d.Uvarint()))
	}
	return counts, d.End()
}

// The RPC methods that share subscriber counts.
const (
	methodUpdate = "subscribers"
	methodLease  = "subscribers-lease"
)

// update is one step of an [export] stream. Update 0 is empty and opens the stream. The following ones carry the
// whole table, and then its changes.
type update struct {
	node        string // the sender
	stream, seq uint64
	more        bool // the receiver lacks more counts than this update carries
	counts      []topicCount
}

// topicCount is the number of subscribers of a topic; 0 removes the topic.
type topicCount struct {
	redisproto.Topic
	count int
}

// The kinds of topic on the wire.
const (
	kindChannel = iota
	kindShard
	kindPattern
)

func appendUpdate(b []byte, u update) []byte {
	more := byte(0)
	if u.more {
		more = 1
	}
	b = appendStream(b, u.node, u.stream)
	b = binary.AppendUvarint(b, u.seq)
	b = append(b, more)
	for _, c := range u.counts {
		kind := byte(kindChannel)
		switch {
		case c.Shard:
			kind = kindShard
		case c.Pattern:
			kind = kindPattern
		}
		b = append(b, kind)
		b = rpc.AppendString(b, c.Name)
		b = binary.AppendUvarint(b, uint64(c.count))
	}
	return b
}

func decodeUpdate(b []byte) (update, error) {
	d := rpc.Decoder{Rest: b}
	u := update{node: string(d.Bytes()), stream: d.Uvarint(), seq: d.Uvarint(), more: d.Byte() != 0}
	for len(d.Rest) > 0 {
		kind := d.Byte()
		if kind > kindPattern {
			return update{}, errors.New("unknown kind of subscription")
		}
		t := redisproto.Topic{Shard: kind == kindShard, Pattern: kind == kindPattern, Name: string(d.Bytes())}
		u.counts = append(u.counts, topicCount{Topic: t, count: int(uint32(d.Uvarint()))})
	}
	return u, d.End()
}

// appendStream encodes the sending node and a stream id, which are a lease request and the start of an update.
func appendStream(b []byte, node string, stream uint64) []byte {
	return binary.AppendUvarint(rpc.AppendString(b, node), stream)
}

func decodeLeaseRequest(b []byte) (node string, stream uint64, err error) {
	d := rpc.Decoder{Rest: b}
	node, stream = string(d.Bytes()), d.Uvarint()
	return node, stream, d.End()
}

// leaseGranted is the reply that grants a lease. A refusal is empty.
const leaseGranted = "\x01"

// appendQuery encodes the arguments of PUBSUB.
func appendQuery(b []byte, query [][]byte) []byte {
	for _, arg := range query {
		b = rpc.AppendString(b, arg)
	}
	return b
}

func decodeQuery(b []byte) ([][]byte, error) {
	d := rpc.Decoder{Rest: b}
	var query [][]byte
	for len(d.Rest) > 0 {
		query = append(query, d.Bytes())
	}
	return query, d.End()
}

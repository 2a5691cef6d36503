package pubsub

import (
	"encoding/binary"
	"errors"

	"phonond/cluster/rpc"
	"phonond/redisproto"
)

// appendMessages encodes messages as described in docs/formats.md.
func appendMessages(b []byte, messages []redisproto.Message) []byte {
	b = binary.AppendUvarint(b, uint64(len(messages)))
	for i := range messages {
		m := &messages[i]
		kind := byte(0)
		if m.Shard {
			kind = 1
		}
		b = rpc.AppendString(rpc.AppendString(append(b, kind), m.Channel), m.Payload)
	}
	return b
}

func decodeMessages(b []byte) ([]redisproto.Message, error) {
	d := rpc.Decoder{Rest: b}
	n := d.Uvarint()
	messages := make([]redisproto.Message, 0, min(n, 1024)) // cap the capacity, since n comes from the network
	for range n {
		kind := d.Byte()
		if d.Err != nil || kind > 1 {
			return nil, errors.New("malformed Pub/Sub message")
		}
		messages = append(messages, redisproto.Message{Shard: kind == 1, Channel: string(d.Bytes()), Payload: string(d.Bytes())})
	}
	return messages, d.End()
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

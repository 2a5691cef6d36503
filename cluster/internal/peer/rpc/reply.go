package rpc

import (
	"encoding/binary"
	"errors"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/status"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Errors of this package. RPCs also return the errors of package group.
var (
	// ErrUnreachable is returned when a peer cannot be reached. Nothing was sent.
	ErrUnreachable = errors.New("node unreachable")
	// ErrNoReplica is returned by a peer that has no replica of the group.
	ErrNoReplica = errors.New("node has no replica of the group")
	// ErrRejected is returned by a peer that cannot decode a request or does not support its command. The
	// request was not applied.
	ErrRejected = errors.New("request rejected as malformed or unsupported")
	// ErrTooLarge is returned when the replies to a request exceed the size limit. The request was applied.
	ErrTooLarge = errors.New("replies too large")
)

// wireErrors maps the error codes of the wire format to errors.
var wireErrors = map[byte]error{
	codeNotLeader: groupapi.ErrNotLeader,
	codeUncertain: groupapi.ErrUncertain,
	3:             groupapi.ErrBusy,
	4:             groupapi.ErrUnknownProposer,
	5:             groupapi.ErrConflict,
	6:             groupapi.ErrStopped,
	7:             ErrNoReplica,
	8:             ErrRejected,
	9:             ErrTooLarge,
	codeNoSpace:   groupapi.ErrNoSpace,
	11:            groupapi.ErrCancelled,
	12:            groupapi.ErrNoMemory,
}

const (
	codeNotLeader = 1 // may be followed by the term of the leader hint
	codeUncertain = 2
	codeNoSpace   = 10 // followed by the level and the node list of a [groupapi.NoSpaceError]
)

// Reply is the reply to a frame.
type Reply struct {
	groupapi.Result
	Leader string            // leader hint from a replying node that is not the leader
	Term   uint64            // with [groupapi.ErrNotLeader]: the term of that leader, or 0
	data   []byte            // the result of an RPC other than a forwarded request
	hold   *replybudget.Hold // on the sending node: what the reply is charged to, or nil
}

func failed(err error) Reply { return Reply{Result: groupapi.Result{Err: err}} }

// maxPrealloc bounds the replies for which decodeReply allocates before it has decoded them.
const maxPrealloc = 4096

const (
	// MaxReply is the size limit of the reply to a batch of reads, which the caller can retry one by one.
	MaxReply = 64 << 20
	// maxChunkedReply is the size limit of any other reply.
	maxChunkedReply = 512 << 20
)

// size returns an upper bound on the encoded size of the reply.
func (r *Reply) size() int64 {
	return int64(len(r.data)+len(r.Leader)+64) + resp.Size(r.Replies)
}

// encodedSize is a tighter bound than size, for the buffer into which a peer receives the reply.
func (r *Reply) encodedSize() int64 {
	return int64(len(r.data)+len(r.Leader)+64) + resp.BinarySize(r.Replies)
}

// Append appends the encoded reply to b.
func (r Reply) Append(b []byte) []byte { return appendReply(b, r, nil) }

// appendReply encodes r. If sink is not nil, it may take the bytes encoded so far, and only the rest is returned. A
// reply starts with a byte for the error code and the leader hint. What follows depends on the code:
//
//	0 (success)    the number of RESP values, the values, and then r.data or scriptedMark
//	codeNotLeader  the leader's term, if it is known
//	codeNoSpace    a byte for the space level, and the list of nodes as text
//	any other      nothing
func appendReply(b []byte, r Reply, sink resp.Sink) []byte {
	code := byte(0)
	if r.Err != nil {
		code = codeUncertain // errors without a code arrive as ErrUncertain
		for c, err := range wireErrors {
			if errors.Is(r.Err, err) {
				code = c
			}
		}
	}

	b = append(b, code)
	b = AppendString(b, r.Leader)
	switch code {
	case 0:
	case codeNotLeader:
		if r.Term != 0 {
			b = binary.AppendUvarint(b, r.Term)
		}
		return b
	case codeNoSpace:
		why, ok := errors.AsType[*groupapi.NoSpaceError](r.Err)
		if !ok {
			why = &groupapi.NoSpaceError{Level: status.SpaceFull}
		}
		return append(append(b, byte(why.Level)), why.Where...)
	default:
		return b
	}
	b = binary.AppendUvarint(b, uint64(len(r.Replies)))
	for _, v := range r.Replies {
		b = v.AppendBinaryParts(b, sink)
		if sink != nil {
			b = sink.Take(b)
		}
	}
	if r.Scripted {
		return append(b, scriptedMark)
	}
	return resp.AppendText(b, r.data, sink)
}

// scriptedMark follows the replies of a request that ran scripts.
const scriptedMark = 1

// decodeReply is the inverse of [appendReply]. A malformed reply yields [groupapi.ErrUncertain], because its request
// may have been applied. The values are charged to hold first. If it has no room, the error is [replybudget.ErrNoRoom].
func decodeReply(b []byte, hold *replybudget.Hold) Reply {
	d := Decoder{Rest: b}
	code := d.Byte()
	r := Reply{Leader: string(d.Bytes())}
	b = d.Rest
	if d.Err != nil {
		return failed(groupapi.ErrUncertain)
	}

	if code != 0 {
		r.Err = wireErrors[code]
		switch {
		case r.Err == nil, code == codeNoSpace && (len(b) == 0 || b[0] > byte(status.SpaceFull)):
			r.Err = groupapi.ErrUncertain
		case code == codeNotLeader:
			r.Term, _ = binary.Uvarint(b)
		case code == codeNoSpace:
			r.Err = &groupapi.NoSpaceError{Level: status.SpaceLevel(b[0]), Where: string(b[1:])}
		}
		return r
	}

	n, used := binary.Uvarint(b)
	if used <= 0 || n > uint64(len(b)) {
		return failed(groupapi.ErrUncertain)
	}
	b = b[used:]
	if hold != nil {
		bytes := resp.CountBinary(b) * resp.ValueBytes
		if len(b) <= smallReply { // a larger buffer was charged before it was received
			bytes += int64(len(b))
		}
		if err := hold.Charge(bytes); err != nil {
			return failed(err)
		}
	}
	decode := resp.DecodeBinary
	if len(b) > smallReply {
		decode = resp.DecodeShared
	}
	// Do not trust the count: n values take far more memory than n bytes.
	if n > 0 {
		r.Replies = make([]resp.Value, 0, min(n, maxPrealloc))
	}
	for range n {
		v, rest, err := decode(b)
		if err != nil {
			return failed(groupapi.ErrUncertain)
		}
		r.Replies = append(r.Replies, v)
		b = rest
	}
	r.data = b
	r.Scripted = n > 0 && len(b) > 0 // only scriptedMark can follow RESP values
	return r
}

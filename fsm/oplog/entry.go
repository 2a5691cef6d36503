package oplog

import (
	"encoding/binary"
	"errors"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The format versions of entries: see the package comment. [Entry.Append] writes the lowest that fits.
const (
	plainVersion = 1
	// EntryVersion is the highest version. It adds the allowance.
	EntryVersion = 2
)

// ErrEntry is returned when a log entry is corrupt or was written by a newer release. The replica must stop:
// skipping the entry would make its state diverge.
var ErrEntry = errors.New("fsm: log entry not understood")

// Entry is the payload of a Raft log entry: a batch of requests, and the leader's clocks.
type Entry struct {
	Epoch uint64 // the group's epoch when the leader proposed the entry
	Term  uint64 // the Raft term in which the leader proposed it
	Stamp int64  // cluster clock at proposal, in ms
	Wall  int64  // wall time at proposal, in Unix ms
	// CheckIndex and CheckDigest are the index of an earlier entry and the leader's digest after it. A replica
	// with a different digest has diverged. CheckIndex 0 skips the check.
	CheckIndex  uint64
	CheckDigest uint64
	Allowance   Allowance
	Requests    []Request
}

// RequestKind determines how a request is executed.
type RequestKind byte

const (
	// Run executes calls in order.
	Run RequestKind = 1
	// RegisterProposer registers a proposer id. Requests from unregistered proposers are not executed.
	RegisterProposer RequestKind = 2
	// Exec executes calls in order as a transaction: waiters are served only after the last call.
	Exec RequestKind = 3
	// Effects carries the writes of calls that include scripts, which the leader has executed speculatively on
	// a fork. The machine applies the writes, and returns the leader's replies. Reads lists the keys that were
	// read; if they cannot all be listed, the leader sets StateVersion.
	Effects RequestKind = 4
	// Wait executes one blocking call. If the call cannot be served yet, a later request in the same entry may
	// still unblock it. The machine forgets it after the entry: the leader keeps the call, and adds it to each
	// entry that may serve it.
	Wait RequestKind = 5
	// FromLeader executes calls that the leader issues itself, such as expiring a session. They have no request
	// id and are not deduplicated. The leader observes their effect in the state.
	FromLeader RequestKind = 6
	// Chunk is a fragment of a large request, which is executed once its last chunk is applied.
	Chunk RequestKind = 7
	// Acknowledge has no calls. It lets the machine drop the replies below Acked, and those listed in Done.
	Acknowledge RequestKind = 8
)

// Request is a batch of calls from one connection. Its id (ProposerID, Seq) makes retries idempotent: the
// machine executes a request once, and answers duplicates with the cached replies.
type Request struct {
	Kind       RequestKind
	ProposerID uint64               // identifies one node process; blocking (Wait) requests use a second id
	Seq        uint64               // the proposer's sequence number, starting at 1
	Acked      uint64               // the proposer has received the replies to all requests with a lower Seq
	Node       string               // for RegisterProposer: the node id
	Reads      []command.KeyVersion // if one of these keys has changed, the request is not applied
	Calls      []command.Call
	// StateVersion is for Effects. If nonzero, the request is applied only if it equals the machine's state version.
	// It is used when a script's read set cannot be listed key by key.
	StateVersion uint64
	// Replies holds, for an Effects request, the replies that the leader computed.
	Replies []resp.Value
	// Done replaces Acked in Wait requests: it acknowledges earlier blocking calls individually, by Seq. With a
	// cumulative Acked, one call that blocks for hours would keep the replies of all later calls cached.
	// Acknowledge requests have it too.
	Done []uint64

	// Fragment is the content of a Chunk request, in which all other fields but the id are unset.
	Fragment Fragment
}

// Append appends the entry's bytes to b.
func (e *Entry) Append(b []byte) []byte {
	b = e.appendHeader(b, len(e.Requests))
	for i := range e.Requests {
		b = e.Requests[i].Append(b)
	}
	return b
}

// AppendEncoded appends the bytes of an entry whose requests are already encoded. It ignores
// e.Requests.
func (e *Entry) AppendEncoded(b []byte, requests ...[]byte) []byte {
	b = e.appendHeader(b, len(requests))
	for _, r := range requests {
		b = append(b, r...)
	}
	return b
}

func (e *Entry) appendHeader(b []byte, requests int) []byte {
	version := byte(plainVersion)
	if e.Allowance.Limited() {
		version = EntryVersion
	}
	b = append(b, version)
	b = binary.AppendUvarint(b, e.Epoch)
	b = binary.AppendUvarint(b, e.Term)
	b = binary.AppendVarint(b, e.Stamp)
	b = binary.AppendVarint(b, e.Wall)
	b = binary.AppendUvarint(b, e.CheckIndex)
	b = binary.BigEndian.AppendUint64(b, e.CheckDigest)
	if version == EntryVersion {
		b = binary.AppendVarint(b, e.Allowance.Limit)
		b = binary.AppendVarint(b, e.Allowance.Room)
		b = binary.AppendVarint(b, e.Allowance.Reserve)
	}
	return binary.AppendUvarint(b, uint64(requests))
}

// Append appends the request's bytes to b. Nodes forward requests in this form.
func (r *Request) Append(b []byte) []byte {
	b = append(b, byte(r.Kind))
	b = binary.BigEndian.AppendUint64(b, r.ProposerID)
	b = binary.AppendUvarint(b, r.Seq)
	b = binary.AppendUvarint(b, r.Acked)
	if r.Kind == RegisterProposer {
		return appendString(b, r.Node)
	}
	if r.Kind == Chunk {
		return r.Fragment.append(b)
	}
	b = binary.AppendUvarint(b, uint64(len(r.Reads)))
	for _, rv := range r.Reads {
		b = binary.AppendUvarint(b, uint64(rv.DB))
		b = appendString(b, rv.Key)
		b = binary.AppendUvarint(b, rv.Version)
	}
	b = AppendCalls(b, r.Calls)
	switch r.Kind {
	case Effects:
		b = binary.AppendUvarint(b, r.StateVersion)
		b = binary.AppendUvarint(b, uint64(len(r.Replies)))
		for _, v := range r.Replies {
			b = v.AppendBinary(b)
		}
	case Wait, Acknowledge:
		b = binary.AppendUvarint(b, uint64(len(r.Done)))
		for _, seq := range r.Done {
			b = binary.AppendUvarint(b, seq)
		}
	}
	return b
}

// clientBit is set in the encoded database number of a call if [command.Call.Client] follows. The number of databases
// is a power of two, so no valid database number has this bit.
const clientBit = command.Databases

// AppendCalls appends the bytes of calls to b.
func AppendCalls(b []byte, calls []command.Call) []byte {
	b = binary.AppendUvarint(b, uint64(len(calls)))
	for _, c := range calls {
		if c.Client != nil {
			b = binary.AppendUvarint(b, uint64(c.DB)|clientBit)
			b = appendString(b, *c.Client)
		} else {
			b = binary.AppendUvarint(b, uint64(c.DB))
		}
		b = binary.AppendUvarint(b, uint64(len(c.Args)))
		for _, a := range c.Args {
			b = appendString(b, a)
		}
	}
	return b
}

// CallsSize estimates the bytes that [AppendCalls] appends. It is exact for few and short arguments, and otherwise
// slightly too high.
func CallsSize(calls []command.Call) (n int) {
	sizeOf := func(length int) int { return 1 + length/128 }
	for i := range calls {
		c := &calls[i]
		n += 1 + sizeOf(len(c.Args))
		if c.Client != nil {
			n += sizeOf(len(*c.Client)) + len(*c.Client)
		}
		for _, a := range c.Args {
			n += min(sizeOf(len(a)), binary.MaxVarintLen32) + len(a)
		}
	}
	return sizeOf(len(calls)) + n
}

func appendString[T string | []byte](b []byte, s T) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

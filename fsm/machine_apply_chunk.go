package fsm

import (
	"fmt"
	"slices"

	"phonond/fsm/internal/codec"
	"phonond/fsm/oplog"
)

// partialRequest is a chunked request whose last chunk has not been applied yet.
type partialRequest struct {
	proposer, seq uint64
	data          []byte // append-only; clones share the array, and read only up to their own length
	whole         uint64 // length of the complete request, in bytes
}

// maxPartialRequests is the number of incomplete requests that the machine keeps. A leader writes at most two
// concurrently: a client's request and a script's effects.
const maxPartialRequests = 2

// maxPreallocBytes limits the buffer allocated up front for a declared request length.
const maxPreallocBytes = 64 << 20

// addChunk adds a chunk, and returns the reassembled request if it was the last. It then also sets m.mainArgument for
// [txn.storable], and the caller must clear that. missing is true if the chunk does not continue a buffered request,
// because an earlier chunk never reached the log or was evicted.
func (m *machine) addChunk(r *oplog.Request) (whole *oplog.Request, missing bool, err error) {
	i := slices.IndexFunc(m.partialRequests, func(u partialRequest) bool {
		return u.proposer == r.ProposerID && u.seq == r.Seq
	})
	// A first chunk starts its request afresh, and evicts the oldest incomplete request if there is no room.
	if r.Fragment.From == 0 {
		if i >= 0 {
			m.partialRequests = slices.Delete(m.partialRequests, i, i+1)
		}
		if len(m.partialRequests) == maxPartialRequests {
			m.partialRequests = m.partialRequests[1:]
		}
		i = len(m.partialRequests)
		m.partialRequests = append(m.partialRequests, partialRequest{
			proposer: r.ProposerID,
			seq:      r.Seq,
			data:     make([]byte, 0, min(r.Fragment.Whole, maxPreallocBytes)),
			whole:    r.Fragment.Whole,
		})
	}
	if i < 0 {
		return nil, true, nil
	}
	u := &m.partialRequests[i]
	continues := u.whole == r.Fragment.Whole && uint64(len(u.data)) == r.Fragment.From
	if !continues {
		return nil, true, nil
	}
	u.data = append(u.data, r.Fragment.Data...)
	if uint64(len(u.data)) < u.whole {
		return nil, false, nil
	}
	joined, rest, err := oplog.DecodeRequest(u.data)
	switch {
	case err != nil:
		return nil, false, err
	case len(rest) > 0 || joined.Kind == oplog.Chunk || joined.Kind == oplog.RegisterProposer:
		return nil, false, fmt.Errorf("%w: reassembled chunks are not a valid request", oplog.ErrEntry)
	}
	m.mainArgument = mainArgument(&joined, u.data)
	m.partialRequests = slices.Delete(m.partialRequests, i, i+1)
	return &joined, false, nil
}

// mainArgument returns the argument that fills nearly all of a reassembled request's buffer, or nil. Nothing else
// uses that buffer, and it never changes, so a key may keep the argument instead of a copy.
func mainArgument(r *oplog.Request, buffer []byte) []byte {
	for _, c := range r.Calls {
		for _, arg := range c.Args {
			if len(arg) > cap(buffer)-cap(buffer)/16 {
				return arg
			}
		}
	}
	return nil
}

func encodePartialRequests(e *codec.Encoder, list []partialRequest) {
	e.Uvarint(uint64(len(list)))
	for _, u := range list {
		e.Uint64(u.proposer)
		e.Uvarint(u.seq)
		e.Uvarint(u.whole)
		e.Text(string(u.data))
	}
}

func decodePartialRequests(d *codec.Decoder) (list []partialRequest) {
	n := d.Count()
	if d.Err == nil && (n > maxPartialRequests) {
		d.Failf("too many partial requests: %d", n)
	}
	for range n {
		u := partialRequest{proposer: d.Uint64(), seq: d.Uvarint(), whole: d.Uvarint(), data: []byte(d.Text())}
		if d.Err == nil && uint64(len(u.data)) >= u.whole {
			d.Failf("partial request of %d bytes already has %d", u.whole, len(u.data))
		}
		if d.Err != nil {
			return nil
		}
		list = append(list, u)
	}
	return list
}

package oplog

import "encoding/binary"

// A large request may be logged in chunks, interleaved with other requests, so that no entry is slow to
// replicate or to write. The machine reassembles the chunks, and executes the request with the last one.

// Fragment is a part of an encoded request.
type Fragment struct {
	Whole uint64 // the length of the encoded request
	From  uint64 // offset of Data in the encoded request
	Data  []byte
}

// AppendChunk appends to b a [Chunk] request that carries request[from:to].
func AppendChunk(b, request []byte, from, to int) []byte {
	d := decoder{b: request}
	kind := d.byte()
	proposer := d.uint64()
	seq := d.uvarint()
	if d.err != nil || RequestKind(kind) == Chunk {
		panic("oplog: AppendChunk: request is malformed or already a chunk")
	}
	p := Request{
		Kind:       Chunk,
		ProposerID: proposer,
		Seq:        seq,
		Fragment:   Fragment{Whole: uint64(len(request)), From: uint64(from), Data: request[from:to]},
	}
	return p.Append(b)
}

func (p *Fragment) append(b []byte) []byte {
	b = binary.AppendUvarint(b, p.Whole)
	b = binary.AppendUvarint(b, p.From)
	return appendString(b, p.Data)
}

func (d *decoder) chunk(p *Fragment) {
	*p = Fragment{Whole: d.uvarint(), From: d.uvarint(), Data: d.bytes()}
	fits := p.From <= p.Whole && uint64(len(p.Data)) <= p.Whole-p.From
	if d.err == nil && (!fits || len(p.Data) == 0) {
		d.fail("invalid chunk: offset %d, length %d, request length %d", p.From, len(p.Data), p.Whole)
	}
}

package rpc

import (
	"encoding/binary"
	"io"
	"iter"
)

// Replies larger than smallReply are sent in chunks, so that they do not delay smaller ones. Each chunk is
// encoded on demand; until then the values mostly share memory with the state machine.
const (
	smallReply = 64 << 10
	// maxQueuedLarge bounds the bytes of large replies queued on one connection.
	maxQueuedLarge = 1 << 30
)

// largeReplies is the queue of replies that are sent in chunks, one reply at a time.
type largeReplies struct {
	waiting []largeReply // waiting[0] is being sent
	size    int64
	next    func() (chunk []byte, more bool) // iterates over the reply being sent; nil between replies
	stop    func()
}

type largeReply struct {
	id   uint64
	size int64
	Reply
}

func (l *largeReplies) add(id uint64, r Reply, size int64) {
	l.waiting = append(l.waiting, largeReply{id: id, size: size, Reply: r})
	l.size += size
}

// append appends the next frame to b. A chunked reply consists of a frameChunk with an upper bound on its size, further
// ones with the data, and an empty frameReply.
func (l *largeReplies) append(b []byte) []byte {
	first := &l.waiting[0]
	if l.next == nil {
		l.next, l.stop = iter.Pull(first.chunks)
		return appendFrame(b, frameChunk, first.id, func(b []byte) []byte {
			return binary.BigEndian.AppendUint64(b, uint64(first.encodedSize()))
		})
	}
	if chunk, more := l.next(); more {
		return appendFrame(b, frameChunk, first.id, func(b []byte) []byte { return append(b, chunk...) })
	}
	b = appendFrame(b, frameReply, first.id, noPayload)
	l.pop()
	return b
}

func (l *largeReplies) pop() {
	l.end()
	l.size -= l.waiting[0].size
	defer l.waiting[0].hold.Release()
	l.waiting[0] = largeReply{} // release the replies
	l.waiting = l.waiting[1:]
}

// drop releases all replies, after the connection has failed.
func (l *largeReplies) drop() {
	for len(l.waiting) > 0 {
		l.pop()
	}
}

// end releases the iterator of the reply being sent.
func (l *largeReplies) end() {
	if l.next != nil {
		l.stop()
		l.next = nil
		l.stop = nil
	}
}

// chunks yields the encoded reply. Each chunk is valid until the next one is requested.
func (r Reply) chunks(yield func([]byte) bool) {
	s := &chunkSink{yield: yield}
	s.pass(appendReply(nil, r, s))
}

type chunkSink struct {
	yield func([]byte) bool
	ended bool
}

// Take yields b once it holds at least chunkSize bytes, the size that [sendAll] counts as progress.
func (s *chunkSink) Take(b []byte) []byte {
	if len(b) < chunkSize {
		return b
	}
	return s.pass(b)
}

func (s *chunkSink) pass(b []byte) []byte {
	if !s.ended {
		s.ended = !s.yield(b)
	}
	return b[:0]
}

// partialReplies holds the incomplete chunked replies by frame id. A reply that is being discarded is nil.
type partialReplies map[uint64][]byte

// read reads a chunk of n bytes. The first chunk of a reply holds only the total size, which admit must accept.
func (p partialReplies) read(r io.Reader, id uint64, n int64, admit func(id uint64, size int64) bool) error {
	got, begun := p[id]
	if !begun {
		var size [8]byte
		if n != int64(len(size)) {
			return errFrame
		}
		if _, err := io.ReadFull(r, size[:]); err != nil {
			return err
		}
		total := binary.BigEndian.Uint64(size[:])
		if total > maxChunkedReply {
			return errFrame
		}
		p[id] = nil
		if admit(id, int64(total)) {
			p[id] = make([]byte, 0, total)
		}
		return nil
	}
	if got == nil {
		_, err := io.CopyN(io.Discard, r, n)
		return err
	}
	end := len(got) + int(n)
	if end > cap(got) {
		return errFrame
	}
	p[id] = got[:end]
	_, err := io.ReadFull(r, got[len(got):end])
	return err
}

// complete returns the full payload of the reply that ends with frame f. ok is false if it was discarded.
func (p partialReplies) complete(f frame) (payload []byte, ok bool) {
	got, begun := p[f.id]
	if !begun {
		return f.payload, true
	}
	delete(p, f.id)
	return append(got, f.payload...), got != nil
}

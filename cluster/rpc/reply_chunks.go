package rpc

import (
	"encoding/binary"
	"io"
	"iter"
)

// Answers with more bytes than smallReply are sent in parts, so that shorter ones need not wait for them. They are encoded
// part by part: until then, their replies mostly share the memory of the state.
const (
	smallReply = 64 << 10
	// maxQueuedLarge is how many bytes of long answers may wait to be sent over one connection.
	maxQueuedLarge = 1 << 30
)

// acceptsChunks is the payload of a ping by which a node says that it accepts an answer in parts. Nodes of release 0.1.0 do
// not send it, and ignore it.
var acceptsChunks = []byte{1}

// largeReplies are the answers that are sent in parts, one after the other.
type largeReplies struct {
	waiting []largeReply // the first of them is being sent
	size    int64
	next    func() (chunk []byte, more bool) // of the answer that is being sent, else nil
	stop    func()
}

type largeReply struct {
	id   uint64
	size int64
	Reply
}

func (l *largeReplies) add(id uint64, a Reply, size int64) {
	l.waiting = append(l.waiting, largeReply{id, size, a})
	l.size += size
}

// append appends the next frame: a part of an answer, or a whole one if the other node does not accept parts.
func (l *largeReplies) append(b []byte, chunks bool) []byte {
	first := &l.waiting[0]
	if !chunks {
		b = appendFrame(b, frameReply, first.id, first.Append)
		l.pop()
		return b
	}
	if l.next == nil {
		l.next, l.stop = iter.Pull(first.chunks)
		return appendFrame(b, frameChunk, first.id, func(b []byte) []byte { return binary.BigEndian.AppendUint64(b, uint64(first.size)) })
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
	l.waiting[0] = largeReply{} // release the replies
	l.waiting = l.waiting[1:]
}

// end gives up the answer that is being sent.
func (l *largeReplies) end() {
	if l.next != nil {
		l.stop()
		l.next, l.stop = nil, nil
	}
}

// parts yields the encoded answer. Each part is valid until the next one is asked for.
func (a Reply) chunks(yield func([]byte) bool) {
	s := &chunkSink{yield: yield}
	s.pass(appendReply(nil, a, s))
}

type chunkSink struct {
	yield func([]byte) bool
	ended bool
}

// Take passes on parts of chunkSize bytes and more: [sendAll] notes that they were accepted.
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

// partial has the long answers of which only some parts have arrived, by the ids of their frames.
type partialReplies map[uint64][]byte

// read reads the payload of a part, whose length is n. The first part has only the size of the answer.
func (p partialReplies) read(r io.Reader, id uint64, n int64) error {
	got, begun := p[id]
	if !begun {
		var size [8]byte
		if n != int64(len(size)) {
			return errFrame
		}
		if _, err := io.ReadFull(r, size[:]); err != nil {
			return err
		}
		cond := binary.BigEndian.Uint64(size[:])
		if cond > maxChunkedReply {
			return errFrame
		}
		p[id] = make([]byte, 0, cond)
		return nil
	}
	end := len(got) + int(n)
	if end > cap(got) {
		return errFrame
	}
	p[id] = got[:end]
	_, err := io.ReadFull(r, got[len(got):end])
	return err
}

// complete returns the whole payload of a reply.
func (p partialReplies) complete(f frame) []byte {
	got, begun := p[f.id]
	if !begun {
		return f.payload
	}
	delete(p, f.id)
	return append(got, f.payload...)
}

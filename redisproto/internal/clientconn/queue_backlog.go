package clientconn

import "sync"

// backlog is a byte queue made of chunks, so that growing it copies nothing.
type backlog []*[]byte

// smallChunk is the size of a backlog's first chunks. The budget counts only the bytes in use, so a short backlog must
// not take a whole writeChunk.
const smallChunk = 4 << 10

var (
	smallChunks = sync.Pool{New: func() any { return new(make([]byte, 0, smallChunk)) }}
	largeChunks = sync.Pool{New: func() any { return new(make([]byte, 0, writeChunk)) }}
)

// add appends a copy of b and returns the longer backlog.
func (q backlog) add(b []byte) backlog {
	for len(b) > 0 {
		if len(q) == 0 || len(*q[len(q)-1]) == cap(*q[len(q)-1]) {
			pool := &largeChunks
			if len(q)*smallChunk+len(b) < writeChunk/2 && (len(q) == 0 || cap(*q[len(q)-1]) == smallChunk) {
				pool = &smallChunks
			}
			q = append(q, pool.Get().(*[]byte))
		}
		last := q[len(q)-1]
		n := min(len(b), cap(*last)-len(*last))
		*last, b = append(*last, b[:n]...), b[n:]
	}
	return q
}

// free returns the chunks to their pools.
func (q backlog) free() {
	for i, p := range q {
		q[i] = nil
		if *p = (*p)[:0]; cap(*p) == smallChunk {
			smallChunks.Put(p)
		} else {
			largeChunks.Put(p)
		}
	}
}

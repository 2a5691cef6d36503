package fsm

import (
	"slices"
	"sync/atomic"
)

// chunkList is an immutable list of staged items. Appending takes amortized constant time, because a paced restore
// stages tens of thousands of chunks.
type chunkList struct {
	chunks []string
	bytes  int64
	// claimed is the length of the longest list in the array of chunks. Copies of the state share that array, so only
	// the first of them to append may do so in place.
	claimed *atomic.Int64
}

// with returns the list with one more chunk, and leaves l unchanged.
func (l chunkList) with(chunk string) chunkList {
	if chunk == "" {
		return l
	}
	n := int64(len(l.chunks))
	if l.claimed == nil || !l.claimed.CompareAndSwap(n, n+1) {
		// The next element of the array may belong to another copy. Clipping makes append allocate a new array.
		l.chunks = slices.Clip(l.chunks)
		l.claimed = new(atomic.Int64)
		l.claimed.Store(n + 1)
	}
	l.chunks = append(l.chunks, chunk)
	l.bytes += int64(len(chunk))
	return l
}

// cutBlock returns about one block's worth of items from a list that is not empty, and the rest.
func (l chunkList) cutBlock() (items []byte, rest chunkList) {
	items = []byte(l.chunks[0])
	chunks := l.chunks[1:]
	for len(chunks) > 0 && len(items)+len(chunks[0]) <= BackupBlock {
		items = append(items, chunks[0]...)
		chunks = chunks[1:]
	}
	// The old array would keep the applied chunks in memory.
	return items, chunkList{chunks: slices.Clone(chunks), bytes: l.bytes - int64(len(items))}
}

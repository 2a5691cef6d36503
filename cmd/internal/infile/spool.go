package infile

import (
	"bytes"
	"compress/flate"
	"fmt"
	"io"
	"os"
	"sync"
)

const (
	blockSize    = 256 << 10
	cachedBlocks = 64 // covers the pages that the workers of an import read at one time
)

// spool gives random access to a stream by keeping what it has read in a temporary file. The file consists of
// separately compressed blocks, so it takes about as much space as the gzipped stream, however far that expands.
type spool struct {
	mu     sync.Mutex
	in     io.Reader
	err    error // why there are no more blocks: io.EOF at the end of the stream
	file   *os.File
	size   int64   // of file
	starts []int64 // the offset of each block in file
	packer *flate.Writer
	cache  [cachedBlocks]block // by block number modulo cachedBlocks
}

type block struct {
	number int64
	data   []byte // shorter than blockSize only in the last block
}

// ReadAt implements [io.ReaderAt].
func (s *spool) ReadAt(p []byte, offset int64) (n int, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n < len(p) {
		at := offset + int64(n)
		data, err := s.block(at / blockSize)
		if err != nil {
			return n, err
		}
		if at%blockSize >= int64(len(data)) {
			return n, io.EOF
		}
		n += copy(p[n:], data[at%blockSize:])
	}
	return n, nil
}

func (s *spool) block(number int64) ([]byte, error) {
	for number >= int64(len(s.starts)) {
		if s.err != nil {
			return nil, s.err
		}
		s.err = s.extend()
	}
	cached := &s.cache[number%cachedBlocks]
	if cached.data == nil || cached.number != number {
		data, err := readBlock(flate.NewReader(io.NewSectionReader(s.file, s.starts[number], s.size)))
		if err != nil {
			return nil, fmt.Errorf("cannot read the temporary copy of the input: %v", err)
		}
		*cached = block{number: number, data: data}
	}
	return cached.data, nil
}

func readBlock(r io.Reader) ([]byte, error) {
	b := bytes.NewBuffer(make([]byte, 0, blockSize+bytes.MinRead))
	_, err := b.ReadFrom(io.LimitReader(r, blockSize))
	return b.Bytes(), err
}

// extend adds the next block of the stream. It returns io.EOF if that was the last.
func (s *spool) extend() error {
	data, err := readBlock(s.in)
	if err != nil {
		return err
	}
	number := int64(len(s.starts))
	if err := s.store(data); err != nil {
		return fmt.Errorf("cannot keep a temporary copy of the input (set TMPDIR to a directory with room for it): %w", err)
	}
	s.cache[number%cachedBlocks] = block{number: number, data: data}
	if len(data) < blockSize {
		return io.EOF
	}
	return nil
}

func (s *spool) store(data []byte) (err error) {
	if s.file == nil {
		s.file, err = os.CreateTemp("", "phononctl-*")
		if err != nil {
			return err
		}
		// Unlink the file while it is empty, so that no data outlives the process, even if that is killed.
		if err := os.Remove(s.file.Name()); err != nil {
			return err
		}
		s.packer, _ = flate.NewWriter(nil, flate.BestSpeed) // the level is valid
	}

	var packed bytes.Buffer // writes to it cannot fail
	s.packer.Reset(&packed)
	s.packer.Write(data)
	s.packer.Close()
	n, err := packed.WriteTo(s.file)
	if err == nil {
		s.starts = append(s.starts, s.size)
		s.size += n
	}
	return err
}

func (s *spool) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file != nil {
		s.file.Close()
	}
}

package logfile

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"math"
	"slices"
)

// inflater reads a gzip file at the offsets of its original.
type inflater struct {
	path   string
	stored *io.SectionReader
	stream io.Reader // nil before the first read
	offset int64     // of the stream
	recent []byte    // what was read last, because going back means starting again
}

// read returns fewer bytes only at the end of the file.
func (z *inflater) read(ctx context.Context, offset, size int64) ([]byte, error) {
	if back := z.offset - offset; z.stream != nil && 0 <= back && back <= int64(len(z.recent)) {
		z.recent = slices.Clone(z.recent[int64(len(z.recent))-back:])
	} else if err := z.seek(ctx, offset); err != nil {
		return nil, err
	}
	buffer := bytes.NewBuffer(z.recent)
	_, err := z.copy(ctx, buffer, size-int64(len(z.recent)))
	z.recent = buffer.Bytes()
	return z.recent[:min(size, int64(len(z.recent)))], err
}

func (z *inflater) size(ctx context.Context) (int64, error) {
	err := z.seek(ctx, math.MaxInt64)
	return z.offset, err
}

// seek stops at the end of the file.
func (z *inflater) seek(ctx context.Context, offset int64) error {
	z.recent = nil
	if z.stream == nil || offset < z.offset {
		z.offset = 0
		switch stream, err := gzip.NewReader(io.NewSectionReader(z.stored, 0, z.stored.Size())); err {
		case nil:
			z.stream = stream
		case io.EOF:
			z.stream = bytes.NewReader(nil)
		default:
			return z.damaged(err)
		}
	}
	for z.offset < offset {
		if n, err := z.copy(ctx, io.Discard, min(offset-z.offset, maxLine)); n == 0 || err != nil {
			return err
		}
	}
	return nil
}

func (z *inflater) copy(ctx context.Context, to io.Writer, most int64) (int64, error) {
	n, err := io.Copy(to, io.LimitReader(z.stream, most))
	z.offset += n
	if err != nil {
		return n, z.damaged(err)
	}
	return n, ctx.Err()
}

func (z *inflater) damaged(err error) error {
	return fmt.Errorf("%w: %s: %w; replace it, or move it away", ErrUnreadable, z.path, err)
}

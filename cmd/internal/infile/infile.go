// Package infile opens the input of a restore or an import: a file, a pipe or standard input, gzipped or not. These
// commands check all of their input before they change a key, so they read it more than once.
package infile

import (
	"bufio"
	"compress/flate"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"

	"golang.org/x/term"
)

// Stdin is the name that stands for standard input.
const Stdin = "-"

const gzipMagic = "\x1f\x8b"

// File is the decompressed input. A pipe or a gzip file is consumed only as far as it is read, so a caller can refuse
// it without waiting for its end. ReadAt may be called concurrently.
type File struct {
	*io.SectionReader
	name  string
	info  fs.FileInfo // nil if standard input is not a file
	file  *os.File    // nil unless the input is a regular file
	spool *spool      // nil if file is read in place
	stop  context.CancelFunc
}

// Open opens the named file, or stdin if name is [Stdin]. Reads of a pipe or a gzip file fail once ctx is done.
func Open(ctx context.Context, name string, stdin io.Reader) (*File, error) {
	f := &File{name: name}
	ctx, f.stop = context.WithCancel(ctx)
	var err error
	if name == Stdin {
		err = f.openStdin(ctx, stdin)
	} else {
		err = f.openPath(ctx)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func (f *File) openStdin(ctx context.Context, stdin io.Reader) (err error) {
	if file, ok := stdin.(*os.File); ok {
		if term.IsTerminal(int(file.Fd())) {
			return errors.New("standard input is a terminal: pipe the data into phononctl, or name a file")
		}
		f.info, err = file.Stat()
		if err != nil {
			return err
		}
	}
	f.name = "standard input"
	f.stream(ctx, func() (io.ReadCloser, error) { return io.NopCloser(stdin), nil })
	return nil
}

func (f *File) openPath(ctx context.Context) (err error) {
	f.info, err = os.Stat(f.name)
	switch {
	case err != nil:
		return err
	case f.info.IsDir():
		return fmt.Errorf("%s is a directory, not a file", f.name)
	case f.info.Mode().Type() == fs.ModeNamedPipe:
		f.stream(ctx, func() (io.ReadCloser, error) { return os.Open(f.name) })
		return nil
	case !f.info.Mode().IsRegular():
		return fmt.Errorf("%s is not a regular file or a pipe", f.name)
	}

	f.file, err = os.Open(f.name)
	if err != nil {
		return err
	}
	f.info, err = f.file.Stat() // the file may have been replaced since os.Stat
	if err != nil {
		return err
	}

	start := make([]byte, len(gzipMagic))
	if n, _ := f.file.ReadAt(start, 0); string(start[:n]) == gzipMagic { // the next read reports an error
		f.stream(ctx, func() (io.ReadCloser, error) { return io.NopCloser(f.file), nil })
	} else {
		f.SectionReader = io.NewSectionReader(f.file, 0, f.info.Size())
	}
	return nil
}

// stream makes f read through a spool. The input is opened and read by a goroutine, because on a pipe both can block,
// and cannot be interrupted.
func (f *File) stream(ctx context.Context, open func() (io.ReadCloser, error)) {
	r, w := io.Pipe()
	context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })
	go func() {
		in, err := open()
		if err == nil {
			defer in.Close()
			err = decompress(w, bufio.NewReaderSize(in, 64<<10))
		}
		w.CloseWithError(err)
	}()
	f.spool = &spool{in: r}
	f.SectionReader = io.NewSectionReader(f.spool, 0, math.MaxInt64)
}

// decompress copies in to w, decompressing it if it is gzipped.
func decompress(w io.Writer, in *bufio.Reader) error {
	start, err := in.Peek(len(gzipMagic))
	if err != nil && err != io.EOF {
		return err
	}
	if string(start) != gzipMagic {
		_, err = io.Copy(w, in)
		return err
	}

	err = gunzip(w, in)
	_, corrupt := errors.AsType[flate.CorruptInputError](err)
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("the gzip data is cut short")
	case corrupt || errors.Is(err, gzip.ErrChecksum) || errors.Is(err, gzip.ErrHeader):
		return fmt.Errorf("the gzip data is damaged: %w", err)
	}
	return err
}

// gunzip decompresses all members of a gzip stream. Unlike package gzip, it ignores padding after a member.
func gunzip(w io.Writer, in *bufio.Reader) error {
	var z gzip.Reader
	for {
		b, err := in.ReadByte()
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case b == 0 || b == '\r' || b == '\n':
			continue
		}
		in.UnreadByte()
		if err := z.Reset(in); err != nil {
			return err
		}
		z.Multistream(false)
		if _, err := io.Copy(w, &z); err != nil {
			return err
		}
	}
}

// Name returns the name for messages.
func (f *File) Name() string { return f.name }

// Once returns a reader for a single pass, which needs no temporary file. It replaces all other reads of f.
func (f *File) Once() io.Reader {
	if f.spool != nil {
		return f.spool.in
	}
	return f
}

// SameFile reports whether info describes the file that f reads.
func (f *File) SameFile(info fs.FileInfo) bool { return os.SameFile(f.info, info) }

// Streamed reports whether the input is a pipe or a gzip file, whose Size is [math.MaxInt64].
func (f *File) Streamed() bool { return f.spool != nil }

// IsPipe reports whether the input cannot be read again by its name.
func (f *File) IsPipe() bool { return f.file == nil }

// Modified reports whether two passes may have read different data, because the file was overwritten.
func (f *File) Modified() bool {
	if f.spool != nil {
		return false
	}
	now, err := f.file.Stat()
	return err == nil && (now.Size() != f.info.Size() || !now.ModTime().Equal(f.info.ModTime()))
}

// Close releases the input and its temporary file.
func (f *File) Close() {
	f.stop()
	if f.file != nil {
		f.file.Close()
	}
	if f.spool != nil {
		f.spool.close()
	}
}

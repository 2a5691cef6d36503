//go:build unix

package infile

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func gzipped(data []byte) []byte {
	var b bytes.Buffer
	z, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed)
	z.Write(data)
	z.Close()
	return b.Bytes()
}

// sample returns n compressible bytes in which no two blocks are equal.
func sample(n int) (b []byte) {
	for len(b) < n {
		b = fmt.Appendf(b, "%999d", len(b))
	}
	return b[:n]
}

// open offers data as a "file", as a "fifo" or on "stdin".
func open(t *testing.T, kind string, data []byte) *File {
	t.Helper()
	name := filepath.Join(t.TempDir(), kind)
	switch kind {
	case "file":
		must(t, os.WriteFile(name, data, 0o600))
	case "fifo":
		must(t, syscall.Mkfifo(name, 0o600))
		go os.WriteFile(name, data, 0o600)
	default:
		name = Stdin
	}
	f, err := Open(t.Context(), name, bytes.NewReader(data))
	must(t, err)
	t.Cleanup(f.Close)
	return f
}

func readTwice(t *testing.T, f *File, want []byte) {
	t.Helper()
	for pass := range 2 {
		if got, err := io.ReadAll(f); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%s, pass %d: read %d bytes, %v; want the %d that were written", f.Name(), pass, len(got), err, len(want))
		}
		f.Seek(0, io.SeekStart)
	}
}

func TestEveryKindOfInputCanBeReadTwice(t *testing.T) {
	for _, n := range []int{0, 1, blockSize - 1, blockSize, blockSize + 1} {
		want := sample(n)
		for _, data := range [][]byte{
			want, gzipped(want), slices.Concat(gzipped(want[:n/2]), gzipped(want[n/2:]), []byte("\n\x00")),
		} {
			for _, kind := range []string{"file", "fifo", "stdin"} {
				readTwice(t, open(t, kind, data), want)
			}
		}
	}
}

func TestSpoolIsCompressedAndHasNoName(t *testing.T) {
	want, dir := sample((cachedBlocks+2)*blockSize), t.TempDir()
	t.Setenv("TMPDIR", dir)
	packed := gzipped(want)
	f := open(t, "stdin", packed)
	_, err := f.ReadAt(make([]byte, 9), 0)
	if err != nil || len(f.spool.starts) != 1 {
		t.Errorf("reading the header took %d blocks, %v", len(f.spool.starts), err)
	}
	readTwice(t, f, want)
	info, err := f.spool.file.Stat()
	must(t, err)
	if names, _ := os.ReadDir(dir); len(names) > 0 || info.Mode().Perm() != 0o600 || info.Size() > 2*int64(len(packed)) {
		t.Errorf("the spool has the names %v, mode %v, and %d bytes for an input of %d",
			names, info.Mode(), info.Size(), len(packed))
	}
}

func TestOnlySeveralPassesNeedATemporaryDirectory(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	if got, err := io.ReadAll(open(t, "stdin", gzipped([]byte("data"))).Once()); err != nil || string(got) != "data" {
		t.Errorf("one pass read %q, %v", got, err)
	}
	if _, err := io.ReadAll(open(t, "stdin", []byte("data"))); err == nil || !strings.Contains(err.Error(), "set TMPDIR") {
		t.Errorf("error = %v", err)
	}
}

func TestDefectsAreNotMistakenForTheEnd(t *testing.T) {
	check := func(in io.Reader, want string) {
		t.Helper()
		f, err := Open(t.Context(), Stdin, in)
		must(t, err)
		defer f.Close()
		if _, err := io.ReadAll(f); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error = %v, want %q", err, want)
		}
	}
	good := gzipped(sample(5000))
	for n := len(gzipMagic); n < len(good); n++ {
		check(bytes.NewReader(good[:n]), "cut short")
	}
	for _, at := range []int{2, len(good) - 8, len(good) - 1} {
		bad := slices.Clone(good)
		bad[at]++
		check(bytes.NewReader(bad), "damaged")
	}
	check(io.MultiReader(strings.NewReader("data"), iotest.ErrReader(syscall.EIO)), syscall.EIO.Error())
}

func TestWaitForAWriterCanBeInterrupted(t *testing.T) {
	name := filepath.Join(t.TempDir(), "fifo")
	must(t, syscall.Mkfifo(name, 0o600))
	ctx, cancel := context.WithCancel(t.Context())
	f, err := Open(ctx, name, nil)
	must(t, err)
	defer f.Close()
	go cancel()
	if _, err := io.ReadAll(f); !errors.Is(err, context.Canceled) {
		t.Errorf("error = %v", err)
	}
}

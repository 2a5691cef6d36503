//go:build unix

package proctest

import (
	"bytes"
	"os"
	"syscall"
	"testing"
)

// FullPipe returns a pipe that is full of empty lines, so that the next write blocks until r is read. Closing r breaks
// the pipe instead. Both ends are closed when the test ends.
func FullPipe(t testing.TB) (r, w *os.File) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); w.Close() })
	fd := int(w.Fd())
	if err := syscall.SetNonblock(fd, true); err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{4 << 10, 1} {
		for err = nil; err == nil; {
			_, err = syscall.Write(fd, bytes.Repeat([]byte("\n"), size))
		}
	}
	if err := syscall.SetNonblock(fd, false); err != nil {
		t.Fatal(err)
	}
	return r, w
}

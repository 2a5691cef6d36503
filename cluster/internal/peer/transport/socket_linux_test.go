package transport

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"syscall"
	"testing"
	"time"
)

func socketPair(t *testing.T) (dialled, accepted *socket) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	wrap := func(c net.Conn, err error) *socket {
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return bypassScheduler(c).(*socket)
	}
	return wrap(net.Dial("tcp", l.Addr().String())), wrap(l.Accept())
}

func TestSocketDeliversWritesThatExceedItsBuffer(t *testing.T) {
	from, to := socketPair(t)
	from.Conn.(*net.TCPConn).SetWriteBuffer(4096)
	want := make([]byte, 1<<20)
	rand.NewChaCha8([32]byte{}).Read(want)
	go func() {
		defer from.Close()
		for rest, size := want, 1; len(rest) > 0; size *= 2 {
			piece := rest[:min(size, len(rest))]
			if n, err := from.Write(piece); n != len(piece) || err != nil {
				t.Errorf("wrote %d of %d bytes: %v", n, len(piece), err)
			}
			rest = rest[len(piece):]
		}
	}()
	if got, err := io.ReadAll(to); err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %d bytes, which differ from the %d written: %v", len(got), len(want), err)
	}
}

func TestSocketReturnsTheErrorsOfPackageNet(t *testing.T) {
	reset := func(_, peer *socket) {
		peer.Conn.(*net.TCPConn).SetLinger(0)
		peer.Close()
	}
	for _, tc := range []struct {
		fault       func(s, peer *socket)
		read, write error
	}{
		{func(s, _ *socket) { s.SetDeadline(time.Unix(1, 0)) }, os.ErrDeadlineExceeded, os.ErrDeadlineExceeded},
		{func(s, _ *socket) { go s.Close() }, net.ErrClosed, net.ErrClosed},
		{reset, syscall.ECONNRESET, syscall.EPIPE},
	} {
		s, peer := socketPair(t)
		tc.fault(s, peer)
		b := []byte("x")
		if _, err := s.Read(b); !errors.Is(err, tc.read) {
			t.Errorf("read: got %v, want %v", err, tc.read)
		}
		_, err := s.Write(b)
		_, want := s.Conn.Write(b)
		if !errors.Is(err, tc.write) || err.Error() != want.Error() {
			t.Errorf("write: got %v, want %v", err, want)
		}
	}
}

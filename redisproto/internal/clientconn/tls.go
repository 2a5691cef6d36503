package clientconn

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"syscall"
	"time"
)

// ErrWouldBlock is returned by a read that does not wait, if no bytes have arrived. It is a temporary [net.Error], so
// crypto/tls keeps a partial record and continues with it in the next read.
var ErrWouldBlock error = syscall.EAGAIN

// secureConn is a client's TLS connection. [tls.Conn.Read] returns one record at a time, and cannot tell whether it
// would block. So secureConn reads the socket itself, and passes crypto/tls only what has arrived. As on a plain
// connection, one read then takes one system call and returns all available input.
type secureConn struct {
	*tls.Conn
	records recordSource
	// buffered is set if crypto/tls or records may hold input that needs no more bytes from the socket. The socket
	// does not become readable for such input.
	buffered bool
	filled   bool // the last read of the socket filled its buffer
}

// recordSource is the connection below crypto/tls. After the handshake, its reads never reach the socket.
type recordSource struct {
	net.Conn
	established bool
	received    *[]byte // ciphertext from the socket; nil once it has all been read
	next        int     // offset of the first unread byte in received
}

func newSecureConn(conn net.Conn, config *tls.Config) *secureConn {
	s := &secureConn{records: recordSource{Conn: conn}, buffered: true} // the handshake may read beyond its last record
	s.Conn = tls.Server(&s.records, config)
	return s
}

// handshake performs the TLS handshake, unless it is complete.
func (s *secureConn) handshake(timeout time.Duration) error {
	if s.records.established {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	err := s.HandshakeContext(ctx)
	s.records.established = err == nil
	return err
}

// Read waits for plaintext, and returns as much as has arrived.
func (s *secureConn) Read(b []byte) (int, error) { return s.readFrom(s.records.Conn.Read, b) }

// readFrom is like Read, but gets the ciphertext from receive. It blocks only if receive does.
func (s *secureConn) readFrom(receive func([]byte) (int, error), b []byte) (int, error) {
	for {
		if n, err := s.decrypt(b); n > 0 || err != nil {
			return n, err
		}
		room := b[:min(len(b), writeChunk)] // receive into b, so that an idle connection holds no second buffer
		n, err := receive(room)
		if n == 0 {
			return 0, err
		}
		s.records.add(room[:n])
		s.buffered = true
		s.filled = n == len(room)
	}
}

// decrypt fills b from the complete records that have been received. An error that follows plaintext is left for the
// next call, to which crypto/tls repeats it.
func (s *secureConn) decrypt(b []byte) (n int, err error) {
	for s.buffered && n < len(b) && err == nil {
		var more int
		more, err = s.Conn.Read(b[n:])
		n += more
		if errors.Is(err, ErrWouldBlock) {
			s.buffered = false
			err = nil
		}
	}
	if n > 0 {
		return n, nil
	}
	return 0, err
}

// add stores at most one chunk of ciphertext. All earlier ciphertext must have been read.
func (r *recordSource) add(ciphertext []byte) {
	r.received = largeChunks.Get().(*[]byte)
	r.next = 0
	*r.received = append(*r.received, ciphertext...)
}

func (r *recordSource) Read(b []byte) (int, error) {
	switch {
	case !r.established:
		return r.Conn.Read(b)
	case r.received == nil:
		return 0, ErrWouldBlock
	}
	n := copy(b, (*r.received)[r.next:])
	r.next += n
	if r.next == len(*r.received) {
		backlog{r.received}.free()
		r.received = nil
	}
	return n, nil
}

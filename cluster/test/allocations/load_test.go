//go:build linux && !race

package allocations

import (
	"bytes"
	"net"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"phonond/cluster/test/clustertest"
	"phonond/scripts/harness/respclient"
)

// request is an encoded command, and the expected prefix of its reply.
type request struct{ command, reply []byte }

func newRequest(reply string, args ...string) request {
	return request{respclient.AppendCommand(nil, args...), []byte(reply)}
}

// step has a request for each client.
type step []request

// load is a set of clients that work in lockstep, so that the requests of a step form one batch.
type load struct {
	t        *testing.T
	clients  []client
	prepared int // the number of operations so far
	reply    [512]byte
}

type client struct {
	net.Conn
	fd uintptr
}

func newLoad(t *testing.T, port *clientPort, clients int) *load {
	l := &load{t: t}
	var login step
	for range clients {
		conn := port.dial(t)
		conn.SetDeadline(time.Now().Add(time.Minute)) // a real socket counts this in real time
		c := client{Conn: conn}
		raw, err := conn.SyscallConn()
		if err == nil {
			err = raw.Control(func(fd uintptr) { c.fd = fd })
		}
		if err != nil {
			t.Fatal(err)
		}
		l.clients = append(l.clients, c)
		login = append(login, newRequest("+OK", "AUTH", clustertest.Password))
	}
	l.run([]step{login})
	return l
}

func (l *load) close() {
	for _, c := range l.clients {
		c.Close()
	}
}

// prepare encodes the next n operations of every client.
func (l *load) prepare(op operation, n int) (all []step) {
	for range n {
		steps := make([]step, len(op(0, 0)))
		for client := range l.clients {
			for i, r := range op(client, l.prepared) {
				steps[i] = append(steps[i], r)
			}
			l.prepared++
		}
		all = append(all, steps...)
	}
	return all
}

// run sends the requests and checks the replies. It allocates nothing itself.
func (l *load) run(steps []step) {
	for _, s := range steps {
		for i, c := range l.clients {
			if err := c.send(s[i].command); err != nil {
				l.t.Fatal(err)
			}
		}
		for i, c := range l.clients {
			n, err := c.Read(l.reply[:]) // a small reply arrives in one piece
			if err != nil {
				l.t.Fatalf("%.80q: %v; does the server wait for a timer? Virtual time stands still", s[i].command, err)
			}
			if !bytes.HasPrefix(l.reply[:n], s[i].reply) {
				l.t.Fatalf("unexpected reply to %.80q: %q", s[i].command, l.reply[:n])
			}
		}
	}
}

// send bypasses the scheduler, which would let the server start on a part of the step.
func (c client) send(b []byte) error {
	n, _, errno := syscall.RawSyscall(syscall.SYS_WRITE, c.fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	if errno != 0 {
		return errno
	}
	if int(n) == len(b) {
		return nil
	}
	_, err := c.Write(b[n:])
	return err
}

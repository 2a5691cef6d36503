package cluster

import (
	"bufio"
	"errors"
	"io"
	"net"
	"sync"

	"phonond/redisproto"
)

// Alive checks that this process still works: it returns nil after a client was answered and the state
// of each group was read. In a process that hangs, it does not return; the caller is a watchdog. The
// client's connection is in memory, so it needs neither a file descriptor nor a password.
func (n *Node) Alive() error {
	client, err := n.dialInside("", "")
	if err != nil {
		return err
	}
	defer client.Close()
	go io.WriteString(client, "PING\r\n") // in the background: a server that rejects a client does not read from it
	// Any reply proves that the server works, even the error that a password is needed or that there
	// are too many clients.
	if _, err := bufio.NewReader(client).ReadString('\n'); err != nil {
		return err
	}
	n.Statuses()
	return nil
}

// dialInside connects to this node as a user, who needs no password. The user "" may do everything.
func (n *Node) dialInside(user, addr string) (net.Conn, error) {
	client, server := net.Pipe()
	if !n.inside.give(redisproto.Inside(server, user, addr)) {
		client.Close()
		return nil, errors.New("the node stops")
	}
	return client, nil
}

// inside is a listener for connections from within the process.
type inside struct {
	conns chan net.Conn
	done  chan struct{}
	close sync.Once
}

func newInside() *inside { return &inside{conns: make(chan net.Conn), done: make(chan struct{})} }

// give passes a connection to Accept. It returns false if the listener is closed.
func (l *inside) give(c net.Conn) bool {
	select {
	case l.conns <- c:
		return true
	case <-l.done:
		c.Close()
		return false
	}
}

func (l *inside) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *inside) Close() error {
	l.close.Do(func() { close(l.done) })
	return nil
}

func (l *inside) Addr() net.Addr { return &net.UnixAddr{Name: "pipe", Net: "pipe"} }

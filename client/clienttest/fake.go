// Package clienttest provides a fake node for testing clients such as package client and phononctl. It speaks
// RESP2 and RESP3, returns canned replies, and stores no data.
package clienttest

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/tidwall/redcon"
)

// Map is a map reply: alternating names and values.
type Map []any

// Status is a simple string, such as OK.
type Status string

// Error is an error reply, with its prefix such as "ERR ".
type Error string

// Never is the absence of a reply, as for a command that blocks forever.
type Never struct{}

// Error replies of a real server.
const (
	wrongPassword = Error("WRONGPASS invalid username-password pair or user is disabled.")
	noPassword    = Error("NOAUTH Authentication required.")
	unknown       = "ERR unknown command '%s', with args beginning with: "
)

// Node is a fake node.
type Node struct {
	// Addr is the address of the node.
	Addr string

	mu       sync.Mutex
	replies  map[string]any
	received []string
	resp3    bool
	password string
	drop     map[string]int
	hung     chan struct{} // closed when the test ends; nil unless Hang was called
}

// Option changes how a node behaves.
type Option func(*Node)

// RESP2 makes the node reject HELLO, so that clients fall back to RESP2.
func RESP2() Option { return func(n *Node) { n.resp3 = false } }

// Password makes a node require a password.
func Password(password string) Option { return func(n *Node) { n.password = password } }

// Drop makes the node close the connection without replying for the first times calls of command.
func Drop(command string, times int) Option {
	return func(n *Node) { n.drop[strings.ToUpper(command)] = times }
}

// Start runs a node on a free port of 127.0.0.1 until the test ends. replies is keyed by command name,
// optionally followed by space-separated arguments. A reply is a string, int, bool, Status, Error, nil, []any,
// Map or Never, or a func(args []string) any that returns one of these.
func Start(t testing.TB, replies map[string]any, options ...Option) *Node {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return Serve(t, ln, replies, options...)
}

// Serve is like Start, but uses the given listener.
func Serve(t testing.TB, ln net.Listener, replies map[string]any, options ...Option) *Node {
	t.Helper()
	n := &Node{Addr: ln.Addr().String(), replies: replies, resp3: true, drop: map[string]int{}}
	for _, o := range options {
		o(n)
	}
	server := redcon.NewServer(n.Addr, n.handle, nil, nil)
	done := make(chan struct{})
	go func() {
		defer close(done)
		server.Serve(ln)
	}()
	t.Cleanup(func() {
		n.mu.Lock()
		if n.hung != nil {
			close(n.hung)
		}
		n.mu.Unlock()
		ln.Close() // closes the listener even if Serve has not started yet
		server.Close()
		<-done
	})
	return n
}

// Received returns the commands received so far, excluding connection setup.
func (n *Node) Received() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return append([]string(nil), n.received...)
}

// Hang makes the node accept connections but never reply, like a suspended process, until the test ends.
func (n *Node) Hang() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hung = make(chan struct{})
}

// session is the state of a connection.
type session struct {
	subscribed bool // a scripted reply to PING applies only after SUBSCRIBE, because clients greet with PING
	proto      int
	known      bool // the client has sent the password
}

func (n *Node) handle(conn redcon.Conn, cmd redcon.Command) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if hung := n.hung; hung != nil {
		n.mu.Unlock()
		<-hung
		n.mu.Lock()
		conn.Close()
		return
	}

	s, ok := conn.Context().(*session)
	if !ok {
		s = &session{proto: 2, known: n.password == ""}
		conn.SetContext(s)
	}

	args := make([]string, len(cmd.Args))
	for i, a := range cmd.Args {
		args[i] = string(a)
	}
	args[0] = strings.ToUpper(args[0])
	reply := n.reply(s, conn, args)
	if f, ok := reply.(func(args []string) any); ok {
		reply = f(args)
	}
	if reply != (Never{}) {
		conn.WriteRaw(appendReply(nil, reply, s.proto))
	}
}

func (n *Node) reply(s *session, conn redcon.Conn, args []string) any {
	switch args[0] {
	case "HELLO":
		return n.hello(s, args)
	case "AUTH":
		s.known = args[len(args)-1] == n.password
		if !s.known {
			return wrongPassword
		}
		return Status("OK")
	}
	if !s.known {
		return noPassword
	}
	switch args[0] {
	case "PING":
		if _, scripted := n.replies["PING"]; !scripted || !s.subscribed {
			return Status("PONG")
		}
	case "SUBSCRIBE":
		s.subscribed = true
	case "SELECT", "CLIENT":
		return Status("OK")
	}
	n.received = append(n.received, strings.Join(args, " "))
	if n.drop[args[0]] > 0 {
		n.drop[args[0]]--
		conn.Close()
		return nil
	}
	for _, key := range []string{strings.Join(args, " "), args[0]} {
		if reply, ok := n.replies[key]; ok {
			return reply
		}
	}
	return Error(fmt.Sprintf(unknown, args[0]))
}

func (n *Node) hello(s *session, args []string) any {
	if !n.resp3 {
		return Error(fmt.Sprintf(unknown, "HELLO"))
	}
	for i, a := range args {
		if strings.EqualFold(a, "AUTH") && i+2 < len(args) {
			s.known = args[i+2] == n.password
		}
	}
	if !s.known {
		return wrongPassword
	}
	if len(args) > 1 && args[1] == "3" {
		s.proto = 3
	}
	return Map{"server", "redis", "proto", s.proto}
}

func appendReply(b []byte, v any, proto int) []byte {
	switch v := v.(type) {
	case nil:
		if proto == 3 {
			return append(b, "_\r\n"...)
		}
		return redcon.AppendNull(b)
	case string:
		return redcon.AppendBulkString(b, v)
	case Status:
		return redcon.AppendString(b, string(v))
	case Error:
		return redcon.AppendError(b, string(v))
	case int:
		return redcon.AppendInt(b, int64(v))
	case bool:
		switch {
		case proto == 3 && v:
			return append(b, "#t\r\n"...)
		case proto == 3:
			return append(b, "#f\r\n"...)
		case v:
			return redcon.AppendInt(b, 1)
		}
		return redcon.AppendInt(b, 0)
	case []any:
		return appendAll(redcon.AppendArray(b, len(v)), v, proto)
	case Map:
		if proto == 3 {
			return appendAll(fmt.Appendf(b, "%%%d\r\n", len(v)/2), v, proto)
		}
		return appendAll(redcon.AppendArray(b, len(v)), v, proto)
	}
	panic(fmt.Sprintf("clienttest: unsupported reply type %T", v))
}

func appendAll(b []byte, all []any, proto int) []byte {
	for _, v := range all {
		b = appendReply(b, v, proto)
	}
	return b
}

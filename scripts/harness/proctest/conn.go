package proctest

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/respclient"
)

// Timeout bounds every wait of a test for a reply or a condition. It is far above what a working cluster needs,
// even on a busy machine.
const Timeout = 2 * time.Minute

// The timeouts of a Conn, and the nodes' request_timeout ("" for the default). replyTimeout exceeds
// request_timeout, so a reply that misses it will never arrive.
var dialTimeout, replyTimeout, requestTimeout = timeouts()

// timeouts returns longer timeouts in tests than in the lab binary. The lab's checkers account for failed
// commands, whereas a test's command must not fail merely because the machine is busy.
func timeouts() (dial, reply time.Duration, request string) {
	if testing.Testing() {
		return Timeout, Timeout, "1m"
	}
	return 5 * time.Second, 20 * time.Second, ""
}

// Conn is a plain client connection. It never retries or reconnects, so a test sees every failure that a client
// could.
type Conn struct {
	c   net.Conn
	r   *bufio.Reader
	buf []byte
}

// Dial connects to a node's client port.
func Dial(addr string) (*Conn, error) {
	c, err := net.DialTimeout("tcp", addr, dialTimeout)
	if err != nil {
		return nil, err
	}
	return &Conn{c: c, r: bufio.NewReader(c)}, nil
}

// DialAs is like [Dial], and authenticates unless password is empty.
func DialAs(addr, password string) (*Conn, error) { return DialTLS(addr, password, nil) }

// DialTLS is like [DialAs], and uses TLS unless config is nil.
func DialTLS(addr, password string, config *tls.Config) (*Conn, error) {
	c, err := Dial(addr)
	if err != nil {
		return nil, err
	}
	if config != nil {
		c.c = tls.Client(c.c, config)
		c.r.Reset(c.c)
	}
	if password == "" {
		return c, nil
	}
	if _, err := c.Must("AUTH", password); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close closes the connection. A command that waits for its reply fails.
func (c *Conn) Close() error { return c.c.Close() }

// HangUp half-closes the connection. A reply that is already in flight can still be read.
func (c *Conn) HangUp() {
	c.c.SetReadDeadline(time.Now().Add(2 * time.Second))
	c.c.(interface{ CloseWrite() error }).CloseWrite()
}

// Do sends a command and returns its reply, which may be an error reply. It returns an error only if the
// connection fails.
func (c *Conn) Do(args ...string) (resp.Value, error) {
	c.c.SetDeadline(time.Now().Add(replyTimeout))
	c.buf = respclient.AppendCommand(c.buf[:0], args...)
	if _, err := c.c.Write(c.buf); err != nil {
		return resp.Value{}, err
	}
	return respclient.Read(c.r)
}

// Send sends a command without waiting for its reply: see [Conn.Wait].
func (c *Conn) Send(args ...string) error {
	c.c.SetDeadline(time.Time{})
	c.buf = respclient.AppendCommand(c.buf[:0], args...)
	_, err := c.c.Write(c.buf)
	return err
}

// Wait reads the reply to a command sent with [Conn.Send], or fails when ctx is done.
func (c *Conn) Wait(ctx context.Context) (resp.Value, error) {
	defer context.AfterFunc(ctx, func() { c.c.SetDeadline(time.Unix(1, 0)) })()
	return respclient.Read(c.r)
}

// Next reads the next value from the connection, such as a Pub/Sub message.
func (c *Conn) Next() (resp.Value, error) {
	c.c.SetDeadline(time.Now().Add(replyTimeout))
	return respclient.Read(c.r)
}

// Pipe pipelines commands and returns their replies, which may be error replies. If the connection fails, it
// returns the replies received so far.
func (c *Conn) Pipe(commands [][]string) (replies []resp.Value, err error) {
	c.buf = c.buf[:0]
	for _, args := range commands {
		c.buf = respclient.AppendCommand(c.buf, args...)
	}
	return c.exchange(c.buf, len(commands))
}

// exchange writes requests and reads n replies.
func (c *Conn) exchange(requests []byte, n int) (replies []resp.Value, err error) {
	c.c.SetDeadline(time.Now().Add(replyTimeout))
	if _, err := c.c.Write(requests); err != nil {
		return nil, err
	}
	for range n {
		v, err := respclient.Read(c.r)
		if err != nil {
			return replies, err
		}
		replies = append(replies, v)
	}
	return replies, nil
}

// MustPipe is like [Conn.Pipe], but returns the first error reply as an error.
func (c *Conn) MustPipe(commands [][]string) ([]resp.Value, error) {
	replies, err := c.Pipe(commands)
	for i, v := range replies {
		if v.IsError() {
			return replies, fmt.Errorf("%.80q: %s", commands[i], v.Str)
		}
	}
	return replies, err
}

// Bulk sends command(0) to command(n-1) in pipelines of a thousand, and stops after the first error reply.
func (c *Conn) Bulk(n int, command func(i int) []string) (err error) {
	for i := 0; i < n && err == nil; {
		var commands [][]string
		for ; i < n && len(commands) < 1000; i++ {
			commands = append(commands, command(i))
		}
		_, err = c.MustPipe(commands)
	}
	return err
}

// Inline pipelines inline commands, written as in redis-cli, and returns their replies.
func (c *Conn) Inline(lines ...string) (replies []resp.Value, err error) {
	return c.exchange([]byte(strings.Join(lines, "\r\n")+"\r\n"), len(lines))
}

// Must is like [Conn.Do], but returns an error reply as an error.
func (c *Conn) Must(args ...string) (resp.Value, error) {
	v, err := c.Do(args...)
	if err == nil && v.IsError() {
		err = fmt.Errorf("%s: %s", args[0], v.Str)
	}
	return v, err
}

// Call sends one command over a new connection. See [Conn.Must].
func Call(addr string, args ...string) (resp.Value, error) {
	c, err := Dial(addr)
	if err != nil {
		return resp.Value{}, err
	}
	defer c.Close()
	return c.Must(args...)
}

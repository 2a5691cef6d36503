package clustertest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/respclient"
)

// Client is a RESP connection to a node.
type Client struct {
	t    testing.TB
	conn net.Conn
	r    *bufio.Reader
}

// Client connects to a node.
func (c *Cluster) Client(name string) *Client {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	client, err := c.Dial(ctx, name)
	if err != nil {
		c.t.Fatal(err)
	}
	return client
}

// Dial is like Client, but returns an error instead of failing the test.
func (c *Cluster) Dial(ctx context.Context, name string) (*Client, error) {
	return c.DialPort(ctx, name, c.Port(RESPPort))
}

// DialPort is like Dial, for any port of the node.
func (c *Cluster) DialPort(ctx context.Context, name string, port int) (*Client, error) {
	return c.dial(ctx, "client", addr(name, port), "AUTH", Password)
}

// DialTrusted is like Dial, for the port that [Trusted] opens. It sends no password.
func (c *Cluster) DialTrusted(ctx context.Context, name string) (*Client, error) {
	return c.dial(ctx, trustedHost, addr(name, TrustedPort), "PING")
}

// dial connects from a host, and sends a first command, which must succeed.
func (c *Cluster) dial(ctx context.Context, from, to string, first ...string) (*Client, error) {
	conn, err := c.Net.Host(from, "").Dial(ctx, to)
	if err != nil {
		return nil, err
	}
	client := NewClient(c.t, conn)
	if at, ok := ctx.Deadline(); ok {
		conn.SetDeadline(at)
		defer conn.SetDeadline(time.Time{})
	}
	v, err := client.Try(first...)
	if err == nil && v.IsError() {
		err = errors.New(v.Str)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return client, nil
}

// NewClient returns a client on conn, without authenticating.
func NewClient(t testing.TB, conn net.Conn) *Client {
	return &Client{t: t, conn: conn, r: bufio.NewReader(conn)}
}

// LocalAddr returns the client's address.
func (c *Client) LocalAddr() net.Addr { return c.conn.LocalAddr() }

func (c *Client) String() string { return fmt.Sprint(c.conn.LocalAddr(), "-", c.conn.RemoteAddr()) }

// SetDeadline sets the connection's read and write deadline.
func (c *Client) SetDeadline(at time.Time) { c.conn.SetDeadline(at) }

// Close closes the connection.
func (c *Client) Close() { c.conn.Close() }

// HangUp closes the sending side. A reply that is already in flight can still be read.
func (c *Client) HangUp() {
	c.conn.SetReadDeadline(time.Now().Add(2 * time.Second))
	c.conn.(interface{ CloseWrite() error }).CloseWrite()
}

// Do sends a command and returns its reply. The test fails if the connection breaks.
func (c *Client) Do(args ...string) resp.Value {
	c.t.Helper()
	v, err := c.Try(args...)
	if err != nil {
		c.t.Fatalf("%v: %v", args, err)
	}
	return v
}

// MustDo sends a command, and stops the test on an error reply.
func (c *Client) MustDo(args ...string) {
	c.t.Helper()
	if v := c.Do(args...); v.IsError() {
		c.t.Fatalf("%.60q: %s", args, v.Str)
	}
}

// MustRun runs commands whose arguments are separated by spaces.
func (c *Client) MustRun(lines ...string) {
	c.t.Helper()
	for _, line := range lines {
		c.MustDo(strings.Fields(line)...)
	}
}

// Try is like Do, but returns an error instead of failing the test.
func (c *Client) Try(args ...string) (resp.Value, error) {
	if err := c.Send(args...); err != nil {
		return resp.Value{}, err
	}
	return respclient.Read(c.r)
}

// Send sends a command without reading its reply.
func (c *Client) Send(args ...string) error {
	_, err := c.conn.Write(respclient.AppendCommand(nil, args...))
	return err
}

// Next reads the next value from the connection, such as a push message.
func (c *Client) Next() (resp.Value, error) { return respclient.Read(c.r) }

// Pipeline sends commands as one pipeline and returns all replies.
func (c *Client) Pipeline(commands ...[]string) []resp.Value {
	c.t.Helper()
	replies, err := c.TryPipeline(commands)
	if err != nil {
		c.t.Fatal(err)
	}
	return replies
}

// TryPipeline is like Pipeline, but on error returns it with the replies received so far.
func (c *Client) TryPipeline(commands [][]string) ([]resp.Value, error) {
	var b []byte
	for _, args := range commands {
		b = respclient.AppendCommand(b, args...)
	}
	if _, err := c.conn.Write(b); err != nil {
		return nil, err
	}
	replies := make([]resp.Value, 0, len(commands))
	for range commands {
		v, err := respclient.Read(c.r)
		if err != nil {
			return replies, err
		}
		replies = append(replies, v)
	}
	return replies, nil
}

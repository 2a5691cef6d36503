package commands

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"strconv"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/respclient"
)

// replyTimeout bounds the wait for a reply or a condition.
const replyTimeout = 10 * time.Second

// conn is a connection whose replies are read in the background, so that a command can stay blocked and
// messages can arrive at any time.
type conn struct {
	net.Conn
	in  chan resp.Value // closed when the connection has ended, with the reason in err
	err error
	buf []byte
	id  string // the connection's CLIENT ID
}

// maxUnread is how many unread replies a connection keeps.
const maxUnread = 1 << 14

func dial(addr string, proto int) (*conn, error) {
	nc, err := net.DialTimeout("tcp", addr, replyTimeout)
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: nc, in: make(chan resp.Value, maxUnread)}
	go func() {
		defer close(c.in)
		r := bufio.NewReaderSize(nc, 1<<16)
		for {
			v, err := respclient.Read(r)
			if err != nil {
				c.err = err
				return
			}
			c.in <- v
		}
	}()
	if proto == 3 {
		if _, err := c.do("HELLO", "3"); err != nil {
			c.Close()
			return nil, err
		}
	}
	v, err := c.must("CLIENT", "ID")
	c.id = strconv.FormatInt(v.Int, 10)
	return c, err
}

// send sends commands without waiting for the replies.
func (c *conn) send(commands ...[]string) error {
	c.buf = c.buf[:0]
	for _, args := range commands {
		c.buf = respclient.AppendCommand(c.buf, args...)
	}
	c.SetWriteDeadline(time.Now().Add(replyTimeout))
	_, err := c.Write(c.buf)
	return err
}

var errLate = fmt.Errorf("no reply within %v", replyTimeout)

// receive returns the next reply.
func (c *conn) receive() (resp.Value, error) {
	select { // fast path: the reply has usually arrived, so no timer is needed
	case v, ok := <-c.in:
		if !ok {
			return v, c.err
		}
		return v, nil
	default:
	}
	late := time.NewTimer(replyTimeout)
	defer late.Stop()
	select {
	case v, ok := <-c.in:
		if !ok {
			return v, c.err
		}
		return v, nil
	case <-late.C:
		return resp.Value{}, errLate
	}
}

// pipe pipelines commands and returns their replies. If the connection fails, it returns the replies received
// so far.
func (c *conn) pipe(commands [][]string) (replies []resp.Value, err error) {
	if err := c.send(commands...); err != nil {
		return nil, err
	}
	for range commands {
		v, err := c.receive()
		if err != nil {
			return replies, err
		}
		replies = append(replies, v)
	}
	return replies, nil
}

func (c *conn) do(args ...string) (resp.Value, error) {
	if err := c.send(args); err != nil {
		return resp.Value{}, err
	}
	return c.receive()
}

// must is like do, but returns an error reply as an error.
func (c *conn) must(args ...string) (resp.Value, error) {
	v, err := c.do(args...)
	if err == nil && v.IsError() {
		err = fmt.Errorf("%q: %s", args, v.Str)
	}
	return v, err
}

// stream waits for n messages, then sends a PING, and returns all messages that precede its reply.
func (c *conn) stream(n int, nonce int) (list []resp.Value, err error) {
	for len(list) < n {
		v, err := c.receive()
		if err != nil {
			return list, err
		}
		list = append(list, v)
	}
	word := "sync-" + strconv.Itoa(nonce)
	if err := c.send([]string{"PING", word}); err != nil {
		return list, err
	}
	for {
		v, err := c.receive()
		if err != nil {
			return list, err
		}
		if v.Str == word || len(v.Elems) == 2 && v.Elems[1].Str == word {
			return list, nil
		}
		list = append(list, v)
	}
}

// waitUntil calls cond until it returns true or an error. A run waits thousands of times, so the interval is short.
func waitUntil(what string, cond func() (bool, error)) error {
	return proctest.Poll(context.Background(), replyTimeout, time.Millisecond, func() error {
		ok, err := cond()
		if err == nil && !ok {
			return fmt.Errorf("%s: timed out after %v", what, replyTimeout)
		}
		return proctest.Final(err)
	})
}

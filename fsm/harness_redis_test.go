package fsm

import (
	"bufio"
	"bytes"
	"strconv"
	"testing"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/respclient"
)

// redisConn is a connection to a real redis-server.
type redisConn struct{ *proctest.Conn }

// connect connects to a server started by [proctest.RunRedis], using RESP version proto.
func connect(t testing.TB, addr string, proto int) redisConn {
	t.Helper()
	c, err := proctest.Dial(addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if _, err := c.Must("HELLO", strconv.Itoa(proto)); err != nil {
		t.Fatal(err)
	}
	return redisConn{c}
}

// must is like Do, but fails the test on a connection error.
func (c redisConn) must(t testing.TB, args ...string) resp.Value {
	t.Helper()
	v, err := c.Do(args...)
	if err != nil {
		t.Fatalf("%q: %v", args, err)
	}
	return v
}

// nonBlocking returns the commands that make Redis answer args without blocking: a blocking command is wrapped
// in MULTI and EXEC.
func nonBlocking(args []string) [][]string {
	if cmd := DataCommands().Lookup(callOf(0, args...).Args); cmd != nil && cmd.Has(command.Blocking) {
		return [][]string{{"MULTI"}, args, {"EXEC"}}
	}
	return [][]string{args}
}

// commandReply extracts the command's own reply from the replies to [nonBlocking].
func commandReply(replies []resp.Value) resp.Value {
	switch {
	case len(replies) == 1:
		return replies[0]
	case replies[1].IsError():
		return replies[1]
	}
	return replies[2].Elems[0]
}

// mustNotBlock is like must, but a blocking command returns immediately.
func (c redisConn) mustNotBlock(t testing.TB, args ...string) resp.Value {
	t.Helper()
	replies, err := c.Pipe(nonBlocking(args))
	if err != nil {
		t.Fatalf("%q: %v", args, err)
	}
	return commandReply(replies)
}

// onWire returns v as a client that uses RESP version proto would decode it.
func onWire(t testing.TB, v resp.Value, proto int) resp.Value {
	t.Helper()
	got, err := respclient.Read(bufio.NewReader(bytes.NewReader(respcodec.AppendReply(nil, v, proto))))
	if err != nil {
		t.Fatal(err)
	}
	return got
}

package mirrortoredis

import (
	"bufio"
	"errors"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
)

// A command in a transaction fails with an error that go-redis maps to a special type. The following replies
// must stay matched to their commands.
func TestErrorInsideTransactionKeepsRepliesInSync(t *testing.T) {
	for errReply, want := range map[string]error{
		"ERR wrong":               nil,
		"NOPERM no permissions":   errRefused,
		"OOM command not allowed": errFull,
		"READONLY a replica":      errRefused,
		"MOVED 1 a:1":             errRefused,
		"LOADING wait":            nil,
	} {
		conn := dialFake(t, errReply)
		next := cursor{}
		err := conn.commit(t.Context(), [][]any{{"SET", "a", "1"}, {"SET", "b", "1"}}, next, 0)
		if !errors.Is(err, errPartial) || want != nil && !errors.Is(err, want) || !strings.Contains(err.Error(), errReply) {
			t.Errorf("commit with error reply %q = %v, want errPartly wrapping %v", errReply, err, want)
		}
		if pong, err := conn.redis.Ping(t.Context()).Result(); pong != "PONG" {
			t.Errorf("PING after %q = %q, %v; want PONG", errReply, pong, err)
		}
	}
}

// dialFake connects to a server whose transactions fail in their first command.
func dialFake(t *testing.T, errReply string) *connection {
	addr := closingServer(t, func(c net.Conn) { serveFake(c, errReply) })
	target := Target{Addresses: []string{addr}}
	conn, err := dialTo(t.Context(), &target, addr, "cursor")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.close)
	return conn
}

func serveFake(c net.Conn, errReply string) {
	r := bufio.NewReader(c)
	queued := -1 // commands queued in the open transaction, -1 outside one
	for {
		args, err := readArgs(r)
		if err != nil {
			return
		}
		reply := "+OK\r\n"
		switch name := strings.ToUpper(args[0]); {
		case name == "MULTI":
			queued = 0
		case name == "EXEC" && queued == 0:
			reply, queued = "*0\r\n", -1
		case name == "EXEC":
			reply = "*" + strconv.Itoa(queued) + "\r\n-" + errReply + "\r\n" + strings.Repeat("+OK\r\n", queued-1)
			queued = -1
		case queued >= 0:
			reply = "+QUEUED\r\n"
			queued++
		case name == "HELLO":
			reply = "-ERR unknown command\r\n"
		case name == "INFO":
			reply = "$0\r\n\r\n"
		case name == "PING":
			reply = "+PONG\r\n"
		case name == "HMGET":
			reply = "*" + strconv.Itoa(len(args)-2) + "\r\n" + strings.Repeat("$-1\r\n", len(args)-2)
		}
		if _, err := io.WriteString(c, reply); err != nil {
			return
		}
	}
}

func readArgs(r *bufio.Reader) (args []string, err error) {
	number := func() (n int) {
		var line string
		if line, err = r.ReadString('\n'); err == nil {
			n, err = strconv.Atoi(strings.TrimSpace(line[1:]))
		}
		return n
	}
	for n := number(); len(args) < n && err == nil; {
		b := make([]byte, number()+2)
		if err == nil {
			_, err = io.ReadFull(r, b)
		}
		args = append(args, strings.TrimSuffix(string(b), "\r\n"))
	}
	return args, err
}

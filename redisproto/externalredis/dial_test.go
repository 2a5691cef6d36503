package externalredis

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"
)

// serve starts a server that reads the given number of bytes from each connection, sends text
// and closes the connection. It returns the address.
func serve(t *testing.T, text string, commands int) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			io.CopyN(io.Discard, c, int64(commands))
			io.WriteString(c, text)
			c.Close()
		}
	}()
	return ln.Addr().String()
}

func TestConnErrorIncludesServerCloseReason(t *testing.T) {
	const ping = "PING\r\n"
	for _, tc := range []struct {
		name, text string
		commands   int
		want       string
	}{
		{
			name:     "before a command",
			text:     "-ERR max number of clients reached\r\n",
			commands: 0,
			want:     "ERR max number of clients reached",
		},
		{
			name:     "after a command",
			text:     "-DENIED Redis is running in protected mode\r\n",
			commands: len(ping),
			want:     "DENIED Redis is running in protected mode",
		},
		{name: "nothing", commands: 0},
		{name: "a reply", text: "+PONG\r\n", commands: len(ping)},
		{name: "two errors", text: "-ERR one\r\n-ERR two\r\n", commands: len(ping)},
		{name: "no end", text: "-" + strings.Repeat("x", 1<<20), commands: 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var d net.Dialer
			c, err := WithCloseReason(d.DialContext)(t.Context(), "tcp", serve(t, tc.text, tc.commands))
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			for err == nil { // either a write or a read may fail first
				if _, err = io.WriteString(c, ping); err == nil && tc.commands > 0 {
					_, err = io.ReadAll(c)
					if err == nil {
						_, err = c.Read(make([]byte, 1))
					}
				}
			}
			var said *Error
			if got := errors.As(err, &said); got != (tc.want != "") || got && said.Reason != tc.want {
				t.Errorf("connection error = %v, want the server's reason exactly if it sent a single error", err)
			}
		})
	}
}

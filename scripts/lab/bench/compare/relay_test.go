//go:build linux

package main

import (
	"io"
	"net"
	"os"
	"strconv"
	"testing"
	"time"
)

func TestRelayDelaysByTheRegionOfTheDialingProcess(t *testing.T) {
	listen := func(handle func(net.Conn)) string {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { ln.Close() })
		go serve(ln, handle)
		return ln.Addr().String()
	}
	target := listen(func(conn net.Conn) { io.WriteString(conn, "hello") })
	self, other := strconv.Itoa(os.Getpid()), strconv.Itoa(os.Getppid())
	for _, tt := range []struct {
		name    string
		relay   *relay
		want    string
		atLeast time.Duration
	}{
		{
			name:  "same region",
			relay: &relay{rtt: time.Hour, regions: map[string]string{self: home, other: away}},
			want:  "hello",
		},
		{
			name:    "other region",
			relay:   &relay{rtt: 20 * time.Millisecond, regions: map[string]string{self: away, other: home}},
			want:    "hello",
			atLeast: 30 * time.Millisecond,
		},
		{name: "unknown process", relay: &relay{regions: map[string]string{other: home}}},
	} {
		began := time.Now()
		conn, err := net.Dial("tcp", listen(func(conn net.Conn) { tt.relay.forward(conn, target, home) }))
		if err != nil {
			t.Fatal(err)
		}
		conn.SetDeadline(began.Add(time.Minute))
		got, err := io.ReadAll(conn)
		conn.Close()
		if took := time.Since(began); err != nil || string(got) != tt.want || took < tt.atLeast {
			t.Errorf("%s: got %q after %s, want %q after at least %s: %v", tt.name, got, took, tt.want, tt.atLeast, err)
		}
	}
}

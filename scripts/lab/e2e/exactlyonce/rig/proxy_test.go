//go:build unix

package rig

import (
	"bufio"
	"fmt"
	"net"
	"slices"
	"testing"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/respclient"
)

// proxied connects through a proxy to a fake server, which echoes each command's name once release is closed.
// The returned channel receives the names, and is closed with the server's connection.
func proxied(
	t *testing.T, release <-chan struct{}, inspect func(Message) func(),
) (*Proxy, *proctest.Conn, <-chan string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	received := make(chan string, 100)
	go func() {
		defer close(received)
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		for in := bufio.NewReader(conn); ; {
			request, err := respclient.Read(in)
			if err != nil {
				return
			}
			received <- request.Elems[0].Str
			<-release
			fmt.Fprintf(conn, "+%s\r\n", request.Elems[0].Str)
		}
	}()
	merges := func(m Message) bool { return m.Args[0] == "REF.MERGE" }
	p, err := StartProxy([]string{listener.Addr().String()}, Hooks{Inspect: inspect, Drain: merges})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	conn, err := proctest.Dial(p.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return p, conn, received
}

func closed() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

func TestProxyCountsPipelineAsOneRoundTrip(t *testing.T) {
	release := make(chan struct{})
	p, conn, _ := proxied(t, release, func(m Message) func() {
		if m.Reply == nil && m.Args[0] == "C" {
			close(release)
		}
		return nil
	})
	for i, pipeline := range [][][]string{{{"A"}, {"B"}, {"C"}}, {{"D"}}, {{"E"}}} {
		replies, err := conn.Pipe(pipeline)
		if err != nil || replies[0].Str != pipeline[0][0] {
			t.Fatalf("replies = %v, %v", replies, err)
		}
		if got := p.RoundTrips.Load(); got != int64(i+1) {
			t.Fatalf("%d round trips after %d pipelines", got, i+1)
		}
	}
	if got, want := p.ReplyBytes.Load(), int64(5*len("+A\r\n")); got != want {
		t.Errorf("%d bytes of replies, want %d", got, want)
	}
}

func TestProxyCanDropConnectionBeforeRequestOrReply(t *testing.T) {
	for after, want := range map[bool][]string{false: {"A"}, true: {"A", "B"}} {
		paused, resume := make(chan struct{}), make(chan struct{})
		p, conn, received := proxied(t, closed(), func(m Message) func() {
			if m.Args[0] != "B" || (m.Reply != nil) != after {
				return nil
			}
			return func() { close(paused); <-resume }
		})
		go func() { <-paused; p.Cut(""); close(resume) }()
		if replies, err := conn.Pipe([][]string{{"A"}, {"B"}}); err == nil {
			t.Errorf("after %v: the client got %v", after, replies)
		}
		var got []string
		for name := range received {
			got = append(got, name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("after %v: the server got %v, want %v", after, got, want)
		}
	}
}

// The proxy must see the reply, or an update that the cluster has applied would count as never sent.
func TestProxyStillSeesReplyAfterClientDisconnects(t *testing.T) {
	release, seen := make(chan struct{}), false
	p, conn, received := proxied(t, release, func(m Message) func() {
		if m.Reply != nil {
			seen = true
		}
		return nil
	})
	if err := conn.Send("REF.MERGE", "r", "owner", "", "#1"); err != nil {
		t.Fatal(err)
	}
	<-received
	p.Cut("")
	close(release)
	p.Close()
	if !seen {
		t.Error("the reply was not inspected")
	}
}

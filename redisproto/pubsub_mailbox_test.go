package redisproto

import (
	"bytes"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/internal/clientconn"
	"phonond/redisproto/stats"
)

// writtenConn records what is written to it.
type writtenConn struct {
	net.Conn
	bytes.Buffer
}

func (w *writtenConn) Read([]byte) (int, error)         { return 0, io.EOF }
func (w *writtenConn) Write(b []byte) (int, error)      { return w.Buffer.Write(b) }
func (w *writtenConn) SetWriteDeadline(time.Time) error { return nil }

// newMailbox returns the mailbox of a RESP3 client, and what the client receives.
func newMailbox(t *testing.T) (*mailbox, *writtenConn) {
	transport, out := &clientconn.Transport{Stats: new(stats.Counters)}, new(writtenConn)
	transport.Limits.Output.Store(1 << 20)
	box := &mailbox{wire: transport.New(t.Context(), out, nil)}
	box.wire.SetAuthenticated(true)
	box.wire.SetProto(3)
	return box, out
}

func TestHeldMessagesFollowTheReplies(t *testing.T) {
	for _, tt := range []struct {
		proto      int
		subscribed bool
		want       string
	}{{3, false, "A reply B C "}, {2, true, "a reply b c "}, {2, false, "a reply c "}} {
		box, out := newMailbox(t)
		box.wire.SetProto(tt.proto)
		if tt.subscribed {
			box.subs.add(channels, "news", 0)
		}
		send := func(text string) { box.send(frame{[]byte(text), []byte(strings.ToUpper(text))}) }
		send("a ")
		box.hold()
		send("b ")
		box.releaseAfter(func() { box.wire.Write([]byte("reply ")) })
		send("c ")
		if out.String() != tt.want {
			t.Errorf("%+v: got %q", tt, out)
		}
	}
}

func TestTrackerHoldsInvalidationsUntilReleased(t *testing.T) {
	keys := func(names ...string) string { return ">2\r\n$10\r\ninvalidate\r\n" + cmd(names...) }
	const all = ">2\r\n$10\r\ninvalidate\r\n_\r\n"
	for _, tt := range []struct {
		held [][]string
		want string
	}{
		{nil, ""},
		{[][]string{{"b"}, {"a", "b"}}, keys("a") + keys("b")},
		{[][]string{{"a"}, nil, {"b"}}, all},
		{[][]string{{strings.Repeat("k", maxMissed)}}, all},
	} {
		box, out := newMailbox(t)
		tr := &tracker{box: box}
		tr.options.Store(&trackOptions{})
		tr.hold()
		for _, names := range tt.held {
			tr.invalidate(names)
		}
		early := out.String()
		tr.release()
		if early != "" || out.String() != tt.want {
			t.Errorf("got %q, of which %q before the release; want %q", out, early, tt.want)
		}
	}
}

func TestPublishingWithoutSubscribersAllocatesNothing(t *testing.T) {
	var h hub
	if n := testing.AllocsPerRun(10, func() { h.deliver(Message{Channel: "c", Payload: "p"}) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

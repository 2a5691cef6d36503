package clientconn

import (
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"phonond/redisproto/stats"
)

// connect returns both ends of an authenticated loopback connection, which queues all writes, and may queue 1 MiB.
func connect(t *testing.T) (server *Conn, client net.Conn) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if client, err = net.Dial("tcp", ln.Addr().String()); err != nil {
		t.Fatal(err)
	}
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	client.SetDeadline(time.Now().Add(time.Minute))
	tr := &Transport{Stats: new(stats.Counters), Tasks: new(sync.WaitGroup), Open: t.Context(), Running: t.Context()}
	tr.Limits.WriteTimeout = time.Minute
	tr.Limits.Output.Store(1 << 20)
	server = tr.New(t.Context(), conn, nil)
	server.SetAuthenticated(true)
	server.Out.SetQueued(true)
	t.Cleanup(func() {
		client.Close()
		server.Out.Abort()
		server.FreeInput()
		tr.Tasks.Wait()
		if tr.Budget.Held.Load() != 0 {
			t.Errorf("%d bytes are still charged to the budget", tr.Budget.Held.Load())
		}
	})
	return server, client
}

func TestCloseWriteSendsQueuedRepliesFirst(t *testing.T) {
	server, client := connect(t)
	for range 100 {
		if _, err := server.Write([]byte("+OK\r\n")); err != nil {
			t.Fatal(err)
		}
	}
	if err := server.Out.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(client); err != nil || len(got) != 500 {
		t.Errorf("%d bytes and then %v, want 500 and the end", len(got), err)
	}
}

func TestOutputLimitFollowsClientAndSettings(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*Conn)
		limit  int
	}{
		"normal":      {func(*Conn) {}, 1 << 20},
		"lowered":     {func(c *Conn) { c.t.Limits.Output.Store(5000) }, 5000},
		"before AUTH": {func(c *Conn) { c.SetAuthenticated(false) }, maxUnauthOutput},
		"subscriber":  {func(c *Conn) { c.Out.SetSubscriber(true) }, 2 << 20},
	} {
		for extra, want := range []error{nil, errOutputFull} {
			server, _ := connect(t)
			server.t.Limits.PubSub.Store(2 << 20)
			tt.change(server)
			if _, err := server.Write(make([]byte, tt.limit+extra)); err != want {
				t.Errorf("%s: writing %d bytes returned %v, want %v", name, tt.limit+extra, err, want)
			}
		}
	}
}

func TestExhaustedBudgetEvictsOthersOrTheWriter(t *testing.T) {
	for _, tt := range []struct {
		size      int
		evictable int64 // what evicting another client would free
		want      error
	}{{bufferShare, 0, nil}, {bufferShare + 1, 0, errBuffersFull}, {bufferShare + 1, bufferShare, nil}} {
		server, _ := connect(t)
		server.t.Budget.Limit.Store(bufferShare - 1)
		server.t.Budget.EvictLargest = func(*Budget, int64, int64) (int64, bool) { return tt.evictable, tt.evictable > 0 }
		if _, err := server.Write(make([]byte, tt.size)); err != tt.want {
			t.Errorf("%+v: Write returned %v", tt, err)
		}
	}
}

func TestReadAheadKeepsInputAndNoticesDisconnect(t *testing.T) {
	server, client := connect(t)
	server.In.Args, server.In.Inline = 16, 256
	server.t.Limits.Query.Store(256)
	gone := make(chan struct{})
	stop := server.ReadAhead(func([][]byte) {}, func() { close(gone) })
	io.WriteString(client, "PING\r\n")
	client.Close()
	<-gone
	stop()
	if !server.Pipelined() {
		t.Error("the input that was read ahead does not count as pipelined")
	}
	if err := server.Fill(false); err != nil {
		t.Fatal(err)
	}
	if args, err := server.In.Next(); len(args) != 1 || string(args[0]) != "PING" {
		t.Errorf("got %q, %v; want PING", args, err)
	}
}

func TestSharesShrinkAboveTheCeiling(t *testing.T) {
	b := &Budget{Ceiling: 2 << 20}
	b.Limit.Store(1 << 20)
	for b.take(bufferShare, bufferShare, 0) {
		if b.Held.Load() > b.Ceiling {
			t.Fatalf("full shares hold %d bytes, above the ceiling", b.Held.Load())
		}
	}
	if b.Held.Load() != b.Ceiling || !b.take(minShare, minShare, 0) {
		t.Errorf("full shares stopped at %d bytes; want the ceiling, and room for a small client", b.Held.Load())
	}
}

package redisproto

import (
	"fmt"
	"net"
	"testing"

	"phonond/redisproto/command"
	"phonond/redisproto/respcodec"
)

func TestEventLoopAwaitsAllClientsOnlyIfManyHaveWrittenRecently(t *testing.T) {
	for _, tt := range []struct {
		name   string
		active int
		flags  command.Flags // of the command in the last batch
		since  int64         // iterations since that batch
		want   int
	}{
		{name: "many writers", active: 4, flags: command.Write, want: 4},
		{name: "reads between writes", active: 100, flags: command.Write, since: 3, want: 100},
		{name: "the writes have ended", active: 100, flags: command.Write, since: 4, want: 75},
		{name: "many readers", active: 100, want: 75},
		{name: "few writers", active: 3, flags: command.Write, want: 2},
		{name: "one writer", active: 1, flags: command.Write, want: 0},
	} {
		l := &eventLoop{iteration: 1000, activeClients: tt.active, histories: map[BatchKey]*batchHistory{}}
		c := &Client{batch: batch{calls: []command.Call{{Spec: &command.Spec{Flags: tt.flags}}}}}
		l.addToBatch(nil, BatchKey{Group: "g"}, c)
		l.iteration += tt.since
		if got := l.awaitedClients(); got != tt.want {
			t.Errorf("%s: the loop awaits %d of %d clients, want %d", tt.name, got, tt.active, tt.want)
		}
	}
}

func TestClientThatLeavesTheEventLoopDoesNotKeepItsReadBuffer(t *testing.T) {
	srv, _ := start(t, DefaultConfig(), newMemBackend())
	conn, _ := net.Pipe()
	c := newClient(srv, 1, conn, nil)
	defer c.Kill()
	c.forgetUser()
	c.wire.In.Limits = respcodec.Limits{Bulk: 100, Args: 100, Query: 100}
	shared := []byte(cmd("SET", "a", "") + cmd("GET", "b") + cmd("BLPOP", "c", "0"))
	c.wire.In.Reset(shared)
	for range 2 {
		args, _ := c.wire.In.Next()
		c.run(args)
	}
	c.copyInput()
	clear(shared)
	rest, err := c.wire.In.Next()
	got := fmt.Sprintf("%s %s %s", c.batch.calls[0].Args, c.batch.calls[1].Args, rest)
	if want := "[SET a ] [GET b] [BLPOP c 0]"; got != want || err != nil {
		t.Errorf("the client has %q (%v), want %q", got, err, want)
	}
}

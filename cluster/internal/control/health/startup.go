package health

import (
	"context"
	"io"
	"net"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/peer/transport"
)

// A node serves no RPCs until it has opened its replicas, so to its peers it looks like a node that is down. The
// startup service tells the two apart. It is a hello under a group name of its own, because only hellos are accepted
// by a node that does not know its cluster yet. The reply is the text of the reason, and ends with the connection.
const (
	startupService = "startup"
	maxStartupText = 1024
)

// ListenStartup registers the startup service.
func ListenStartup(mux *transport.Mux) net.Listener {
	return mux.Handle(transport.Hello, startupService)
}

// ServeStartup tells each caller what this node is waiting for, until the listener is closed. waitsFor returns "" once
// the node is running.
func ServeStartup(ln net.Listener, waitsFor func() string) {
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		text := waitsFor()
		c.SetDeadline(time.Now().Add(rpc.Timeout))
		// The text fits the socket's buffer, so a slow caller delays no other.
		io.WriteString(c, text[:min(len(text), maxStartupText)])
		c.Close()
	}
}

// AskStartup returns what a starting node is waiting for, or "" if it is running or down.
func AskStartup(ctx context.Context, mux *transport.Mux, node string) string {
	c, err := mux.DialNode(ctx, node, transport.Hello, startupService)
	if err != nil {
		return ""
	}
	defer c.Close()
	deadline, _ := ctx.Deadline()
	c.SetDeadline(deadline)
	text, err := io.ReadAll(io.LimitReader(c, maxStartupText))
	if err != nil {
		return ""
	}
	return string(text)
}

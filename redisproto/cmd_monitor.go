package redisproto

import (
	"fmt"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// MONITOR
//
// Until RESET, the client sees all commands that the clients of this node execute, except those
// with the flag Admin.
func monitor(c *Client, _ [][]byte) resp.Value {
	if c.executing {
		return resp.Err("ERR MONITOR isn't allowed for DENY BLOCKING client")
	}
	if c.monitoring {
		return resp.Value{}
	}
	c.holdMessages() // no monitor output may precede the reply to MONITOR
	c.setMonitoring(true)
	return resp.OK
}

func (c *Client) setMonitoring(on bool) {
	if c.monitoring == on {
		return
	}
	c.update(func() { c.monitoring = on })
	c.listen()
	h := &c.srv.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	if on {
		if h.monitors == nil {
			h.monitors = map[*Client]struct{}{}
		}
		h.monitors[c] = struct{}{}
	} else {
		delete(h.monitors, c)
	}
	h.watched.Store(len(h.monitors) > 0)
}

// feedMonitors sends a command to the MONITOR clients. It is nearly free if there are none.
func (c *Client) feedMonitors(spec *command.Spec, db int, args [][]byte) {
	if !c.srv.hub.watched.Load() || spec.Has(command.Admin) {
		return
	}
	now := time.Now()
	b := fmt.Appendf(nil, "%d.%06d [%d %s]", now.Unix(), now.Nanosecond()/1000, db, c.shownAddr())
	for i := range args {
		b = appendRepr(append(b, ' '), shownArg(spec, args, i))
	}
	line := respcodec.AppendReply(nil, resp.Status(string(b)), 2)
	h := &c.srv.hub
	h.mu.RLock()
	defer h.mu.RUnlock()
	for m := range h.monitors {
		if m == c && spec.Name == "quit" {
			continue // a monitor does not see its own QUIT
		}
		m.sendMessage(frame{line, line})
	}
}

// shownAddr returns the client's address in the form that monitors see.
func (c *Client) shownAddr() string {
	if c.wire.RemoteAddr().Network() == "unix" {
		return "unix:" + c.laddr
	}
	return c.addr
}

// appendRepr appends text in double quotes, with escapes for what is not printable ASCII.
func appendRepr(b, text []byte) []byte {
	b = append(b, '"')
	for _, ch := range text {
		switch ch {
		case '\\', '"':
			b = append(b, '\\', ch)
		case '\n':
			b = append(b, `\n`...)
		case '\r':
			b = append(b, `\r`...)
		case '\t':
			b = append(b, `\t`...)
		case '\a':
			b = append(b, `\a`...)
		case '\b':
			b = append(b, `\b`...)
		default:
			if ch < ' ' || ch > '~' {
				b = fmt.Appendf(b, `\x%02x`, ch)
			} else {
				b = append(b, ch)
			}
		}
	}
	return append(b, '"')
}

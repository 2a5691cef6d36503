package redisproto

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// MONITOR
//
// Until RESET, the client sees all commands that the clients of this node execute, except those
// with the flag Admin, and those of other users whose arguments it may not see.
func monitor(c *Client, _ [][]byte) resp.Value {
	if c.tx.executing {
		return resp.Err("ERR MONITOR isn't allowed for DENY BLOCKING client")
	}
	if c.box.monitoring.Load() {
		return resp.Value{}
	}
	c.box.hold() // no monitor output may precede the reply to MONITOR
	c.setMonitoring(true)
	return resp.OK
}

func (c *Client) setMonitoring(on bool) {
	if c.box.monitoring.Swap(on) != on {
		c.listen()
		c.srv.monitors.set(c, on)
	}
}

// monitors holds the clients in MONITOR mode.
type monitors struct {
	any     atomic.Bool // clients is not empty; readable without mu
	mu      sync.RWMutex
	clients []*Client
}

func (m *monitors) set(c *Client, on bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if on {
		m.clients = append(m.clients, c)
	} else {
		m.clients = slices.DeleteFunc(m.clients, func(other *Client) bool { return other == c })
	}
	m.any.Store(len(m.clients) > 0)
}

// feedMonitors sends a command to the MONITOR clients. It is nearly free if there are none.
func (c *Client) feedMonitors(spec *command.Spec, db int, args [][]byte) {
	if !c.srv.monitors.any.Load() || spec.Has(command.Admin) {
		return
	}
	now, addr := time.Now(), c.addr
	if c.wire.RemoteAddr().Network() == "unix" {
		addr = "unix:" + c.laddr
	}
	b := fmt.Appendf(nil, "%d.%06d [%d %s]", now.Unix(), now.Nanosecond()/1000, db, addr)
	b = appendArgs(b, spec, args)
	line := respcodec.AppendReply(nil, resp.Status(string(b)), 2)
	m := &c.srv.monitors
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, to := range m.clients {
		if to == c && spec.Name == "quit" { // a monitor does not see its own QUIT
			continue
		}
		if u := to.account.perms.Load(); u != nil && (u.Name == c.User() || c.srv.table.maySeeCall(u, spec, args)) {
			to.box.send(frame{resp2: line, resp3: line})
		}
	}
}

// maxMonitored limits the bytes of a command that MONITOR shows. Escapes can make its line four times as long.
const maxMonitored = 256 << 10

// appendArgs appends a command's redacted arguments, and notes what it leaves out as the slow log does.
func appendArgs(b []byte, spec *command.Spec, args [][]byte) []byte {
	left := maxMonitored
	for i := range args {
		if left <= 0 {
			return fmt.Appendf(b, ` "... (%d more arguments)"`, len(args)-i)
		}
		arg := shownArg(spec, args, i)
		if more := len(arg) - left; more > 0 {
			arg = fmt.Appendf(arg[:left:left], "... (%d more bytes)", more)
		}
		b = appendRepr(append(b, ' '), arg)
		left -= len(arg) + 1
	}
	return b
}

// appendRepr appends text in double quotes, with escapes for what is not printable ASCII.
func appendRepr(b, text []byte) []byte {
	const escaped, letters = "\\\"\n\r\t\a\b", `\"nrtab`
	b = append(b, '"')
	for _, ch := range text {
		switch i := strings.IndexByte(escaped, ch); {
		case i >= 0:
			b = append(b, '\\', letters[i])
		case ch < ' ' || ch > '~':
			b = fmt.Appendf(b, `\x%02x`, ch)
		default:
			b = append(b, ch)
		}
	}
	return append(b, '"')
}

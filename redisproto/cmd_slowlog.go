package redisproto

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// The slow log keeps at most this many arguments per command and bytes per argument, as in Redis.
const (
	slowlogArgs  = 32
	slowlogBytes = 128
)

// slowlog keeps the latest slow commands of this node's clients.
type slowlog struct {
	threshold atomic.Int64 // minimum duration to log, in µs; negative disables the slow log
	length    atomic.Int64 // maximum number of entries

	mu      sync.Mutex
	nextID  int64
	entries []*slowEntry // oldest first
}

// slowEntry is a slow command. Under overload every command is slow, so a new entry reuses the memory of the one that
// it displaces.
type slowEntry struct {
	id         int64
	at         time.Time
	took       time.Duration
	text       []byte // the abridged arguments, one after the other
	ends       []int  // where each of them ends in text
	spec       *command.Spec
	abridged   bool // text lacks a part of the call
	user       string
	addr, name string
}

// note adds a command to the slow log if it was slow.
func (l *slowlog) note(spec *command.Spec, args [][]byte, took time.Duration, c *Client) {
	if slow := l.threshold.Load(); slow < 0 || took.Microseconds() < slow || spec.Has(command.NoSlowlog) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	length := int(min(l.length.Load(), 1<<30))
	var e *slowEntry
	if len(l.entries) > 0 && len(l.entries) >= length {
		e = l.entries[0]
	} else {
		e = new(slowEntry)
	}
	e.id, e.at, e.took = l.nextID, time.Now(), took
	e.user, e.addr, e.name = c.User(), c.addr, c.attrs.name
	e.setArgs(spec, args)
	l.nextID++

	l.entries = append(l.entries, e)
	if extra := len(l.entries) - length; extra > 0 {
		clear(l.entries[:extra])
		l.entries = l.entries[extra:]
	}
}

// setArgs stores args redacted, and shortened to slowlogArgs arguments of slowlogBytes each, with notes of what was
// left out.
func (e *slowEntry) setArgs(spec *command.Spec, args [][]byte) {
	n := len(args)
	if n > slowlogArgs {
		n = slowlogArgs - 1 // leave room for the note
	}
	e.text, e.ends = e.text[:0], e.ends[:0]
	e.spec, e.abridged = spec, n < len(args)
	for i := range n {
		a := shownArg(spec, args, i)
		e.text = append(e.text, a[:min(len(a), slowlogBytes)]...)
		if more := len(a) - slowlogBytes; more > 0 {
			e.text = fmt.Appendf(e.text, "... (%d more bytes)", more)
			e.abridged = true
		}
		e.ends = append(e.ends, len(e.text))
	}
	if more := len(args) - n; more > 0 {
		e.text = fmt.Appendf(e.text, "... (%d more arguments)", more)
		e.ends = append(e.ends, len(e.text))
	}
}

// shownTo returns the abridged arguments and the connection's name, as far as a client may see them.
func (e *slowEntry) shownTo(c *Client) (args []resp.Value, name string) {
	var parts [][]byte
	start := 0
	for _, end := range e.ends {
		parts = append(parts, e.text[start:end])
		args = append(args, resp.Str(string(e.text[start:end])))
		start = end
	}
	u, t := c.account.perms.Load(), c.srv.table
	if u.Name == e.user || c.MayReadAll() {
		name = e.name
	}
	if u.Name == e.user || t.maySeeAnyCall(u, e.spec) || !e.abridged && t.maySeeCall(u, e.spec, parts) {
		return args, name
	}
	return append(args[:1+strings.Count(e.spec.Name, "|")], resp.Str(HiddenArgs)), name
}

// SLOWLOG GET [count]
func slowlogGet(c *Client, args [][]byte) resp.Value {
	count := int64(10)
	switch {
	case len(args) > 3:
		return errSubcommand(args)
	case len(args) == 3:
		n, ok := respcodec.Integer(args[2])
		if !ok || n < -1 {
			return resp.Err("ERR count should be greater than or equal to -1")
		}
		count = n
	}
	l := &c.srv.slowlog
	l.mu.Lock()
	defer l.mu.Unlock()
	if count < 0 || count > int64(len(l.entries)) {
		count = int64(len(l.entries))
	}
	var list []resp.Value
	for i := range int(count) {
		e := l.entries[len(l.entries)-1-i]
		shown, name := e.shownTo(c)
		list = append(list, resp.List(resp.Int64(e.id), resp.Int64(e.at.Unix()), resp.Int64(e.took.Microseconds()),
			resp.List(shown...), resp.Str(e.addr), resp.Str(name)))
	}
	return resp.List(list...)
}

// SLOWLOG LEN
func slowlogLen(c *Client, _ [][]byte) resp.Value {
	l := &c.srv.slowlog
	l.mu.Lock()
	defer l.mu.Unlock()
	return resp.Int(len(l.entries))
}

// SLOWLOG RESET
func slowlogReset(c *Client, _ [][]byte) resp.Value {
	l := &c.srv.slowlog
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries = nil
	return resp.OK
}

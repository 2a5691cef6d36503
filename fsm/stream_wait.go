package fsm

import (
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// hasNews reports whether XREAD with these arguments would find entries.
func (v *View) hasNews(args [][]byte) bool {
	reply := xreadCmd(v, args)
	return !reply.IsError() && reply.Kind != resp.NilArray
}

// ReadNow returns the reply that a call gets without a log entry. ok is false if the call has to wait,
// or needs an entry.
//
// A call of XREAD that has just arrived also gets errors. Later it waits even if one of its keys holds
// something else meanwhile. A call of XREADGROUP gets an error when its stream or group is deleted. The
// caller holds off Apply, and has made sure that the state is recent enough.
func (m *Machine) ReadNow(c *BlockingCall, arrives bool) (reply resp.Value, ok bool) {
	elsewhere := m.Lacks([]command.Call{c.Call})
	switch {
	case elsewhere != nil && c.Grouped:
		return elsewhere.Reply(), true
	case c.Grouped && m.Fenced(c.Call):
		return ErrRestoring, true
	case c.Grouped:
		return m.groupGone(c)
	case !c.Reads:
		return reply, false
	case arrives:
		reply = m.Read(c.Call)
		return reply, reply.Kind != resp.NilArray
	}
	execute, ok := m.servable(c, nil)
	if ok {
		reply = m.Read(execute)
	}
	return reply, ok
}

// groupGone returns the error for a waiting XREADGROUP if it has lost a stream or its group.
func (m *Machine) groupGone(c *BlockingCall) (reply resp.Value, gone bool) {
	v := &View{m: m, db: c.DB}
	for _, key := range c.Keys {
		switch s, ok := get[stream](v, key); {
		case !ok, s.streamData == nil:
			return resp.Err("UNBLOCKED the stream key no longer exists"), true
		case s.group(c.Group) == nil:
			return resp.Err("NOGROUP the consumer group this client was blocked on no longer exists"), true
		}
	}
	return reply, false
}

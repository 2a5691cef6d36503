package fsm

import (
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// hasNewEntries reports whether XREAD with these arguments would return entries.
func (v *View) hasNews(args [][]byte) bool {
	reply := xreadCmd(v, args)
	return !reply.IsError() && reply.Kind != resp.NilArray
}

// ReadNow returns the reply that a blocking call gets without a log entry. ok is false if the call must keep
// waiting, or needs an entry.
//
// XREAD fails only on its first attempt (arrives is true); afterwards it keeps waiting even if a key changes
// type. XREADGROUP fails when its stream or group is deleted. The caller is responsible for the state being
// fresh enough. It must not run concurrently with Apply.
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

// groupGone returns the error for a blocked XREADGROUP whose stream or consumer group was deleted.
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

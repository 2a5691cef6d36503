package fsm

import (
	"slices"
	"strings"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// ErrRestoring is the reply to a call on a key that a restore in place replaces. The call was not applied.
var ErrRestoring = resp.Err("LOADING phonond restores this key from a backup; phononctl status says more")

// fences reports whether s rejects calls that the state before it has not.
func (s *stagedRestore) fences(before *stagedRestore) bool {
	return s.Phase >= RestoreFenced && (before == nil || before.Phase < RestoreFenced)
}

// Restores reports whether a restore in place with a prefix covers a key. The updates of a resource that are not stored yet go with
// its payload. Its references do not: those without a session could not be told from stale ones.
func Restores(prefix, key string) bool {
	if strings.HasPrefix(key, prefix) {
		return true
	}
	name, ok := ResourceOf(key)
	return ok && strings.HasPrefix(name, prefix) && (strings.HasSuffix(key, completionsSuffix) || strings.HasSuffix(key, ".times_modified"))
}

func (s *stagedRestore) covers(key []byte) bool { return Restores(s.Prefix, string(key)) }

// Fenced reports whether a restore in place rejects any of the calls. The caller holds off Apply.
func (m *Machine) Fenced(calls ...command.Call) bool {
	return m.restoring != nil && slices.ContainsFunc(calls, func(c command.Call) bool { return m.fenced(m.cfg.Table.Lookup(c.Args), &c) })
}

func (m *Machine) fenced(cmd *Command, c *command.Call) bool {
	s := m.restoring
	switch {
	case s == nil || s.Phase < RestoreFenced || !cmd.ArityOK(len(c.Args)):
		return false
	case cmd.Has(command.Internal) && cmd.Write == nil:
		return false // such as the versions for WATCH
	case cmd.Has(command.EveryKey) && cmd.Scatter == command.AllGroups:
		return cmd.Write != nil || s.Phase == RestoreApplying // until then a list of keys is complete
	}
	var buf [8][]byte
	keys, _ := cmd.Keys(buf[:0], c.Args)
	if cmd.Has(command.EveryKey) { // it may reach the key of this name in another database
		return slices.ContainsFunc(keys, s.covers)
	}
	return slices.ContainsFunc(keys, func(key []byte) bool { return m.fencedKey(c.DB, key) })
}

// fencedKey reports whether a restore in place rejects calls on a key. Locks are not replaced, so their holders can renew and
// release them.
func (m *Machine) fencedKey(db int, key []byte) bool {
	s := m.restoring
	if s == nil || s.Phase < RestoreFenced || !s.covers(key) {
		return false
	}
	e := (&View{m: m}).findIn(db, key)
	return e == nil || !e.isString() || !e.held() || s.stores(db, string(key))
}

package fsm

import (
	"slices"
	"strings"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// ErrRestoring is the reply to a call on a key that an in-place restore is replacing. The call was not applied.
var ErrRestoring = resp.Err("LOADING phonond restores this key from a backup; phononctl status says more")

// fences reports whether the change from before to s raises the restore fence.
func (s *stagedRestore) fences(before *stagedRestore) bool {
	return s.Phase >= RestoreFenced && (before == nil || before.Phase < RestoreFenced)
}

// RestoreCovers reports whether an in-place restore of prefix replaces key. A resource's completions and
// modification count are restored with its payload. Its references are not, because those without a session are
// indistinguishable from stale ones.
func Restores(prefix, key string) bool {
	if strings.HasPrefix(key, prefix) {
		return true
	}
	name, ok := ResourceOf(key)
	return ok && strings.HasPrefix(name, prefix) && (strings.HasSuffix(key, completionsSuffix) || strings.HasSuffix(key, ".times_modified"))
}

func (s *stagedRestore) covers(key []byte) bool { return Restores(s.Prefix, string(key)) }

// Fenced reports whether an in-place restore rejects any of the calls. It must not run concurrently with Apply.
func (m *Machine) Fenced(calls ...command.Call) bool {
	return m.restoring != nil && slices.ContainsFunc(calls, func(c command.Call) bool { return m.fenced(m.cfg.Table.Lookup(c.Args), &c) })
}

func (m *Machine) fenced(cmd *Command, c *command.Call) bool {
	s := m.restoring
	switch {
	case s == nil || s.Phase < RestoreFenced || !cmd.ArityOK(len(c.Args)):
		return false
	case cmd.Has(command.Internal) && cmd.Write == nil:
		return false // internal reads, such as the key versions for WATCH
	case cmd.Has(command.EveryKey) && cmd.Scatter == command.AllGroups:
		return cmd.Write != nil || s.Phase == RestoreApplying // key listings stay complete until keys are being replaced
	}
	var buf [8][]byte
	keys, _ := cmd.Keys(buf[:0], c.Args)
	if cmd.Has(command.EveryKey) { // the command may touch a key of the same name in another database
		return slices.ContainsFunc(keys, s.covers)
	}
	return slices.ContainsFunc(keys, func(key []byte) bool { return m.fencedKey(c.DB, key) })
}

// fencedKey reports whether an in-place restore rejects calls on a key. Locks are not replaced, so their
// holders can renew and release them.
func (m *Machine) fencedKey(db int, key []byte) bool {
	s := m.restoring
	if s == nil || s.Phase < RestoreFenced || !s.covers(key) {
		return false
	}
	e := (&View{m: m}).findIn(db, key)
	return e == nil || !e.isString() || !e.held() || s.stores(db, string(key))
}
